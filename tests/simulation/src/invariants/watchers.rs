//! Watchers miss no change: the contract of `catalog::watch` (a watch created before a state was read wakes for every
//! later change), and so of blocking queries.
//!
//! A watcher reads when it wakes. If its last value differs from the catalog and stays so although time passes, it was
//! not woken.

use std::collections::BTreeMap;

use usher_tests::linearizability::RegisterKey;

use crate::{
    board::SimulationBoard,
    faults::Host,
    workload::{KEYS, value_of},
};

/// Checks for which a watcher may lag, since it may wake at the very end of a tick.
const LOOKS: u32 = 4;

/// Number of checks for which each watcher has lagged.
#[derive(Debug, Default)]
pub(crate) struct WatcherLag(BTreeMap<(Host, RegisterKey), u32>);

impl WatcherLag {
    /// Compares the last value of every watcher with the catalog it watches.
    pub(crate) fn look(&mut self, shared: &SimulationBoard) -> Vec<String> {
        let mut violations = Vec::new();
        for (host, agent) in shared.agents() {
            let state = agent.catalog().load();
            for key in 0..KEYS {
                let Some(seen) = shared.seen_by_watcher(host, key) else { continue };
                let behind = self.0.entry((host, key)).or_default();
                *behind = if seen == value_of(&state, key) { 0 } else { *behind + 1 };
                if *behind == LOOKS {
                    let now = value_of(&state, key);
                    violations
                        .push(format!("watchers: register {key} at host {host} is {now:?}, but {seen:?} was seen"));
                }
            }
        }
        violations
    }
}
