//! Takes the stable name from an instance of a failed host while a [stranger](usher_catalog::displaced) has its address and port.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use tokio::time::Instant;
use usher_catalog::{
    CatalogState, NodeEntry, Topic,
    command::{Command, Deregistration, Registration},
    displaced::DisplacementChange,
};
use usher_model::{FoldedName, HealthStatus};

use super::{LeaderContext, duty_error::DutyError, reconcile::node_as_it_is};
use crate::liveness::times::{ABSENCE_TIME, REVIEW_INTERVAL, SETTLING_TIME};

/// Added to the pause between two reviews for each instance that they cover.
const PAUSE_PER_INSTANCE: Duration = Duration::from_micros(100);
/// The longest time from the death of a host, or from an election, until the host is marked as failed.
const MARKING_TIME: Duration = ABSENCE_TIME.saturating_add(SETTLING_TIME);

/// The indexes of the catalog at the last reviews, the oldest first.
#[derive(Default)]
struct RecentIndexes(VecDeque<(Instant, u64)>);

impl RecentIndexes {
    /// Adds the present index. Returns the last one at which a host that is marked as failed now was alive for sure.
    fn advance(&mut self, index: u64, now: Instant) -> u64 {
        self.0.push_back((now, index));
        while self.0.get(1).is_some_and(|(at, _)| *at + MARKING_TIME <= now) {
            self.0.pop_front();
        }
        self.0.front().map_or(index, |(_, oldest)| *oldest)
    }
}

/// Runs until it is dropped.
pub(super) async fn take_their_names(context: &LeaderContext) {
    let catalog = &context.node.catalog;
    // A change of an instance touches this topic, too.
    let mut changes = catalog.watch(Topic::ChecksInState(HealthStatus::Critical));
    let mut restored = catalog.watch(Topic::Restored);
    // The nodes that may have a displaced instance.
    let mut nodes: BTreeSet<FoldedName> = catalog.state().folded_node_names().collect();
    let mut indexes = RecentIndexes::default();
    loop {
        let state = catalog.state();
        let alive_index = indexes.advance(state.applied_index(), Instant::now());
        nodes.retain(|name| state.stored_node(name).is_some_and(|entry| entry.has_displaced_instance()));
        nodes.extend(state.failed_nodes().map(|entry| entry.node.name.folded()));
        let reviewed: usize = nodes.iter().filter_map(|name| state.stored_node(name)).map(|it| it.services.len()).sum();
        let result = review(context, &state, &nodes, alive_index).await;
        drop(state);
        tokio::time::sleep(REVIEW_INTERVAL + PAUSE_PER_INSTANCE.mul_f64(reviewed as f64)).await;
        if let Err(error) = result {
            tracing::warn!(target: "agent.server", %error, "cannot mark instances whose addresses are taken yet, retrying");
            continue;
        }
        tokio::select! {
            biased;
            () = restored.changed() => {
                nodes = catalog.state().folded_node_names().collect();
                indexes = RecentIndexes::default();
            }
            () = changes.changed() => {}
        }
    }
}

async fn review(
    context: &LeaderContext,
    state: &CatalogState,
    nodes: &BTreeSet<FoldedName>,
    alive_index: u64,
) -> Result<(), DutyError> {
    for name in nodes {
        let Some(entry) = state.stored_node(name) else { continue };
        for change in state.displacement_changes(entry, alive_index) {
            write(context, entry, change).await?;
        }
    }
    Ok(())
}

async fn write(context: &LeaderContext, entry: &NodeEntry, change: DisplacementChange<'_>) -> Result<(), DutyError> {
    let node = &entry.node.name;
    match change {
        DisplacementChange::Begins { check, stranger: (new_node, new_service) } => {
            let service = check.service_id.clone();
            let registration = Registration { checks: vec![*check], ..node_as_it_is(&context.local_server, entry) };
            context.proposer.propose(Command::Register(registration)).await?.outcome?;
            tracing::info!(
                target: "agent.server", %node, %service, new_node = %new_node.name, new_service = %new_service.id,
                "An instance on a failed host loses its stable name, because another one has its address and port"
            );
        }
        DisplacementChange::Ends { check } => {
            let removal =
                Deregistration { node: node.clone(), check_id: check.id.clone(), ..Deregistration::default() };
            context.proposer.propose(Command::Deregister(removal)).await?.outcome?;
            tracing::info!(target: "agent.server", %node, service = %check.service_id, "An instance has its stable name again");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_was_alive_at_the_election_or_a_marking_time_ago() {
        let (mut indexes, start) = (RecentIndexes::default(), Instant::now());
        let reviews = [(0, 10), (5, 20), (44, 30), (45, 40), (500, 50)];
        let alive = reviews.map(|(second, index)| indexes.advance(index, start + Duration::from_secs(second)));
        assert_eq!(alive, [10, 10, 10, 20, 40]);
    }
}
