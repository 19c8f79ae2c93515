//! Offsets of the name suffixes in the message, for compression (RFC 1035 4.1.4).
//!
//! A fixed hash table with open addressing, reused for each message. Entries carry the message's stamp, so clearing is
//! free. When the table is full, later suffixes are not compressed: the message gets longer, but stays correct.

use usher_invariant::DebugUnwrap as _;

/// Number of slots, a power of two.
const SLOTS: usize = 2048;
/// Maximum number of entries, so that probes stay short.
const FILL: usize = SLOTS * 3 / 4;
/// The first offset that does not fit into a compression pointer (14 bits).
const REACH: usize = 0x4000;

#[derive(Clone, Copy, Default)]
struct SuffixSlot {
    hash: u32,
    stamp: u16,
    at: u16,
}

/// The suffixes of the names written so far.
pub(super) struct SuffixTable {
    slots: Box<[SuffixSlot; SLOTS]>,
    stamp: u16,
    filled: usize,
}

impl Default for SuffixTable {
    fn default() -> Self {
        Self { slots: Box::new([SuffixSlot::default(); SLOTS]), stamp: 1, filled: 0 }
    }
}

impl SuffixTable {
    /// Starts a new message.
    pub(super) fn clear(&mut self) {
        self.filled = 0;
        self.stamp = self.stamp.wrapping_add(1);
        if self.stamp == 0 {
            self.slots.fill(SuffixSlot::default());
            self.stamp = 1;
        }
    }

    /// The offset of the suffix with this hash for which `same` returns true.
    pub(super) fn find(&self, hash: u32, same: impl Fn(usize) -> bool) -> Option<u16> {
        for slot in self.probe(hash) {
            if slot.stamp != self.stamp {
                return None;
            }
            if slot.hash == hash && same(usize::from(slot.at)) {
                return Some(slot.at);
            }
        }
        None
    }

    /// Adds the suffix at offset `at`.
    pub(super) fn insert(&mut self, hash: u32, at: usize) {
        let Some(at) = u16::try_from(at).ok().filter(|at| usize::from(*at) < REACH) else { return };
        if self.filled >= FILL {
            return;
        }
        let start = hash as usize;
        for step in 0..SLOTS {
            let Some(slot) = self.slots.get_mut((start + step) % SLOTS) else { return };
            if slot.stamp != self.stamp {
                *slot = SuffixSlot { hash, stamp: self.stamp, at };
                self.filled += 1;
                return;
            }
        }
    }

    fn probe(&self, hash: u32) -> impl Iterator<Item = &SuffixSlot> {
        let start = hash as usize % SLOTS;
        let (before, from) = self.slots.split_at_checked(start).debug_unwrap_or((&[], &self.slots[..]));
        from.iter().chain(before)
    }
}

/// The hash of a suffix: its first label, and the hash of the rest (0 for the root).
pub(super) fn hash(label: &[u8], rest: u32) -> u32 {
    let mut hash = rest ^ 0x9e37_79b9;
    let (words, remainder) = label.as_chunks();
    for word in words {
        hash = mix(hash ^ u32::from_le_bytes(*word));
    }
    for byte in remainder {
        hash = mix(hash ^ u32::from(*byte));
    }
    hash ^ hash >> 15
}

/// The hash of a whole name (labels), ignoring case.
pub(crate) fn hash_name<'b>(labels: impl IntoIterator<Item = &'b u8>) -> u32 {
    let hash = labels.into_iter().fold(0x9e37_79b9, |hash, byte| mix(hash ^ u32::from(byte.to_ascii_lowercase())));
    hash ^ hash >> 15
}

fn mix(hash: u32) -> u32 {
    hash.wrapping_mul(0x85eb_ca6b).rotate_left(13)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clear_removes_all_entries() {
        let mut table = SuffixTable::default();
        table.insert(7, 100);
        table.insert(7, 200);
        assert_eq!(table.find(7, |at| at == 200), Some(200), "a collision is probed past");
        assert_eq!(table.find(7, |_| false), None);
        for _ in 0..=usize::from(u16::MAX) {
            table.clear();
            assert_eq!(table.find(7, |_| true), None);
        }
    }

    #[test]
    fn offsets_beyond_a_pointer_are_ignored() {
        let mut table = SuffixTable::default();
        table.insert(1, REACH);
        table.insert(2, REACH - 1);
        assert_eq!(table.find(1, |_| true), None);
        assert_eq!(table.find(2, |_| true), Some(0x3fff));
    }

    #[test]
    fn a_full_table_takes_no_more() {
        let mut table = SuffixTable::default();
        for entry in 0..3000_u32 {
            table.insert(entry.wrapping_mul(0x9e37_79b9), 12);
        }
        assert_eq!(table.filled, FILL);
        assert_eq!(table.find(1, |_| false), None);
    }
}
