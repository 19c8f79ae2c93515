//! Names of removed entries with the index of their removal. A blocking query on a missing name gets an index that
//! never decreases and does not move with other names.

use std::{ops::Bound, sync::Arc};

use equivalent::Comparable;
use imbl::{OrdMap, OrdSet};

/// Maximum number of names in a table. Beyond it the oldest are dropped, and every unknown name answers at least the
/// index of the last dropped removal. A query on such a name may therefore return once without a change.
pub(super) const MAX_TOMBSTONES: usize = 4096;

/// The removed names of one table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tombstones<K: Ord> {
    by_name: OrdMap<K, u64>,
    by_index: OrdSet<(u64, K)>,
    floor: u64,
}

impl<K: Ord + Clone> Tombstones<K> {
    /// Index that a query on a missing `name` continues from; 0 if nothing was dropped either.
    pub(super) fn index(&self, name: &(impl Comparable<K> + ?Sized)) -> u64 {
        self.by_name.get(name).copied().unwrap_or(self.floor)
    }

    /// Highest removal index among dropped names.
    pub(super) fn floor(&self) -> u64 {
        self.floor
    }

    pub(super) fn set_floor(&mut self, floor: u64) {
        self.floor = floor;
    }

    /// Names with their removal index, the oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, u64)> {
        self.by_index.iter().map(|(index, name)| (name, *index))
    }

    /// Records that `name` was removed at `index`.
    pub(super) fn insert(&mut self, name: K, index: u64) {
        if let Some(old) = self.by_name.insert(name.clone(), index) {
            self.by_index.remove(&(old, name.clone()));
        }
        self.by_index.insert((index, name));
        while self.by_index.len() > MAX_TOMBSTONES {
            let Some((index, name)) = self.by_index.remove_min() else { return };
            self.by_name.remove(&name);
            self.floor = self.floor.max(index);
        }
    }

    /// Forgets `name`, which exists again.
    pub(super) fn remove(&mut self, name: &(impl Comparable<K> + ?Sized)) {
        if let Some((name, index)) = self.by_name.remove_with_key(name) {
            self.by_index.remove(&(index, name));
        }
    }
}

/// Keys of the key-value store, which are case-sensitive.
impl Tombstones<Arc<str>> {
    /// Highest removal index among names with `prefix`, and at least [`Tombstones::floor`].
    pub(super) fn index_for_prefix(&self, prefix: &str) -> u64 {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let below = self.by_name.range::<_, str>(from).take_while(|(name, _)| name.starts_with(prefix));
        below.map(|(_, index)| *index).max().unwrap_or_default().max(self.floor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_has_its_own_index_until_it_is_dropped() {
        let mut tombstones = Tombstones::<Arc<str>>::default();
        assert_eq!(tombstones.index("a"), 0);
        tombstones.insert("a".into(), 3);
        tombstones.insert("b".into(), 4);
        assert_eq!((tombstones.index("a"), tombstones.index("b"), tombstones.index("c")), (3, 4, 0));
        tombstones.insert("a".into(), 5);
        assert_eq!(tombstones.index("a"), 5);
        tombstones.remove("a");
        assert_eq!(tombstones.index("a"), 0);
        assert_eq!(tombstones.iter().collect::<Vec<_>>(), [(&Arc::from("b"), 4)]);
    }

    #[test]
    fn the_table_is_bounded_and_no_index_decreases() {
        let mut tombstones = Tombstones::<Arc<str>>::default();
        let mut index = 0;
        for number in 0..MAX_TOMBSTONES + 10 {
            index += 1;
            tombstones.insert(format!("s{number}").into(), index);
        }
        assert_eq!(tombstones.iter().count(), MAX_TOMBSTONES);
        assert_eq!(tombstones.index("s0"), 10, "forgotten: the floor, not less than its removal at 1");
        assert_eq!(tombstones.index("s9"), 10);
        assert_eq!(tombstones.index("s10"), 11, "still known");
    }
}
