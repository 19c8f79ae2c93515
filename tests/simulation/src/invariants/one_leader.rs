//! Election Safety: D. Ongaro and J. Ousterhout, "In Search of an Understandable Consensus Algorithm" (extended
//! version, 2014), figure 3: "at most one leader can be elected in a given term".
//!
//! Checked on the votes that servers persist: a committed vote names the leader that the server follows.

use std::collections::BTreeMap;

/// Leader of each term.
#[derive(Debug, Default)]
pub(crate) struct OneLeader(BTreeMap<u64, u64>);

impl OneLeader {
    /// Checks that a server follows (or is) the leader `id` of `term`.
    pub(crate) fn see(&mut self, term: u64, id: u64) -> Result<(), String> {
        let first = *self.0.entry(term).or_insert(id);
        match first == id {
            true => Ok(()),
            false => Err(format!("one leader a term: in term {term} both {first} and {id} were elected")),
        }
    }

    /// Number of terms with a leader.
    pub(crate) fn terms(&self) -> usize {
        self.0.len()
    }
}
