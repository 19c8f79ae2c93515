//! Monotonic Reads: D. Terry et al., "Session Guarantees for Weakly Consistent Replicated Data" (1994): no reader sees
//! an older state after a newer one. Holds for every agent's own catalog as long as its process lives: for a server's,
//! and for the parts a client agent subscribes to, whichever server sends them.

use crate::board::SimulationBoard;

pub(crate) fn check(shared: &SimulationBoard) -> Vec<String> {
    let acknowledged = shared.acknowledged();
    let index_of = |key, value| acknowledged.iter().find(|(_, write)| **write == (key, value)).map(|(index, _)| *index);
    let mut violations = Vec::new();
    for ((host, life, key), values) in shared.everything_seen() {
        // Removals have no value of their own, and writes that were never acknowledged have no known index.
        let indexed = values.into_iter().filter(|value| value.is_some());
        let indexed: Vec<_> = indexed.filter_map(|value| Some((value, index_of(key, value)?))).collect();
        if let Some([(newer, _), (older, _)]) = indexed.array_windows().find(|[one, other]| one.1 > other.1) {
            violations.push(format!(
                "monotonic reads: host {host} (start {life}) saw register {key} as {newer:?} and then as the older {older:?}"
            ));
        }
    }
    violations
}
