//! Reads of keys. Each returns the index that a blocking query continues from, which moves only with the keys it reads.

use std::{iter, sync::Arc};

use super::Indexed;
use crate::{kv::KvPair, state::CatalogState};

impl CatalogState {
    /// One key (`Topic::Key`).
    pub fn key(&self, key: &str) -> Indexed<Option<Arc<KvPair>>> {
        match self.kv.get(key) {
            Some(pair) => Indexed::new(pair.modify_index, Some(pair.clone())),
            None => Indexed::new(self.kv.tombstones.index(key), None),
        }
    }

    /// All keys with `prefix`, in order (`Topic::KeyPrefix`).
    pub fn keys_with_prefix(&self, prefix: &str) -> Indexed<Vec<Arc<KvPair>>> {
        Indexed::new(self.kv.index_for_prefix(prefix), self.kv.with_prefix(prefix).cloned().collect())
    }

    /// The same without a copy of the list.
    pub fn pairs_with_prefix<'a>(&'a self, prefix: &'a str) -> Indexed<impl Iterator<Item = &'a Arc<KvPair>>> {
        Indexed::new(self.kv.index_for_prefix(prefix), self.kv.with_prefix(prefix))
    }

    /// Names of the keys with `prefix`, in order (`Topic::KeyPrefix`). Keys with a `separator` behind the prefix are
    /// cut after it, and listed once as a folder; an empty separator cuts nothing.
    ///
    /// Keys for which `include` returns false are left out. `varies_in` tells whether its result may differ between the keys
    /// of a folder. Only then is more of the folder read than its first keys, until one is included.
    pub fn key_names(
        &self,
        prefix: &str,
        separator: &str,
        include: impl Fn(&str) -> bool,
        varies_in: impl Fn(&str) -> bool,
    ) -> Indexed<Vec<String>> {
        let mut names = Vec::new();
        let mut pairs = self.kv.with_prefix_after(prefix, None).peekable();
        while let Some(first) = pairs.next() {
            let folder = folder_of(&first.key, prefix.len(), separator);
            let mut is_included = include(&first.key);
            if let Some(folder) = folder {
                let is_inside = |pair: &&Arc<KvPair>| pair.key.starts_with(folder);
                if !is_included && varies_in(folder) {
                    is_included = iter::from_fn(|| pairs.next_if(is_inside)).any(|pair| include(&pair.key));
                }
                if pairs.peek().is_some_and(is_inside) {
                    pairs = self.kv.with_prefix_after(prefix, Some(folder)).peekable();
                }
            }
            if is_included {
                names.push(folder.unwrap_or(&first.key).to_owned());
            }
        }
        Indexed::new(self.kv.index_for_prefix(prefix), names)
    }

    /// Number of keys.
    pub fn key_count(&self) -> usize {
        self.kv.len()
    }
}

/// The part of `key` up to and including the first `separator` behind its first `from` bytes.
fn folder_of<'a>(key: &'a str, from: usize, separator: &str) -> Option<&'a str> {
    if separator.is_empty() {
        return None;
    }
    let at = key.get(from..)?.find(separator)?;
    key.get(..from + at + separator.len())
}
