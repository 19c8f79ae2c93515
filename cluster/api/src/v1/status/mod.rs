//! `/v1/status/…` and `/v1/operator/raft/configuration`: the leader and the servers, problems, and readiness.

pub(crate) mod readiness;
pub(crate) mod reports;

use usher_cluster::agent::ServerRole;
use usher_http::{
    context::RequestContext,
    query::{self, QueryOptions},
    reply::{ApiError, Reply},
};
use usher_model::api::{RaftConfiguration, RaftServer};
use usher_raft::RaftPeer;

/// Consul's Raft protocol version in which servers identify each other by ID, as Usher's do.
const PROTOCOL_VERSION: &str = "3";

/// `GET /v1/status/leader`: the leader's address, or an empty string.
pub(crate) async fn leader(cx: RequestContext) -> Result<Reply, ApiError> {
    Reply::json(&cx.datacenter()?.agent().status().leader.unwrap_or_default())
}

/// `GET /v1/status/peers`: the addresses of the servers.
pub(crate) async fn peers(cx: RequestContext) -> Result<Reply, ApiError> {
    let status = cx.datacenter()?.agent().status();
    let addresses: Vec<&str> = status.peers.iter().map(|peer| peer.address.as_str()).collect();
    Reply::json(&addresses)
}

/// `GET /v1/operator/raft/configuration`: the servers and their roles.
pub(crate) async fn raft_configuration(cx: RequestContext) -> Result<Reply, ApiError> {
    let options = QueryOptions::of(&cx)?;
    let datacenter = cx.datacenter()?;
    query::ensure_consistency(datacenter, options.consistency).await?;
    let status = datacenter.agent().status();
    // Without a current leader, the last one may have been replaced.
    let has_leader = status.leader.is_some();
    let health = datacenter.agent().server().and_then(ServerRole::cluster_health);
    let last_index = |peer: &RaftPeer| {
        let known = health.iter().flat_map(|health| &health.servers).find(|server| server.id == peer.node_id);
        known.map_or(0, |server| server.last_index)
    };
    let servers = status.peers.iter().map(|peer| RaftServer {
        id: peer.node_id.to_string(),
        node: peer.node_name.clone(),
        address: peer.address.clone(),
        leader: peer.leader && has_leader,
        protocol_version: PROTOCOL_VERSION.to_owned(),
        voter: peer.voter,
        last_index: last_index(peer),
    });
    Reply::json(&RaftConfiguration { servers: servers.collect(), index: status.configuration_index })
}
