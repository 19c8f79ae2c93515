//! Formats values for log lines. Replaces the crate of the same name that openraft depends on.
//!
//! The original also formats times, and compiles the whole time zone database for that, which adds a minute to a first
//! build. This crate has the part of the interface that openraft uses. Pure.

use std::{collections::BTreeSet, fmt};

/// Default for the maximum number of items shown of a list.
const ITEMS: usize = 5;

/// Shows the value, or `None`.
#[derive(Clone, Copy, Debug)]
pub struct DisplayOption<'a, T>(&'a Option<T>);

impl<T: fmt::Display> fmt::Display for DisplayOption<'_, T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(value) => value.fmt(formatter),
            None => formatter.write_str("None"),
        }
    }
}

/// Adds `display` to options.
pub trait DisplayOptionExt<'a, T: fmt::Display> {
    /// Shows the value, or `None`.
    fn display(&'a self) -> DisplayOption<'a, T>;
}

impl<'a, T: fmt::Display> DisplayOptionExt<'a, T> for Option<T> {
    fn display(&'a self) -> DisplayOption<'a, T> {
        DisplayOption(self)
    }
}

/// Shows `Ok(value)` or `Err(error)`.
#[derive(Clone, Copy, Debug)]
pub struct DisplayResult<'a, T, E>(&'a Result<T, E>);

impl<T: fmt::Display, E: fmt::Display> fmt::Display for DisplayResult<'_, T, E> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Ok(value) => write!(formatter, "Ok({value})"),
            Err(error) => write!(formatter, "Err({error})"),
        }
    }
}

/// Adds `display` to results.
pub trait DisplayResultExt<'a, T: fmt::Display, E: fmt::Display> {
    /// Shows `Ok(value)` or `Err(error)`.
    fn display(&'a self) -> DisplayResult<'a, T, E>;
}

impl<'a, T: fmt::Display, E: fmt::Display> DisplayResultExt<'a, T, E> for Result<T, E> {
    fn display(&'a self) -> DisplayResult<'a, T, E> {
        DisplayResult(self)
    }
}

/// Shows a list. If it is too long, items before the last one are left out.
#[derive(Clone, Debug)]
pub struct DisplayList<I> {
    items: I,
    most: usize,
}

impl<I: ExactSizeIterator<Item: fmt::Display> + Clone> fmt::Display for DisplayList<I> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.items.len();
        // The last item and the dots replace the items left out.
        let first = if all <= self.most { all } else { self.most.saturating_sub(1) };
        let last = if self.most == 0 { all } else { all.saturating_sub(1) };
        formatter.write_str("[")?;
        for (index, item) in self.items.clone().enumerate() {
            let separator = if index == 0 { "" } else { "," };
            if index < first || (index == last && first < all) {
                write!(formatter, "{separator}{item}")?;
            } else if index == first {
                write!(formatter, "{separator}..")?;
            }
        }
        formatter.write_str("]")
    }
}

/// Adds `display` to slices.
pub trait DisplaySliceExt<'a, T: fmt::Display + 'a> {
    /// Shows up to five items.
    fn display(&'a self) -> DisplayList<std::slice::Iter<'a, T>> {
        self.display_n(ITEMS)
    }

    /// Shows up to `most` items.
    fn display_n(&'a self, most: usize) -> DisplayList<std::slice::Iter<'a, T>>;
}

impl<'a, T: fmt::Display + 'a> DisplaySliceExt<'a, T> for [T] {
    fn display_n(&'a self, most: usize) -> DisplayList<std::slice::Iter<'a, T>> {
        DisplayList { items: self.iter(), most }
    }
}

/// Adds `display` to sets.
pub trait DisplayBTreeSetExt<'a, T: fmt::Display + 'a> {
    /// Shows up to five items.
    fn display(&'a self) -> DisplayList<std::collections::btree_set::Iter<'a, T>> {
        self.display_n(ITEMS)
    }

    /// Shows up to `most` items.
    fn display_n(&'a self, most: usize) -> DisplayList<std::collections::btree_set::Iter<'a, T>>;
}

impl<'a, T: fmt::Display + 'a> DisplayBTreeSetExt<'a, T> for BTreeSet<T> {
    fn display_n(&'a self, most: usize) -> DisplayList<std::collections::btree_set::Iter<'a, T>> {
        DisplayList { items: self.iter(), most }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_and_results() {
        assert_eq!((Some(1).display().to_string(), None::<u8>.display().to_string()), ("1".into(), "None".into()));
        assert_eq!(Ok::<_, u8>(1).display().to_string(), "Ok(1)");
        assert_eq!(Err::<u8, _>(2).display().to_string(), "Err(2)");
    }

    #[test]
    fn lists() {
        let items = [1, 2, 3, 4, 5, 6, 7];
        assert_eq!(items[..5].display().to_string(), "[1,2,3,4,5]");
        for (max, expected) in [(0, "[..]"), (1, "[..,7]"), (2, "[1,..,7]"), (5, "[1,2,3,4,..,7]"), (7, "[1,2,3,4,5,6,7]")] {
            assert_eq!(items.display_n(max).to_string(), expected);
        }
        assert_eq!(BTreeSet::from(items).display().to_string(), "[1,2,3,4,..,7]");
        assert_eq!(<[u8]>::display(&[]).to_string(), "[]");
    }
}
