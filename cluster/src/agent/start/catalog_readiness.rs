//! When a server's catalog is ready. Until then it serves no reads, as entries it has not received yet may exist.
//!
//! | a server that | is ready |
//! |---|---|
//! | bootstraps a cluster | from the beginning of its log |
//! | is added to one | when it has applied the entry that added it, and so everything committed before |
//! | restarts | at once, with its last state |
//!
//! Nor does a server without access control serve reads if its cluster has it (see `acl_agreement`).

use std::time::Duration;

use usher_platform::supervisor;
use usher_raft::{Consensus, RaftStatus};

use super::acl_agreement::{AclAgreement, ServingDecision};
use crate::{context::NodeContext, role::ServerRole};

/// Interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Reveals the catalog when it is ready; before this function returns if it is already. Ends the agent if this server
/// may not serve it.
pub(super) fn reveal_when_ready(server: &ServerRole, agreement: AclAgreement) {
    let catalog = &server.node.catalog;
    let consensus = &server.consensus;
    let node = server.node.clone();
    let raft_id = consensus.raft_id();
    let status = consensus.status();
    let is_restart = is_member(&status, raft_id) && status.applied_index > 0;
    let is_current = is_restart || is_caught_up(&status, raft_id);
    if is_current && agreement.decide() == ServingDecision::Serve {
        catalog.reveal();
    } else {
        tracing::info!(target: "agent.server", "the catalog is not loaded yet: requests for it wait");
    }
    let catalog = catalog.clone();
    let consensus = consensus.clone();
    server.node.spawn(supervisor::essential("catalog-readiness", async move {
        if !is_current {
            wait_until_caught_up(&consensus, &agreement).await;
        }
        let was_in_question = agreement.is_in_question();
        if let Err(closed) = wait_until_agreed(&agreement).await {
            return refuse(&node, &closed);
        }
        if was_in_question {
            tracing::warn!(
                target: "agent.server",
                "This cluster has tokens, but access control is disabled on its servers: every request is allowed"
            );
        }
        if !catalog.is_ready() {
            catalog.reveal();
            tracing::info!(target: "agent.server", "the catalog is loaded");
        }
        if was_in_question {
            return;
        }
        // The others may have switched access control on while this server was away.
        agreement.wait_until_in_question().await;
        if let Err(closed) = wait_until_agreed(&agreement).await {
            refuse(&node, &closed);
        }
    }));
}

async fn wait_until_caught_up(consensus: &Consensus, agreement: &AclAgreement) {
    let mut has_warned = false;
    while !is_caught_up(&consensus.status(), consensus.raft_id()) {
        if !has_warned && let Some(closed) = agreement.closed_server() {
            has_warned = true;
            tracing::warn!(
                target: "agent.server",
                "This server has no access control, but {closed} has: a cluster with access control does not add it. \
                 Set acl.enabled as on {closed}"
            );
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Waits until this server may serve reads. Fails with the name of a server that has access control.
async fn wait_until_agreed(agreement: &AclAgreement) -> Result<(), String> {
    loop {
        match agreement.decide() {
            ServingDecision::Serve => return Ok(()),
            ServingDecision::Refuse(closed) => return Err(closed),
            ServingDecision::Wait => tokio::time::sleep(CHECK_INTERVAL).await,
        }
    }
}

fn refuse(node: &NodeContext, closed: &str) {
    let reason = format!(
        "this server has no access control, but its cluster has, according to {closed}. Set acl.enabled as on the \
         other servers. To disable access control, stop all servers before the first one starts without it"
    );
    node.fail(reason);
}

/// Whether the entry is applied that added this server to the configuration.
fn is_caught_up(status: &RaftStatus, raft_id: u64) -> bool {
    is_member(status, raft_id) && status.applied_index >= status.configuration_index
}

fn is_member(status: &RaftStatus, raft_id: u64) -> bool {
    status.peers.iter().any(|peer| peer.raft_id == raft_id)
}

#[cfg(test)]
mod tests {
    use usher_model::NodeId;
    use usher_raft::RaftPeer;

    use super::*;

    #[test]
    fn an_added_server_is_ready_when_it_has_caught_up() {
        let peer = |id| RaftPeer {
            raft_id: id,
            node_id: NodeId::default(),
            node_name: String::new(),
            address: String::new(),
            leader: false,
            voter: false,
        };
        // The configuration's members, its index, the applied index, and whether the catalog is ready.
        for (peers, configuration_index, applied_index, known) in [
            (vec![], 0, 0, false),
            (vec![7], 0, 0, true),
            (vec![1, 2], 0, 900, false),
            (vec![1, 2, 7], 950, 900, false),
            (vec![1, 2, 7], 950, 950, true),
        ] {
            let peers: Vec<RaftPeer> = peers.into_iter().map(peer).collect();
            let status = RaftStatus { peers, configuration_index, applied_index, ..RaftStatus::default() };
            assert_eq!(is_caught_up(&status, 7), known, "{status:?}");
        }
    }
}
