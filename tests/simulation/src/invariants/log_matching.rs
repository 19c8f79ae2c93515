//! Log Matching: D. Ongaro and J. Ousterhout, "In Search of an Understandable Consensus Algorithm" (extended version,
//! 2014), figure 3: "if two logs contain an entry with the same index and term, then the logs are identical in all
//! entries up through the given index".
//!
//! Checked on the entries that are still on the disks.

use std::collections::BTreeMap;

use usher_raft::simulated::{EntryFingerprint, SimulatedDisk};

/// Compares each pair of disks.
pub(crate) fn check(disks: &[SimulatedDisk]) -> Result<(), String> {
    let logs: Vec<_> = disks.iter().map(SimulatedDisk::entries).collect();
    for (number, one) in logs.iter().enumerate() {
        for (distance, other) in logs[number + 1..].iter().enumerate() {
            if let Some((index, term)) = mismatch(one, other) {
                let other = number + 1 + distance;
                return Err(format!(
                    "log matching: hosts {number} and {other} differ before or at entry {index} of term {term}"
                ));
            }
        }
    }
    Ok(())
}

/// Index and term of an entry that both logs have although they differ at or before it.
fn mismatch(one: &[EntryFingerprint], other: &[EntryFingerprint]) -> Option<(u64, u64)> {
    let others: BTreeMap<u64, &EntryFingerprint> = other.iter().map(|entry| (entry.0, entry)).collect();
    let mut differs = false;
    // In log order: after two entries of one index differ, no later pair may have the same term.
    for entry in one {
        let Some(counterpart) = others.get(&entry.0) else { continue };
        differs |= *counterpart != entry;
        if differs && counterpart.1 == entry.1 {
            return Some((entry.0, entry.1));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_may_end_differently_but_not_meet_again() {
        let log = |entries: &[(u64, u32)]| -> Vec<EntryFingerprint> {
            entries.iter().zip(1..).map(|((term, sum), index)| (index, *term, *sum)).collect()
        };
        let one = log(&[(1, 1), (1, 2), (2, 3)]);
        assert_eq!(mismatch(&one, &log(&[(1, 1), (1, 2), (2, 3), (2, 4)])), None);
        assert_eq!(mismatch(&one, &log(&[(1, 1), (1, 2), (3, 9)])), None, "an end not yet cut off");
        assert_eq!(mismatch(&one, &one[1..]), None, "what was dropped is not compared");
        assert_eq!(mismatch(&one, &log(&[(1, 1), (1, 7), (2, 3)])), Some((2, 1)), "one entry, two contents");
        assert_eq!(mismatch(&one, &log(&[(1, 1), (3, 7), (2, 3)])), Some((3, 2)), "the same after a difference");
    }
}
