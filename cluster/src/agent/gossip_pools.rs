//! An agent's gossip pools: their members, keys, coordinates and events.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::sync::broadcast;
use usher_catalog::CoordinateEntry;
use usher_gossip::{ForceLeaveError, Gossip, KeyringOperation, KeyringReport, event::UserEvent, membership::Member};
use usher_model::{TagKey, coordinate::Coordinate};
use usher_rpc::message::{ApiRequest, ApiResponse, RpcRequest, RpcResponse};

use super::{events::EventService, server_approval::ServerApproval};
use crate::{
    context::NodeContext,
    join::{self, JoinFailure},
    liveness::record,
    server_member::ServerMember,
};

/// Time limit for each server's response when all are queried.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Result of a key operation in one gossip pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolKeyReport {
    /// Whether this is the pool between datacenters.
    pub wan: bool,
    pub report: KeyringReport,
}

/// The pool of the datacenter, and on a server that between datacenters.
pub struct GossipPools {
    pub(super) node: Arc<NodeContext>,
    pub(super) lan: Gossip,
    pub(super) wan: Option<Gossip>,
    pub(super) approval: Arc<ServerApproval>,
    pub(super) events: Arc<EventService>,
}

impl GossipPools {
    /// Members of this datacenter's gossip pool, ordered by name.
    pub fn members_lan(&self) -> Vec<Member> {
        self.lan.members().to_vec()
    }

    /// Members of the gossip pool between datacenters; empty on client agents.
    pub fn members_wan(&self) -> Vec<Member> {
        self.wan.as_ref().map_or_else(Vec::new, |wan| wan.members().to_vec())
    }

    /// All user events of this datacenter from this call on, whatever nodes they are for. A receiver that is too slow
    /// misses some and gets an error that says so.
    pub fn events(&self) -> broadcast::Receiver<Arc<UserEvent>> {
        self.events.subscribe()
    }

    /// This agent's network coordinate; `None` where coordinates are disabled.
    pub async fn coordinate(&self) -> Option<Coordinate> {
        if self.node.options.disable_coordinates {
            return None;
        }
        Some(self.lan.coordinates().await.own)
    }

    /// Coordinates of the servers in the pool between datacenters, by datacenter. Servers only.
    pub fn coordinates_wan(&self) -> BoxFuture<'_, BTreeMap<String, Vec<CoordinateEntry>>> {
        Box::pin(async move {
            let Some(wan) = &self.wan else { return BTreeMap::new() };
            let coordinates = wan.coordinates().await;
            let mut datacenters: BTreeMap<String, Vec<CoordinateEntry>> = BTreeMap::new();
            let own = format!("{}.{}", self.node.options.node_name, self.node.options.datacenter);
            for (name, coordinate) in std::iter::once((own, coordinates.own)).chain(coordinates.others) {
                let Some((node, datacenter)) = name.rsplit_once('.') else { continue };
                let entry = CoordinateEntry { node: node.into(), segment: String::new(), coordinate };
                datacenters.entry(datacenter.to_owned()).or_default().push(entry);
            }
            datacenters.values_mut().for_each(|servers| servers.sort_by(|a, b| a.node.as_str().cmp(&b.node)));
            datacenters
        })
    }

    /// Joins the agents at `addresses` (`host` or `host:port`). Returns how many were reached, or why none was.
    pub fn join<'a>(&'a self, addresses: &'a [String], wan: bool) -> BoxFuture<'a, Result<usize, JoinFailure>> {
        async move {
            let Self { node, lan, wan: wan_gossip, .. } = self;
            let options = &node.options;
            match (wan, wan_gossip, options.serf_wan_port) {
                (false, ..) => join::join(lan, options.serf_lan_port, addresses).await,
                (true, Some(wan_gossip), Some(port)) => join::join(wan_gossip, port, addresses).await,
                (true, ..) => Err(JoinFailure::NoWanPool),
            }
        }
        .boxed()
    }

    /// Whether the cluster has access control, also if this agent has not.
    pub fn has_access_control(&self) -> bool {
        self.approval.has_access_control()
    }

    /// Marks a failed member as left, in both pools or in that between datacenters alone; `prune` removes it at once.
    pub fn force_leave<'a>(
        &'a self,
        name: &'a str,
        prune: bool,
        wan_only: bool,
    ) -> BoxFuture<'a, Result<(), ForceLeaveError>> {
        Box::pin(async move {
            let result = match wan_only {
                true => Err(ForceLeaveError::UnknownMember(name.to_owned())),
                false => self.lan.force_leave(name, prune, self.approval.signer()).await,
            };
            if let Some(wan) = &self.wan {
                // In the WAN pool names end in the datacenter. For another datacenter's server `name` is the full one
                // already.
                let wan_name = format!("{name}.{}", self.node.options.datacenter);
                let local = wan.force_leave(&wan_name, prune, None).await;
                let remote = wan.force_leave(name, prune, None).await;
                return result.or(local).or(remote).map_err(|_| ForceLeaveError::UnknownMember(name.to_owned()));
            }
            result
        })
    }

    /// Performs a key operation in each gossip pool of this agent, the LAN pool first.
    pub fn keyring(&self, operation: KeyringOperation) -> BoxFuture<'_, Vec<PoolKeyReport>> {
        async move {
            let signer = self.approval.signer();
            let report = self.lan.apply_keyring_operation(operation.clone(), signer.as_ref()).await;
            let mut pools = vec![PoolKeyReport { wan: false, report }];
            if let Some(wan) = &self.wan {
                let report = wan.apply_keyring_operation(operation, signer.as_ref()).await;
                pools.push(PoolKeyReport { wan: true, report });
            }
            pools
        }
        .boxed()
    }

    /// Has this agent rejoin the members of its datacenter at its next start, even if it leaves before.
    pub fn plan_return(&self, has_leader: bool) {
        self.lan.plan_return(has_leader);
    }

    /// Whether the leader leaves silent hosts unmarked, because nearly all have fallen silent at once.
    pub fn is_held_back(&self) -> bool {
        record::is_held_back(&self.lan.members())
    }

    /// Names of the client agents that gossip, but reach no server.
    pub fn cut_off_agents(&self) -> Vec<String> {
        let members = self.lan.members();
        members.iter().filter(|it| record::has_tag(it, TagKey::CutOff)).map(|it| it.name.clone()).collect()
    }

    /// Number of gossip keys this agent has; 0 without encryption.
    pub fn gossip_keys(&self) -> usize {
        self.lan.key_count()
    }

    /// Sends a read-only request to each live server of the datacenter. Returns the responses by server name; `None`
    /// where there is none.
    pub fn query_each_server(&self, request: ApiRequest) -> BoxFuture<'_, Vec<(String, Option<ApiResponse>)>> {
        async move {
            let members = self.members_lan();
            let servers = members.iter().filter_map(ServerMember::of).filter(ServerMember::is_alive);
            let datacenter = &self.node.options.datacenter;
            let call = RpcRequest::api(request);
            let responses = servers.filter(|server| server.datacenter == *datacenter).map(async |server| {
                let result = self.node.connections.call(server.address, &call, RESPONSE_TIMEOUT).await;
                let response = match result {
                    Ok(RpcResponse::Api(response)) => Some(response),
                    _ => None,
                };
                (server.name, response)
            });
            futures_util::future::join_all(responses).await
        }
        .boxed()
    }
}
