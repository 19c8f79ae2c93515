//! A sketch of a set of fingerprints: an invertible Bloom lookup table. Pure.
//!
//! Each fingerprint is XORed into three cells. When a second member adds its own set, the common ones cancel out. A cell
//! with a single fingerprint is recognised by its checksum, and taking that one out frees further cells. So the size of a
//! sketch depends on how much two sets differ, and not on how large they are.

use bytes::{Buf, BufMut};
use hashbrown::HashSet;
use usher_invariant::DebugUnwrap as _;

use crate::{
    codec::WireError,
    fingerprint::{Fingerprint, mix},
};

/// Cells of a row. A fingerprint is in one row of each column.
const COLUMNS: usize = 3;
const ROW_BYTES: usize = COLUMNS * (size_of::<Fingerprint>() + size_of::<u32>());

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StateSketch {
    rows: Vec<[SketchCell; COLUMNS]>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SketchCell {
    items: Fingerprint,
    checksums: u32,
}

impl StateSketch {
    /// A sketch that nearly always reveals up to `capacity` differences. `None` if the list of the items is shorter.
    pub(super) fn new(items: &[Fingerprint], capacity: u16) -> Option<Self> {
        let rows = usize::from(capacity.max(1));
        (rows * ROW_BYTES < size_of_val(items)).then(|| {
            let mut sketch = Self { rows: vec![Default::default(); rows] };
            items.iter().for_each(|item| sketch.toggle(*item));
            sketch
        })
    }

    pub(super) fn capacity(&self) -> u16 {
        u16::try_from(self.rows.len()).debug_unwrap_or(u16::MAX)
    }

    /// The fingerprints that are either in the sketch or in `items`, but not in both. `None` if there are too many.
    pub(super) fn difference(mut self, items: &[Fingerprint]) -> Option<HashSet<Fingerprint>> {
        items.iter().for_each(|item| self.toggle(*item));
        let mut found = HashSet::new();
        let mut unvisited: Vec<usize> = (0..self.rows.len()).collect();
        while let Some(row) = unvisited.pop() {
            let single = self.rows.get(row)?.iter().find(|cell| cell.checksums == checksum(cell.items));
            let Some(item) = single.map(|cell| cell.items) else { continue };
            // Only a forged sketch has an item twice, or more items than cells. It could go on for ever.
            if !found.insert(item) || found.len() > COLUMNS * self.rows.len() {
                return None;
            }
            self.toggle(item);
            unvisited.extend(self.rows_of(item));
        }
        self.rows.iter().flatten().all(|cell| *cell == SketchCell::default()).then_some(found)
    }

    fn toggle(&mut self, item: Fingerprint) {
        let checksum = checksum(item);
        for (column, row) in self.rows_of(item).into_iter().enumerate() {
            if let Some(cell) = self.rows.get_mut(row).and_then(|cells| cells.get_mut(column)) {
                cell.items ^= item;
                cell.checksums ^= checksum;
            }
        }
    }

    /// Each column takes its row from a third of the bits of a hash.
    fn rows_of(&self, item: Fingerprint) -> [usize; COLUMNS] {
        const BITS: usize = 21;
        let hash = mix(item, [1]);
        let row = |bits: u64| (((bits % (1 << BITS)) * self.rows.len() as u64) >> BITS) as usize;
        [row(hash), row(hash >> BITS), row(hash >> (2 * BITS))]
    }

    pub(super) fn encode(&self, buf: &mut Vec<u8>) {
        buf.put_u16(self.capacity());
        for cell in self.rows.iter().flatten() {
            buf.put_u64(cell.items);
            buf.put_u32(cell.checksums);
        }
    }

    pub(super) fn decode(buf: &mut &[u8]) -> Result<Self, WireError> {
        let count = buf.try_get_u16()?;
        let mut cell = || Ok::<_, WireError>(SketchCell { items: buf.try_get_u64()?, checksums: buf.try_get_u32()? });
        let rows = (0..count).map(|_| Ok([cell()?, cell()?, cell()?]));
        Ok(Self { rows: rows.collect::<Result<_, WireError>>()? })
    }
}

/// It is odd, so that an empty cell has no single fingerprint.
fn checksum(item: Fingerprint) -> u32 {
    mix(item, [2, 3]) as u32 | 1
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    #[test]
    fn a_difference_is_exact_or_refused_and_seldom_refused_within_the_capacity() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut refused_within_capacity = 0;
        for half in (0..60).cycle().take(240) {
            let all: Vec<Fingerprint> = (0..400).map(|_| rng.random()).collect();
            let expected = all[..half].iter().chain(&all[400 - half..]).copied().collect();
            match StateSketch::new(&all[half..], 32).unwrap().difference(&all[..400 - half]) {
                Some(found) => assert_eq!(found, expected),
                None => refused_within_capacity += usize::from(2 * half <= 32),
            }
        }
        assert!(refused_within_capacity <= 3, "{refused_within_capacity}");
    }

    #[test]
    fn a_forged_sketch_is_refused() {
        let mut sketch = StateSketch { rows: vec![Default::default(); 4] };
        let [row, ..] = sketch.rows_of(7);
        sketch.rows[row][0] = SketchCell { items: 7, checksums: checksum(7) };
        assert_eq!(sketch.difference(&[]), None);
    }
}
