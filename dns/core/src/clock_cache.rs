//! A cache of limited size that admits every entry, and evicts those that were not read since it was last full (CLOCK).

use hashbrown::HashTable;

/// The caller hashes and compares the keys, which are part of the values.
pub(crate) struct ClockCache<T> {
    slots: HashTable<CacheSlot<T>>,
    bytes: usize,
    max_bytes: usize,
}

struct CacheSlot<T> {
    value: T,
    hash: u64,
    bytes: usize,
    was_read: bool,
}

impl<T> ClockCache<T> {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { slots: HashTable::new(), bytes: 0, max_bytes }
    }

    pub(crate) fn get_mut(&mut self, hash: u64, has_key: impl Fn(&T) -> bool) -> Option<&mut T> {
        let slot = self.slots.find_mut(hash, |slot| has_key(&slot.value))?;
        slot.was_read = true;
        Some(&mut slot.value)
    }

    pub(crate) fn remove(&mut self, hash: u64, has_key: impl Fn(&T) -> bool) -> Option<T> {
        let (slot, _) = self.slots.find_entry(hash, |slot| has_key(&slot.value)).ok()?.remove();
        self.bytes -= slot.bytes;
        Some(slot.value)
    }

    /// Inserts a value that has `heap_bytes` outside of itself. Its key must not be in the cache.
    pub(crate) fn insert(&mut self, hash: u64, heap_bytes: usize, value: T) {
        // A hash table is between half empty and full.
        let bytes = 2 * size_of::<CacheSlot<T>>() + heap_bytes;
        if self.bytes + bytes > self.max_bytes {
            self.evict();
        }
        self.bytes += bytes;
        self.slots.insert_unique(hash, CacheSlot { value, hash, bytes, was_read: false }, |slot| slot.hash);
    }

    /// Frees at least a quarter of the cache, so that evictions are rare.
    fn evict(&mut self) {
        let max_kept = self.max_bytes / 4 * 3;
        self.bytes = 0;
        self.slots.retain(|slot| {
            let is_kept = std::mem::take(&mut slot.was_read) && self.bytes + slot.bytes <= max_kept;
            self.bytes += if is_kept { slot.bytes } else { 0 };
            is_kept
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_cache_admits_new_entries_and_keeps_those_in_use() {
        let mut cache = ClockCache::new(100_000);
        for key in 0..10_000_u64 {
            cache.insert(key, 1000, key);
            assert!(cache.get_mut(0, |value| *value == 0).is_some(), "evicted at {key}");
            assert!(cache.bytes <= 100_000);
        }
        assert_eq!(cache.remove(9999, |value| *value == 9999), Some(9999));
        assert_eq!(cache.remove(1, |value| *value == 1), None);
    }
}
