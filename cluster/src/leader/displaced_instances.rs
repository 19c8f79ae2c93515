//! Takes the stable name from an instance of a failed host while a [stranger](usher_catalog::displaced) has its address and port.

use std::{collections::BTreeSet, time::Duration};

use usher_catalog::{CatalogState, Topic};
use usher_model::{CheckRole, FoldedName, HealthStatus};

use super::{LeaderContext, duty_error::DutyError, reconcile::replace_checks};
use crate::liveness::times::REVIEW_INTERVAL;

/// Added to the pause between two reviews for each instance that they cover.
const PAUSE_PER_INSTANCE: Duration = Duration::from_micros(100);

/// Runs until it is dropped.
pub(super) async fn take_their_names(context: &LeaderContext) {
    let catalog = &context.node.catalog;
    // A change of an instance touches this topic, too.
    let mut changes = catalog.watch(Topic::ChecksInState(HealthStatus::Critical));
    let mut restored = catalog.watch(Topic::Restored);
    // The nodes that may have a displaced instance.
    let mut nodes: BTreeSet<FoldedName> = catalog.state().folded_node_names().collect();
    loop {
        let state = catalog.state();
        nodes.retain(|name| state.stored_node(name).is_some_and(|entry| entry.has_displaced_instance()));
        nodes.extend(state.failed_nodes().map(|entry| entry.node.name.folded()));
        let reviewed: usize = nodes.iter().filter_map(|name| state.stored_node(name)).map(|it| it.services.len()).sum();
        let result = review(context, &state, &nodes).await;
        drop(state);
        tokio::time::sleep(REVIEW_INTERVAL + PAUSE_PER_INSTANCE.mul_f64(reviewed as f64)).await;
        if let Err(error) = result {
            tracing::warn!(target: "agent.server", %error, "cannot mark instances whose addresses are taken yet, retrying");
            continue;
        }
        tokio::select! {
            biased;
            () = restored.changed() => nodes = catalog.state().folded_node_names().collect(),
            () = changes.changed() => {}
        }
    }
}

async fn review(context: &LeaderContext, state: &CatalogState, nodes: &BTreeSet<FoldedName>) -> Result<(), DutyError> {
    for name in nodes {
        let Some(entry) = state.stored_node(name) else { continue };
        let displaced = state.displaced_checks(entry);
        for (check, (new_node, new_service)) in displaced.iter().filter(|(check, _)| entry.check(&check.id).is_none()) {
            tracing::info!(
                target: "agent.server", node = %entry.node.name, service = %check.service_id,
                new_node = %new_node.name, new_service = %new_service.id,
                "An instance on a failed host loses its stable name, because another one has its address and port"
            );
        }
        let wanted = displaced.into_iter().map(|(check, _)| check).collect();
        for command in replace_checks(&context.local_server, entry, CheckRole::Displaced, wanted) {
            context.proposer.propose(command).await?.outcome?;
        }
    }
    Ok(())
}
