//! State Machine Safety: D. Ongaro and J. Ousterhout, "In Search of an Understandable Consensus Algorithm" (extended
//! version, 2014), figure 3: "if a server has applied a log entry at a given index to its state machine, no other server
//! will ever apply a different log entry for the same index".

use std::collections::BTreeMap;

/// Checksum of the first entry applied at each index.
#[derive(Debug, Default)]
pub(crate) struct StateMachineSafety(BTreeMap<u64, u32>);

impl StateMachineSafety {
    /// Checks an entry that a server applied at that index.
    pub(crate) fn see(&mut self, index: u64, checksum: u32) -> Result<(), String> {
        let first = *self.0.entry(index).or_insert(checksum);
        match first == checksum {
            true => Ok(()),
            false => Err(format!("state machine safety: two different entries were applied at index {index}")),
        }
    }

    /// Last index that any server has applied.
    pub(crate) fn last(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(index, _)| *index)
    }
}
