//! The network coordinates that agents have reported to a server, which writes them in batches.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use usher_catalog::{
    Catalog, CatalogState, CoordinateEntry, MAX_COORDINATES_PER_COMMAND,
    command::{Command, split_into_batches},
};
use usher_local::Proposer;
use usher_model::{FoldedName, NodeName};

/// Nodes with pending coordinates on one server; more are refused.
const MAX_PENDING: usize = 8 * MAX_COORDINATES_PER_COMMAND;

/// Coordinates reported to a server and not written yet: the newest of each node.
#[derive(Default)]
pub(crate) struct CoordinateBatch {
    pending: Mutex<BTreeMap<(NodeName, FoldedName), PendingCoordinate>>,
    added: Notify,
}

struct PendingCoordinate {
    entry: CoordinateEntry,
    min_change: f64,
}

impl CoordinateBatch {
    /// Adds a coordinate, to be written if it is at least `min_change` seconds away from the catalog's. Returns whether
    /// there was room.
    pub(crate) fn add(&self, entry: CoordinateEntry, min_change: f64) -> bool {
        let key = (entry.node.clone(), FoldedName::new(&entry.segment));
        let mut pending = self.pending.lock();
        if pending.len() >= MAX_PENDING && !pending.contains_key(&key) {
            return false;
        }
        pending.insert(key, PendingCoordinate { entry, min_change });
        drop(pending);
        self.added.notify_one();
        true
    }

    /// Writes the pending coordinates once per `period`, until `stop`.
    pub(crate) async fn run(
        &self,
        period: Duration,
        catalog: &Catalog,
        proposer: &dyn Proposer,
        stop: CancellationToken,
    ) {
        let writing = async {
            loop {
                self.added.notified().await;
                tokio::time::sleep(period).await;
                let changed = self.take_changed(&catalog.load());
                for batch in split_into_batches(changed, MAX_COORDINATES_PER_COMMAND) {
                    if let Err(error) = proposer.propose(Command::UpdateCoordinates(batch)).await {
                        tracing::debug!(target: "agent.server", %error, "cannot write coordinates");
                    }
                }
            }
        };
        stop.run_until_cancelled(writing).await;
    }

    /// Takes the pending coordinates, and returns those that differ from the catalog's.
    fn take_changed(&self, state: &CatalogState) -> Vec<CoordinateEntry> {
        let pending = std::mem::take(&mut *self.pending.lock());
        let is_changed = |report: &PendingCoordinate| {
            let CoordinateEntry { node, segment, coordinate } = &report.entry;
            let known = state.node_coordinates(node).value;
            let known = known.iter().find(|known| known.segment.eq_ignore_ascii_case(segment));
            known.is_none_or(|known| {
                known.coordinate != *coordinate && known.coordinate.displacement_to(coordinate) >= report.min_change
            })
        };
        pending.into_values().filter(is_changed).map(|report| report.entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use usher_catalog::{ChangeSet, command::Registration};
    use usher_model::coordinate::Coordinate;

    use super::*;

    fn at(node: &str, milliseconds: f64) -> CoordinateEntry {
        let mut coordinate = Coordinate { error: 0.1, ..Coordinate::default() };
        coordinate.vec[0] = milliseconds / 1e3;
        CoordinateEntry { node: node.into(), segment: String::new(), coordinate }
    }

    #[test]
    fn a_small_change_is_not_written() {
        let mut state = CatalogState::default();
        let mut apply = |index, command| state.apply(index, command, &mut ChangeSet::default()).unwrap();
        apply(1, Command::Register(Registration { node: "a".into(), ..Registration::default() }));
        apply(2, Command::UpdateCoordinates(vec![at("a", 10.0)]));
        let batch = CoordinateBatch::default();
        for (now, min_change, expected) in [(10.9, 0.001, 0), (11.1, 0.001, 1), (10.0, 0.0, 0), (10.1, 0.0, 1)] {
            assert!(batch.add(at("a", 20.0), 0.0) && batch.add(at("A", now), min_change));
            assert_eq!(batch.take_changed(&state).len(), expected, "{now} {min_change}");
            assert!(batch.take_changed(&state).is_empty(), "taken out");
        }
        batch.add(at("b", 10.0), 1.0);
        assert_eq!(batch.take_changed(&state).len(), 1, "who had none");
    }

    #[test]
    fn pending_coordinates_are_limited() {
        let batch = CoordinateBatch::default();
        let taken = (0..MAX_PENDING + 10).filter(|number| batch.add(at(&number.to_string(), 0.0), 0.0)).count();
        assert_eq!(taken, MAX_PENDING);
        assert!(batch.add(at("0", 1.0), 0.0), "what is newer takes its place");
    }
}
