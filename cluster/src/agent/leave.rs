//! The two ways out: the agent announces a stop, or leaves both gossip pools. A server that leaves also transfers
//! leadership and leaves the Raft configuration.

use std::time::Duration;

use tokio::time::timeout;
use usher_catalog::{
    acl::Secret,
    command::{Command, Registration, StopNotice},
};
use usher_local::Proposer as _;
use usher_platform::backoff::{Backoff, Retries};
use usher_raft::Consensus;
use usher_rpc::{ServerConnections, message::RpcRequest};

use super::Inner;

/// Time limit for the leader to record a stop, or to transfer its leadership.
const LEADER_TIME: Duration = Duration::from_secs(2);
/// Time limit for leaving the Raft configuration. Afterwards the server leaves gossip all the same, and the others
/// remove it.
const LEAVE_CONSENSUS_TIME: Duration = Duration::from_secs(5);
/// Pause between attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// See [`Agent::announce_stop`](super::Agent::announce_stop).
pub(super) async fn announce_stop(inner: &Inner, host_shuts_down: bool) {
    if inner.stop_promise.get().is_some() {
        return;
    }
    let grace = if host_shuts_down { Duration::ZERO } else { inner.node.options.restart_grace };
    inner.pools.lan.announce_stop(grace).await;
    let is_sure = grace.is_zero() || record_stop(inner, grace).await;
    inner.stop_promise.get_or_init(|| is_sure.then_some(grace));
}

/// Writes the stop to the catalog, and returns whether that has it. From then on no lock of this host passes to another
/// holder within the grace, whatever ends its session.
async fn record_stop(inner: &Inner, grace: Duration) -> bool {
    let node = &inner.node;
    let is_stale = !node.catalog.freshness().is_current();
    // A process that has not come up gets no new grace.
    if is_stale || !inner.local.has_synced() {
        return false;
    }
    let notice = Registration {
        node: node.options.node_name.as_str().into(),
        node_id: node.node_id.clone(),
        address: node.options.advertise.to_string(),
        datacenter: node.options.datacenter.clone(),
        skip_node_update: true,
        stop: Some(StopNotice::Announced(grace)),
        ..Registration::default()
    };
    let forwarder = inner.role.node_forwarder();
    let error = match timeout(LEADER_TIME, forwarder.propose(Command::Register(notice))).await {
        Ok(Ok(applied)) => match applied.outcome {
            Ok(_) => return true,
            Err(refusal) => refusal.to_string(),
        },
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::warn!(target: "agent", error, "The servers have not confirmed the stop: locks on this host may be lost");
    false
}

/// Leaves the Raft configuration and both gossip pools.
pub(super) async fn leave(inner: &Inner) {
    // Stops anti-entropy: the leader removes this node from the catalog, and a sync would put it back.
    inner.leaving.cancel();
    inner.stop_promise.get_or_init(|| Some(Duration::ZERO));
    let leave_gossip = async {
        let wan = async {
            if let Some(wan) = &inner.pools.wan {
                wan.leave(None).await;
            }
        };
        let lan = async {
            let started = inner.pools.lan.started().await;
            let signature = inner.pools.approval.leave_signature(&inner.node.node_id, started).await;
            // The servers take a leave that they have not signed for a failure, and doubt many of those at once.
            if signature.is_none() && inner.pools.approval.has_access_control() {
                inner.pools.lan.announce_stop(Duration::ZERO).await;
            }
            inner.pools.lan.leave(signature).await;
        };
        tokio::join!(wan, lan);
    };
    if let Some(consensus) = inner.role.consensus() {
        tracing::info!(target: "agent.server", "server starting leave");
        consensus.begin_leaving();
        let token = inner.node.catalog.load().server_secret().clone();
        tokio::join!(leave_consensus(consensus, &inner.node.connections, &token), leave_gossip);
    } else {
        tracing::info!(target: "agent.client", "client starting leave");
        leave_gossip.await;
    }
}

/// Transfers leadership, if this server leads and there is another voter.
pub(super) async fn transfer_leadership(consensus: &Consensus) {
    let status = consensus.status();
    let others = status.peers.iter().filter(|peer| peer.voter && !peer.leader).count();
    if status.is_leader && others > 0 && !consensus.transfer_leadership(LEADER_TIME, |_| true).await {
        tracing::warn!(target: "agent.server.raft", "could not transfer leadership");
    }
}

/// Has the leader remove this server from the Raft configuration, if other voters remain.
async fn leave_consensus(consensus: &Consensus, connections: &ServerConnections, token: &Secret) {
    let raft_id = consensus.raft_id();
    let mut retries = Retries::within(LEAVE_CONSENSUS_TIME, Backoff::constant(PAUSE));
    loop {
        let peers = consensus.status().peers;
        let is_member = peers.iter().any(|peer| peer.raft_id == raft_id);
        let others = peers.iter().any(|peer| peer.raft_id != raft_id && peer.voter);
        if !is_member || !others {
            return;
        }
        transfer_leadership(consensus).await;
        match consensus.leader() {
            Some((leader, address)) if leader != raft_id => {
                let request = RpcRequest::RemoveServer { raft_id, token: token.clone() };
                match connections.call(address, &request, retries.time_left()).await {
                    Ok(_) => return,
                    Err(error) => {
                        tracing::debug!(
                            target: "agent.server.raft", %error,
                            "cannot leave the Raft configuration yet, retrying"
                        )
                    }
                }
            }
            _ => {}
        }
        if !retries.wait().await {
            tracing::warn!(target: "agent.server.raft", "leaving without being removed from the Raft configuration");
            return;
        }
    }
}
