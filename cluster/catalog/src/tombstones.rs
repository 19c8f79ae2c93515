//! Names of removed entries with the index of their removal, so that the index of a query never decreases.
//!
//! A full table forgets names that lie between similar ones. Their index passes to that gap, and no other name is affected:
//!
//! ```text
//!   config/a: 3    jobs/17: 40    jobs/18: 44    jobs/19: 42        before
//!   config/a: 3    jobs/17: 40    ─── gap: 44 ── jobs/19: 42        after
//! ```

use std::{
    cmp::Reverse,
    ops::{Bound, Deref},
    sync::Arc,
};

use equivalent::Comparable;
use imbl::OrdMap;

/// Number of names above which a table forgets those that it can.
pub(super) const MAX_TOMBSTONES: usize = 4096;
/// Number of consecutive names of which one is forgotten.
const CANDIDATES: usize = 8;
/// Names that one removal may forget. With more than one, a table shrinks back to its limit.
const FORGOTTEN_PER_REMOVAL: usize = 2;

/// The removed names of one table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tombstones<K: Ord> {
    by_name: OrdMap<K, Tombstone>,
    /// The name after which the next candidates begin; `None` until the table has been full.
    pub(super) cursor: Option<K>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tombstone {
    pub(super) index: u64,
    /// Highest index of the forgotten names between this one and the next.
    pub(super) gap: u64,
}

/// A name that may be forgotten.
pub(super) struct SweepCandidate<'a> {
    pub(super) name: &'a str,
    pub(super) index: u64,
    /// Bytes of the longest prefix that it shares with a neighbour that was removed no earlier, if it has one.
    pub(super) superseded_bytes: Option<usize>,
}

impl<K: Ord + Clone + Deref<Target = str>> Tombstones<K> {
    /// Index that a query on a missing `name` continues from; 0 if it is not known to have existed.
    pub(super) fn index(&self, name: &(impl Comparable<K> + ?Sized)) -> u64 {
        self.by_name.get(name).map_or_else(|| self.gap_at(name), |tombstone| tombstone.index)
    }

    /// Index of the gap that has `name`, or begins after it.
    fn gap_at(&self, name: &(impl Comparable<K> + ?Sized)) -> u64 {
        self.by_name.get_prev(name).map_or(0, |(_, tombstone)| tombstone.gap)
    }

    /// The tombstones in the order of their names.
    pub(super) fn iter(&self) -> impl Iterator<Item = (K, Tombstone)> {
        self.by_name.iter().map(|(name, tombstone)| (name.clone(), *tombstone))
    }

    /// Records that `name` was removed at `index`. The table grows until [`Self::sweep`] or [`Self::remove`].
    pub(super) fn insert(&mut self, name: K, index: u64) {
        let gap = self.gap_at(&name);
        self.by_name.insert(name, Tombstone { index, gap });
    }

    /// Drops `name`, which exists again, unless it divides two different gaps.
    pub(super) fn remove(&mut self, name: &(impl Comparable<K> + ?Sized)) {
        if let Some((name, tombstone)) = self.by_name.remove_with_key(name)
            && tombstone.gap != self.gap_at(&name)
        {
            self.by_name.insert(name, tombstone);
        }
    }

    /// Forgets a few names for which `may_forget` holds, if the table is full.
    pub(super) fn sweep(&mut self, may_forget: impl Fn(&SweepCandidate<'_>) -> bool) {
        for _ in 0..self.by_name.len().saturating_sub(MAX_TOMBSTONES).min(FORGOTTEN_PER_REMOVAL) {
            let window = self.next_window();
            let mut triples: Vec<_> = window.array_windows().collect();
            triples.sort_by_key(|[(before, _), _, (after, _)]| Reverse(shared_bytes(before, after)));
            let narrowest = triples.into_iter().find(|triple| may_forget(&SweepCandidate::between(triple)));
            if let Some([(before, kept), (name, forgotten), _]) = narrowest {
                let gap = kept.gap.max(forgotten.index).max(forgotten.gap);
                self.by_name.insert(before.clone(), Tombstone { gap, ..*kept });
                self.by_name.remove(name);
            }
        }
    }

    /// The next candidates, with a neighbour at each end.
    fn next_window(&mut self) -> Vec<(K, Tombstone)> {
        let length = CANDIDATES + 2;
        let start = self.cursor.as_ref().map_or(Bound::Unbounded, Bound::Included);
        let rest = self.by_name.range::<_, K>((start, Bound::Unbounded));
        let mut window: Vec<_> = rest.take(length).map(|(name, tombstone)| (name.clone(), *tombstone)).collect();
        if window.len() < length {
            window = self.iter().take(length).collect();
        }
        self.cursor = window.get(CANDIDATES).map(|(name, _)| name.clone());
        window
    }

    /// Takes over an item of [`Self::iter`].
    pub(super) fn restore(&mut self, name: K, index: u64, gap: u64) {
        self.by_name.insert(name, Tombstone { index, gap });
    }
}

/// Keys of the key-value store, which are case-sensitive.
impl Tombstones<Arc<str>> {
    /// Highest index of the remembered names with `prefix`.
    pub(super) fn remembered_index(&self, prefix: &str) -> u64 {
        self.with_prefix(prefix).map(|tombstone| tombstone.index).max().unwrap_or_default()
    }

    /// Highest index of the gaps that may have names with `prefix`.
    pub(super) fn forgotten_index(&self, prefix: &str) -> u64 {
        self.with_prefix(prefix).map(|tombstone| tombstone.gap).fold(self.gap_at(prefix), u64::max)
    }

    fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = &Tombstone> {
        let rest = self.by_name.range::<_, str>((Bound::Included(prefix), Bound::Unbounded));
        rest.take_while(move |(name, _)| name.starts_with(prefix)).map(|(_, tombstone)| tombstone)
    }
}

impl<'a> SweepCandidate<'a> {
    fn between<K: Deref<Target = str>>([before, (name, own), after]: &'a [(K, Tombstone); 3]) -> Self {
        let later = [before, after].into_iter().filter(|(_, neighbour)| neighbour.index >= own.index);
        Self { name, index: own.index, superseded_bytes: later.map(|(other, _)| shared_bytes(name, other)).max() }
    }
}

/// Length of the longest common prefix, which ends between two characters.
pub(super) fn shared_bytes(one: &str, other: &str) -> usize {
    one.floor_char_boundary(one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count())
}
