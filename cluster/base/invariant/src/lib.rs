//! Cases that cannot happen, such as a slice outside its own buffer, a length that overflows its field, or a value that
//! does not encode.
//!
//! They panic in a debug build, so that tests, simulations and fuzzers find the mistake that makes one possible. A release
//! build continues with a fallback. Input that can be invalid is no such case: it gets an error.

use std::fmt::Debug;

/// An `Option` or a `Result` that always has a value, unless the code has a mistake.
pub trait DebugUnwrap<T>: Sized {
    /// The value. Without one, a debug build panics, and a release build returns `fallback`.
    fn debug_unwrap_or(self, fallback: T) -> T;

    /// The same, with the default as the fallback.
    #[cfg_attr(debug_assertions, track_caller)]
    #[inline]
    fn debug_unwrap(self) -> T
    where
        T: Default,
    {
        self.debug_unwrap_or(T::default())
    }
}

impl<T> DebugUnwrap<T> for Option<T> {
    #[cfg_attr(debug_assertions, track_caller)]
    #[inline]
    fn debug_unwrap_or(self, fallback: T) -> T {
        debug_assert!(self.is_some(), "an impossible case has happened");
        self.unwrap_or(fallback)
    }
}

impl<T, E: Debug> DebugUnwrap<T> for Result<T, E> {
    #[cfg_attr(debug_assertions, track_caller)]
    #[inline]
    fn debug_unwrap_or(self, fallback: T) -> T {
        debug_assert!(self.is_ok(), "an impossible case has happened: {:?}", self.as_ref().err());
        self.unwrap_or(fallback)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_returned() {
        assert_eq!(b"ab".get(..1).debug_unwrap(), b"a");
        assert_eq!(u8::try_from(255).debug_unwrap_or(1), 255);
    }

    #[test]
    #[cfg_attr(debug_assertions, should_panic = "an impossible case has happened")]
    fn a_missing_value_fails_only_a_debug_build() {
        assert_eq!(b"ab".get(..3).debug_unwrap(), b"");
    }

    #[test]
    #[cfg_attr(debug_assertions, should_panic = "an impossible case has happened: Some(TryFromIntError")]
    fn an_error_fails_only_a_debug_build() {
        assert_eq!(u8::try_from(256).debug_unwrap_or(1), 1);
    }
}
