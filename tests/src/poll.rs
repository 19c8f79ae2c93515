//! Polls a condition until it holds or a deadline passes, instead of sleeping for a fixed time.
//!
//! [`MAX_WAIT`] is the limit for a healthy but overloaded machine; passing tests finish far earlier.

use std::{
    fmt::Debug,
    mem::DropGuard,
    sync::atomic::{AtomicBool, Ordering},
    thread::sleep,
    time::{Duration, Instant},
};

/// How long a condition may take to become true on a busy machine.
pub const MAX_WAIT: Duration = Duration::from_secs(180);

/// Limits of the pause between two attempts. Between them it is a tenth of the time waited, so that long waits leave the
/// CPUs to other tests.
const MIN_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Sets the flag when dropped, also during a panic. Scoped threads that poll the flag then end, so the scope can
/// return.
pub fn set_on_drop(flag: &AtomicBool) -> impl Drop {
    DropGuard::new(flag, |flag| flag.store(true, Ordering::Relaxed))
}

/// Calls `look` until it returns `Ok`. Panics with its last error after [`MAX_WAIT`].
pub fn eventually<T, E: Debug>(what: &str, mut look: impl FnMut() -> Result<T, E>) -> T {
    within(MAX_WAIT, &mut look).unwrap_or_else(|reason| panic!("{what}: not within {MAX_WAIT:?}: {reason:?}"))
}

/// Calls `look` until it returns `Ok` or the limit has passed, then returns its last error.
pub fn within<T, E>(limit: Duration, mut look: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let start = Instant::now();
    loop {
        match look() {
            Ok(value) => return Ok(value),
            Err(reason) if start.elapsed() >= limit => return Err(reason),
            Err(_) => sleep((start.elapsed() / 10).clamp(MIN_PAUSE, MAX_PAUSE)),
        }
    }
}

/// The same as [`eventually`] in a task, which lets others run between the looks.
pub async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < MAX_WAIT, "{what}: not within {MAX_WAIT:?}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_until_it_is_true_and_gives_the_last_reason_otherwise() {
        let mut looks = 0;
        let found = within(MAX_WAIT, || {
            looks += 1;
            if looks == 3 { Ok(looks) } else { Err(()) }
        });
        assert_eq!(found, Ok(3));
        assert_eq!(within(Duration::ZERO, || Err::<(), _>("never")), Err("never"));
    }
}
