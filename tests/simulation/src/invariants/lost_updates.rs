//! No lost updates: H. Berenson et al., "A Critique of ANSI SQL Isolation Levels" (1995), phenomenon P4. An acknowledged
//! change that was derived from a state read before is not undone by another one derived from the same state: what was
//! added is there, and what was removed does not return.

use std::collections::BTreeSet;

use crate::{
    board::SimulationBoard,
    shared_names::{SharedEntry, SharedName},
};

pub(crate) fn check(shared: &SimulationBoard) -> Vec<String> {
    let agents = shared.agents();
    let Some(server) = agents.values().find(|agent| agent.is_server()) else { return Vec::new() };
    let state = server.catalog().load();
    let now: BTreeSet<SharedEntry> = SharedName::ALL.into_iter().flat_map(|name| name.entries(&state)).collect();
    let (kept, removed) = shared.shared_entries();
    let (lost, returned): (Vec<_>, Vec<_>) = (kept.difference(&now).collect(), removed.intersection(&now).collect());
    let mut violations = Vec::new();
    if !lost.is_empty() {
        violations.push(format!("lost updates: {lost:?} were added and are gone"));
    }
    if !returned.is_empty() {
        violations.push(format!("returned: {returned:?} were removed and are there"));
    }
    violations
}
