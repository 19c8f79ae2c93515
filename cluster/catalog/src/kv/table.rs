//! The table of keys: the pairs, and the keys that were removed.

use std::sync::Arc;

use super::{KvPair, tree::KvTree};
use crate::tombstones::{SweepCandidate, Tombstones, shared_bytes};

/// All keys, and the removal indexes of deleted ones. A clone shares everything.
#[derive(Clone, Debug, Default)]
pub(crate) struct KvTable {
    pairs: KvTree,
    len: usize,
    pub(crate) tombstones: Tombstones<Arc<str>>,
}

impl KvTable {
    /// Number of keys.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The pair with that key.
    pub(crate) fn get(&self, key: &str) -> Option<&Arc<KvPair>> {
        self.pairs.get(key)
    }

    /// The pairs whose key begins with `prefix`, in order.
    pub(crate) fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<KvPair>> {
        self.with_prefix_after(prefix, None)
    }

    /// The same, from behind the keys of a `folder` that has the prefix.
    pub(crate) fn with_prefix_after<'a>(
        &'a self,
        prefix: &'a str,
        folder: Option<&'a str>,
    ) -> impl Iterator<Item = &'a Arc<KvPair>> {
        let skipped = move |key: &str| folder.map_or(key < prefix, |folder| key < folder || key.starts_with(folder));
        self.pairs.iter_after(skipped).take_while(move |pair| pair.key.starts_with(prefix))
    }

    /// Index of the last change or removal of a key with `prefix`. It may be higher for a prefix without keys.
    pub(crate) fn index_for_prefix(&self, prefix: &str) -> u64 {
        self.tombstones.remembered_index(prefix).max(match self.pairs.highest_index(prefix) {
            0 => self.tombstones.forgotten_index(prefix),
            changed => changed,
        })
    }

    /// Adds a key or replaces it.
    pub(crate) fn put(&mut self, pair: Arc<KvPair>) {
        self.tombstones.remove(&*pair.key);
        self.len += usize::from(self.pairs.put(pair).is_none());
    }

    /// Removes a key at `index`. Returns the removed pair.
    pub(crate) fn remove(&mut self, key: &str, index: u64) -> Option<Arc<KvPair>> {
        let pair = self.pairs.remove(key)?;
        self.len -= 1;
        self.tombstones.insert(Arc::from(key), index);
        self.tombstones.sweep(|removed| is_superseded(removed, &self.pairs));
        Some(pair)
    }
}

/// Whether every prefix of a removed key that still has keys has a later change, and so keeps its index without it.
fn is_superseded(removed: &SweepCandidate<'_>, pairs: &KvTree) -> bool {
    let name = removed.name;
    let neighbours = [pairs.last_before(name), pairs.iter_after(|key| key < name).next()];
    let longest = neighbours.into_iter().flatten().map(|pair| shared_bytes(name, &pair.key)).max();
    longest.is_none_or(|bytes| {
        removed.superseded_bytes >= Some(bytes) || pairs.highest_index(&name[..bytes]) >= removed.index
    })
}

impl PartialEq for KvTable {
    fn eq(&self, other: &Self) -> bool {
        self.tombstones == other.tombstones
            && (self.pairs.ptr_eq(&other.pairs) || self.with_prefix("").eq(other.with_prefix("")))
    }
}
