//! A leader with a full disk transfers leadership to a server that has space. If there is none, it stays the leader:
//! check results and removals are still written, and commands that add data are refused with the reason.

use std::time::Duration;

use super::LeaderContext;
use crate::rpc::message::{RpcRequest, RpcResponse};
use usher_raft::RaftPeer;

/// Deadline for another server to report its disk space.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// Interval at which a server with space is searched for.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// Transfers leadership whenever the disk is full, until it is dropped.
pub(super) async fn hand_over_when_disk_full(context: &LeaderContext) {
    loop {
        context.consensus.wait_until_disk_full().await;
        let mut targets = Vec::new();
        for peer in context.consensus.status().peers.iter().filter(|peer| peer.voter && !peer.leader) {
            if has_disk_space(context, peer).await {
                targets.push(peer.raft_id);
            }
        }
        if !targets.is_empty() {
            tracing::warn!(
                target: "agent.server",
                "this leader's disk is full: transferring leadership to a server with free space"
            );
            context.consensus.transfer_leadership_to(&targets).await;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn has_disk_space(context: &LeaderContext, peer: &RaftPeer) -> bool {
    let Ok(address) = peer.address.parse() else { return false };
    let answer = context.node.connections.call(address, &RpcRequest::Identify, ANSWER_TIME).await;
    matches!(answer, Ok(RpcResponse::Identity(identity)) if !identity.is_disk_full)
}
