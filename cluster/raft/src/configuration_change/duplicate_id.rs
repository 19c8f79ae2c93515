//! Detection of duplicate Raft ids: at most one running server may use an id, the one the configuration lists under it.
//!
//! Votes and acknowledged entries are promises made under a Raft id and kept in the data directory. Two copies of one
//! directory (a cloned machine, a restored image whose original still runs) remember different promises and break both.
//! So a server whose Raft id the configuration lists with other details is checked, by itself at its start and by the
//! leader when it identifies the server:
//!
//! | server | the listed one responds | it does not |
//! |---|---|---|
//! | same address | | is the listed one |
//! | same address, node id of another listed server | | refused as a copy, at its start |
//! | other address, same node id | refused as a copy | has moved |
//! | other address, other node id | refused as a copy | removed, then added as a new server |
//!
//! In the last case the server starts no election until it is added, and its removal needs a quorum of the others. So
//! any majority that includes the original, should that come back, has a voter that knows of the change and has newer
//! entries.

use std::{net::SocketAddr, time::Duration};

use futures_util::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use usher_net::transport::{
    AgentTransport,
    handshake::{self, Handshake, RpcType},
    link::{LinkConfig, RpcLink},
};

use super::super::{
    Consensus, MetricsReceiver, Raft, RaftPeer, latest_metrics,
    types::{Membership, RaftNode},
    wire,
};
use crate::ServerIdentity;

/// Time within which a server must respond to count as reachable.
const PATIENCE: Duration = Duration::from_secs(2);
/// Connection for reporting a duplicate id.
const LINK_CONFIG: LinkConfig = LinkConfig {
    dial: PATIENCE,
    ping_after: PATIENCE,
    silence_max: PATIENCE,
    idle: PATIENCE,
    answer_limit: wire::ANSWER_LIMIT,
};

/// Comparison of a server with the one listed under its Raft id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerMatch {
    /// Same address: the listed server, perhaps with another name or node id.
    Same,
    /// Same node id at another address.
    Moved,
    /// Another address and another node id: only the data directory has the same origin.
    Other,
}

impl PeerMatch {
    /// Whether its address differs from the listed one.
    pub fn has_other_address(self) -> bool {
        self != Self::Same
    }

    /// Whether address and node id both differ from the listed ones.
    pub fn is_other_server(self) -> bool {
        self == Self::Other
    }

    fn compare(node_id: &str, address: &str, listed_id: &str, listed_address: &str) -> Self {
        #[cfg(feature = "simulation")]
        if usher_platform::simulation::Bug::CopiesAreTaken.is_reintroduced() {
            return Self::Same;
        }
        match (address == listed_address, node_id.eq_ignore_ascii_case(listed_id)) {
            (true, _) => Self::Same,
            (false, true) => Self::Moved,
            (false, false) => Self::Other,
        }
    }
}

impl RaftNode {
    /// Compares this server with the one listed under its Raft id.
    pub(in super::super) fn match_with(&self, listed: &Self) -> PeerMatch {
        PeerMatch::compare(&self.node_id, &self.address, &listed.node_id, &listed.address)
    }
}

impl RaftPeer {
    /// Compares a server that has this peer's Raft id with the peer.
    pub fn match_with(&self, found: &ServerIdentity) -> PeerMatch {
        PeerMatch::compare(&found.node_id, &found.address, &self.node_id, &self.address)
    }
}

/// Reason why a server may not start with its data directory, if that is a copy of another server's.
pub(in super::super) async fn copy_refusal(
    transport: &AgentTransport,
    raft_id: u64,
    own_node: &RaftNode,
    configuration: &Membership,
) -> Option<String> {
    #[cfg(feature = "simulation")]
    if usher_platform::simulation::Bug::CopiesAreTaken.is_reintroduced() {
        return None;
    }
    let listed @ RaftNode { name, address, node_id } = configuration.get_node(&raft_id)?;
    if own_node.match_with(listed).has_other_address() {
        return is_server_at(transport, raft_id, raft_id, address).await.then(|| {
            format!(
                "is a copy of that of {name} at {address}, which is running: remove it to add this server as a new one"
            )
        });
    }
    // At this address the other servers would take it for its original, and the original would give way to it.
    let is_own = |id: &str| id.eq_ignore_ascii_case(&own_node.node_id);
    let (_, own) = configuration.nodes().find(|(_, node)| is_own(&node.node_id) && !is_own(node_id))?;
    Some(format!(
        "is a copy of that of {name}, but this is the server {}: remove it to add this server as a new one. To run {name} \
         here instead, start it with that name and the node id {node_id}",
        own.name
    ))
}

/// Whether a server with that Raft id responds at the address.
async fn is_server_at(transport: &AgentTransport, own: u64, raft_id: u64, address: &str) -> bool {
    let Ok(address) = address.parse::<SocketAddr>() else { return false };
    let handshake = Handshake { rpc_type: RpcType::Raft, sender: own, target: raft_id };
    handshake::dial(transport, address, handshake, PATIENCE).await.is_ok()
}

/// Enables elections once the configuration lists this server under its Raft id.
pub(in super::super) async fn elect_when_listed(
    raft: Raft,
    mut metrics: MetricsReceiver,
    raft_id: u64,
    own_node: RaftNode,
) {
    loop {
        let membership = latest_metrics(&mut metrics).membership_config.membership().clone();
        if membership.get_node(&raft_id).is_some_and(|listed| !own_node.match_with(listed).is_other_server()) {
            tracing::info!(target: "agent.server.raft", "the cluster has added this server: server={raft_id}");
            return raft.runtime_config().elect(true);
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

impl Consensus {
    /// Whether the server listed as `peer` responds.
    pub fn is_reachable<'a>(&'a self, peer: &'a RaftPeer) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            peer.raft_id == self.raft_id
                || is_server_at(&self.transport, self.raft_id, peer.raft_id, &peer.address).await
        })
    }

    /// Tells a server that another one has its Raft id. It stops with an error that says how to go on.
    pub fn report_duplicate_id<'a>(&'a self, duplicate: &'a ServerIdentity, listed: &'a RaftPeer) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Ok(address) = duplicate.address.parse::<SocketAddr>() else { return };
            let handshake = Handshake { rpc_type: RpcType::Raft, sender: self.raft_id, target: duplicate.raft_id };
            let text = format!("{} at {}", listed.node_name, listed.address);
            let mut report =
                RpcLink::open(&self.transport, address, handshake, LINK_CONFIG).request(wire::DUPLICATE_ID, text);
            if tokio::time::timeout(PATIENCE, report.answer()).await.is_err() {
                tracing::debug!(target: "agent.server.raft", "{} at {address} was not notified", duplicate.name);
            }
        })
    }
}

/// Error text of a server that has a duplicate id.
pub(in super::super) fn duplicate_id_reason(raft_id: u64, by: &str) -> String {
    format!(
        "the server {by} has this one's Raft id {raft_id}: the data directory of one is a copy of the other's, and \
         only one can continue. To add this one as a new server, remove raft/ from its data directory"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_known_by_its_address_or_its_node_id() {
        for (node_id, address, expected) in [
            ("a", "10.0.0.1:1", PeerMatch::Same),
            ("b", "10.0.0.1:1", PeerMatch::Same),
            ("A", "10.0.0.2:1", PeerMatch::Moved),
            ("a", "10.0.0.1:2", PeerMatch::Moved),
            ("b", "10.0.0.2:1", PeerMatch::Other),
        ] {
            assert_eq!(PeerMatch::compare(node_id, address, "a", "10.0.0.1:1"), expected, "{node_id} at {address}");
        }
    }
}
