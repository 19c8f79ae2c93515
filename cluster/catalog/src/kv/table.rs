//! The table of keys: the pairs, and the keys that were removed.

use std::sync::Arc;

use super::{KvPair, tree::KvTree};
use crate::tombstones::Tombstones;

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

    /// Index of the last change or removal of a key with `prefix`.
    pub(crate) fn index_for_prefix(&self, prefix: &str) -> u64 {
        self.pairs.highest_index(prefix).max(self.tombstones.index_for_prefix(prefix))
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
        Some(pair)
    }
}

impl PartialEq for KvTable {
    fn eq(&self, other: &Self) -> bool {
        self.tombstones == other.tombstones
            && (self.pairs.ptr_eq(&other.pairs) || self.with_prefix("").eq(other.with_prefix("")))
    }
}
