//! A running agent: start, use, leave, stop. The command line, the HTTP API and DNS hold its handle, [`Agent`].
//!
//! ```text
//!   server: gossip ─► leader's duties ─► Raft ─► catalog ◄── DNS, HTTP
//!   client: gossip ─► servers ◄─► subscription ─► catalog (partial) ◄── DNS, HTTP
//!   both:   local registrations ─► role ─► the leader
//! ```
//!
//! `start` puts the parts together, `rpc_handler` serves other agents. The other modules are the agent's own work: joining,
//! leaving, events, snapshots, and the age of its data.
//!
//! Methods for other crates return boxed futures. An `async fn` is compiled again in every crate that awaits it,
//! together with everything it awaits itself: here that is all of Raft.

mod acceptance;
pub mod acl;
mod bootstrap;
mod cluster_id;
mod coordinate_updates;
mod crash_loop;
mod datacenter;
mod events;
mod expiry;
mod freshness;
mod identity;
mod leave;
mod listen;
mod pool_join;
mod query_reporting;
mod revisions;
mod rollout;
mod rpc_handler;
mod self_check;
mod server_approval;
mod snapshot_service;
mod start;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio_util::sync::CancellationToken;
use usher_catalog::{Catalog, CoordinateEntry, RemoteDatacenters, SubscriptionSource, proposal::ClusterError};
use usher_gossip::{
    ForceLeaveError, Gossip, KeyringError, KeyringOperation, KeyringReport, event::UserEvent, membership::Member,
};
use usher_local::{
    self as local, LocalError, LocalRegistry, RegistrationSource,
    catalog_sync::comparison::SyncMode,
    health::{HealthChecks, ReportError},
    lease_check_id,
};
use usher_model::{HealthStatus as CheckStatus, ServiceDefinition, check::CheckSpec, coordinate::Coordinate};
use usher_platform::{
    conditions::ConditionRegistry,
    datadir::{DataDir, DataDirError},
};
pub use usher_raft::RaftTuning;
use usher_raft::{Consensus, Leadership, RaftStatus};
use usher_rpc::message::{ApiRequest, ApiResponse, RpcRequest, RpcResponse};

pub use self::{
    datacenter::{CommandObserver, Datacenter, PeerChangeError},
    expiry::{ApiNameLister, CertificateLister, EXPIRY_NOTICE},
    rpc_handler::ServerPort,
    self_check::{CONDITIONS_TAG, published_conditions},
    snapshot_service::{RestoreReport, SnapshotError, SnapshotRestoreError},
};
use self::{
    events::EventService, query_reporting::QueryReporting, rollout::RolloutGate, server_approval::ServerApproval,
};
pub use crate::{
    api_handler::{ApiHandler, HostJoin},
    join::{JoinFailure, TargetError},
    leader::{AclReplicationStatus, ClusterHealth, ServerHealth, is_only_restored},
    liveness::hold_back::HoldBackOptions,
    options::{DnssecAlgorithm, DnssecOptions, Options, PoolOptions, RetryJoinOptions, SecureOptions},
    role::ServerRole,
};
use crate::{
    context::NodeContext,
    join,
    role::AgentRole,
    secure::{AgentSecrets, SecureError},
    server_member::ServerMember,
};

/// How long a reload waits until the catalog has its changes.
const RELOAD_TIME: Duration = Duration::from_secs(2);

/// Time limit for each server's reply when all are queried.
const EACH_TIME: Duration = Duration::from_secs(2);

/// An agent could not start. Nothing was overwritten.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AgentStartError {
    #[error(transparent)]
    Consensus(#[from] usher_raft::RaftStartError),
    /// A port could not be opened.
    #[error("cannot listen on {protocol} {address}: {source}")]
    Listen {
        /// `tcp` or `udp`.
        protocol: &'static str,
        address: SocketAddr,
        source: std::io::Error,
    },
    /// The data directory cannot be used; the text names the file and the reason.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A service or check of the configuration is invalid.
    #[error(transparent)]
    Definition(#[from] local::LocalError),
    /// The gossip keys cannot be used.
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    #[error(transparent)]
    Secure(#[from] SecureError),
}

/// The part of the configuration files that a reload may change.
#[derive(Clone, Debug, Default)]
pub struct ReloadableConfig {
    pub services: Vec<ServiceDefinition>,
    pub checks: Vec<CheckSpec>,
    pub node_meta: BTreeMap<String, String>,
    pub discard_check_output: bool,
}

/// The server that handles a forwarded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    Any,
    Leader,
}

/// Result of a key operation in one gossip pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolKeyReport {
    /// Whether this is the pool between datacenters.
    pub wan: bool,
    pub report: KeyringReport,
}

/// The operator's way to name a server of the Raft configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerName<'a> {
    /// `host:port` of its server port.
    Address(&'a str),
    Id(&'a str),
}

/// A running agent. Clones share it.
#[derive(Clone)]
pub struct Agent {
    inner: Arc<Inner>,
}

struct Inner {
    node: Arc<NodeContext>,
    local: Arc<LocalRegistry>,
    health: HealthChecks,
    role: AgentRole,
    lan: Gossip,
    wan: Option<Gossip>,
    approval: Arc<ServerApproval>,
    events: Arc<EventService>,
    secrets: AgentSecrets,
    query_reporting: QueryReporting,
    rollout_gate: RolloutGate,
    /// Held until the agent has stopped: its lock keeps other agents out.
    data_dir: Mutex<Option<DataDir>>,
    /// Ends anti-entropy; a child of `stop`.
    leaving: CancellationToken,
    /// Set when the agent has announced its stop, or leaves. See [`Agent::promised_grace`].
    stop_promise: OnceLock<Option<Duration>>,
}

impl Agent {
    /// Starts an agent: opens the data directory, binds its ports, joins gossip and Raft, registers itself and the
    /// services and checks of `options`. Returns once local reads are served; a leader may still be elected.
    /// [`Agent::options`] then has the ports that the system chose where they were 0. Other agents wait at the server port
    /// until it is served.
    pub fn start(options: Options) -> BoxFuture<'static, Result<(Self, ServerPort), AgentStartError>> {
        start::start(options).boxed()
    }

    /// Its start options.
    pub fn options(&self) -> &Options {
        &self.inner.node.options
    }

    /// The node's UUID.
    pub fn node_id(&self) -> &str {
        &self.inner.node.node_id
    }

    /// The local copy of the catalog: complete on a server, only the subscribed parts on a client agent.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.inner.node.catalog
    }

    /// Fetches what [`Agent::catalog`] lacks; `None` on a server.
    pub fn subscription_source(&self) -> Option<Arc<dyn SubscriptionSource>> {
        self.inner.role.subscription_source()
    }

    pub fn remote_datacenters(&self) -> Arc<dyn RemoteDatacenters> {
        Arc::new(self.inner.node.router.clone())
    }

    /// Tickets, revocations and rotations.
    pub fn secrets(&self) -> &AgentSecrets {
        &self.inner.secrets
    }

    /// The lasting faults of this agent.
    pub fn conditions(&self) -> &ConditionRegistry {
        &self.inner.node.conditions
    }

    /// This agent's own registrations.
    pub fn local(&self) -> &Arc<LocalRegistry> {
        &self.inner.local
    }

    /// The parts that only a server has.
    pub fn server(&self) -> Option<&ServerRole> {
        self.inner.role.server()
    }

    /// Whether this agent is a server.
    pub fn is_server(&self) -> bool {
        self.inner.node.options.server
    }

    /// Raft status of this server; empty on a client agent.
    pub fn status(&self) -> RaftStatus {
        self.inner.role.consensus().map(Consensus::status).unwrap_or_default()
    }

    /// Leader contact, as far as reads need it; empty on a client agent.
    pub fn leadership(&self) -> Leadership {
        let leadership =
            |consensus: &Consensus| freshness::with_true_age(consensus.leadership(), &self.inner.node.catalog);
        self.inner.role.consensus().map(leadership).unwrap_or_default()
    }

    /// Whether a rolling update may go on to the next agent: this server has been a voter with a current log since its
    /// start, or this client agent has had a current cache.
    pub fn is_ready_for_rollout(&self) -> BoxFuture<'_, bool> {
        self.inner.rollout_gate.is_open(&self.inner.role).boxed()
    }

    /// The reason why this client agent reaches no server; `None` if it does, and on a server.
    pub fn server_outage(&self) -> Option<String> {
        let AgentRole::Client(client) = &self.inner.role else { return None };
        self.inner
            .node
            .catalog
            .staleness()
            .filter(|staleness| staleness.knowledge.is_cut_off)
            .map(|_| client.describe_outage())
    }

    /// The error of this agent's last call to a server, with the server's address, if that call got no response.
    pub fn last_call_error(&self) -> Option<String> {
        self.inner.node.connections.outage().map(|outage| outage.error)
    }

    /// Waits until a read of the local catalog is linearizable: it then shows every write acknowledged before the call.
    /// Servers only; a follower asks the leader for its read index. Waits up to `rpc_hold` for a leader.
    pub fn linearize(&self) -> BoxFuture<'_, Result<(), ClusterError>> {
        self.inner.role.linearize().boxed()
    }

    /// Forwards a read-only request of the HTTP API to a server. Waits up to `rpc_hold` for one, or for a leader.
    pub fn forward(&self, request: ApiRequest, to: Destination) -> BoxFuture<'_, Result<ApiResponse, ClusterError>> {
        self.inner.role.forward_api(request, to == Destination::Leader).boxed()
    }

    /// Sends a read-only request to each live server of the datacenter. Returns the responses by server name; `None`
    /// where there is none.
    pub fn query_each_server(&self, request: ApiRequest) -> BoxFuture<'_, Vec<(String, Option<ApiResponse>)>> {
        self.ask_each_server(request, EACH_TIME)
    }

    /// The same for any request, to which each server has to respond within `deadline`.
    pub fn ask_each_server(
        &self,
        request: ApiRequest,
        deadline: Duration,
    ) -> BoxFuture<'_, Vec<(String, Option<ApiResponse>)>> {
        async move {
            let members = self.members_lan();
            let servers = members.iter().filter_map(ServerMember::of).filter(ServerMember::is_alive);
            let datacenter = &self.inner.node.options.datacenter;
            let call = RpcRequest::api(request);
            let responses = servers.filter(|server| server.datacenter == *datacenter).map(async |server| {
                let result = self.inner.node.connections.call(server.address, &call, deadline).await;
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

    /// Forwards a request of the HTTP API to another datacenter. A client agent does so through its servers.
    pub fn forward_to_datacenter<'a>(
        &'a self,
        datacenter: &'a str,
        request: ApiRequest,
    ) -> BoxFuture<'a, Result<ApiResponse, ClusterError>> {
        async move {
            match &self.inner.role {
                AgentRole::Server(_) => self.inner.node.router.forward(datacenter, request).await,
                AgentRole::Client(_) => self.inner.role.forward_api(request, false).await,
            }
        }
        .boxed()
    }

    /// Has a server respond to a signed DNS update (RFC 2136). `None` on a server, and if the servers' version does not
    /// do that.
    pub fn forward_dns_update(&self, message: Vec<u8>) -> BoxFuture<'_, Result<Option<Vec<u8>>, ClusterError>> {
        Box::pin(async move {
            match &self.inner.role {
                AgentRole::Server(_) => Ok(None),
                AgentRole::Client(client) => client.forward_dns_update(message).await,
            }
        })
    }

    /// The same for a signed query, which came over a stream or over UDP.
    pub fn forward_dns_query(
        &self,
        message: Vec<u8>,
        is_stream: bool,
    ) -> BoxFuture<'_, Result<Option<Vec<u8>>, ClusterError>> {
        Box::pin(async move {
            match &self.inner.role {
                AgentRole::Server(_) => Ok(None),
                AgentRole::Client(client) => client.forward_dns_query(message, is_stream).await,
            }
        })
    }

    /// Members of this datacenter's gossip pool, ordered by name.
    pub fn members_lan(&self) -> Vec<Member> {
        self.inner.lan.members().to_vec()
    }

    /// Members of the gossip pool between datacenters; empty on client agents.
    pub fn members_wan(&self) -> Vec<Member> {
        self.inner.wan.as_ref().map_or_else(Vec::new, |wan| wan.members().to_vec())
    }

    /// All user events of this datacenter from this call on, whatever nodes they are for. A receiver that is too slow
    /// misses some and gets an error that says so.
    pub fn events(&self) -> broadcast::Receiver<Arc<UserEvent>> {
        self.inner.events.subscribe()
    }

    /// This agent's network coordinate; `None` where coordinates are disabled.
    pub async fn coordinate(&self) -> Option<Coordinate> {
        if self.inner.node.options.disable_coordinates {
            return None;
        }
        Some(self.inner.lan.coordinates().await.own)
    }

    /// Coordinates of the servers in the pool between datacenters, by datacenter. Servers only.
    pub fn coordinates_wan(&self) -> BoxFuture<'_, BTreeMap<String, Vec<CoordinateEntry>>> {
        Box::pin(async move {
            let Some(wan) = &self.inner.wan else { return BTreeMap::new() };
            let coordinates = wan.coordinates().await;
            let mut datacenters: BTreeMap<String, Vec<CoordinateEntry>> = BTreeMap::new();
            let own = format!("{}.{}", self.inner.node.options.node_name, self.inner.node.options.datacenter);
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
            let Inner { node, lan, wan: wan_gossip, .. } = &*self.inner;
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
        self.inner.approval.has_access_control()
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
                false => self.inner.lan.force_leave(name, prune, self.inner.approval.signer()).await,
            };
            if let Some(wan) = &self.inner.wan {
                // In the WAN pool names end in the datacenter. For another datacenter's server `name` is the full one
                // already.
                let wan_name = format!("{name}.{}", self.inner.node.options.datacenter);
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
            let signer = self.inner.approval.signer();
            let report = self.inner.lan.apply_keyring_operation(operation.clone(), signer.as_ref()).await;
            let mut pools = vec![PoolKeyReport { wan: false, report }];
            if let Some(wan) = &self.inner.wan {
                let report = wan.apply_keyring_operation(operation, signer.as_ref()).await;
                pools.push(PoolKeyReport { wan: true, report });
            }
            pools
        }
        .boxed()
    }

    /// Validates, stores and registers a service by the API. Returns once the catalog has it, or, without a leader
    /// within the hold time, once it is stored and will be synchronised later. An error changes nothing. TTL checks
    /// start a whole TTL, and a lease is renewed.
    pub fn register_service(
        &self,
        definition: ServiceDefinition,
        replace_existing_checks: bool,
    ) -> BoxFuture<'_, Result<(), LocalError>> {
        async move {
            let registered =
                self.inner.local.register_service(definition, RegistrationSource::Api, replace_existing_checks).await?;
            self.inner.health.renew_ttls(registered.checks()).await;
            registered.push_to_catalog().await
        }
        .boxed()
    }

    /// Like [`Agent::register_service`], but fails if an instance of another name, address or port has the ID.
    pub fn claim_service(
        &self,
        definition: ServiceDefinition,
        replace_existing_checks: bool,
    ) -> BoxFuture<'_, Result<(), LocalError>> {
        async move {
            let registered = self.inner.local.claim_service(definition, replace_existing_checks).await?;
            self.inner.health.renew_ttls(registered.checks()).await;
            registered.push_to_catalog().await
        }
        .boxed()
    }

    /// [`Agent::register_service`] for a check alone.
    pub fn register_check(&self, check: CheckSpec) -> BoxFuture<'_, Result<(), LocalError>> {
        async move {
            let registered = self.inner.local.register_check(check, RegistrationSource::Api).await?;
            self.inner.health.renew_ttls(registered.checks()).await;
            registered.push_to_catalog().await
        }
        .boxed()
    }

    /// Reports the status of a TTL check, by its id. It counts until the TTL has passed.
    pub fn report_check<'a>(
        &'a self,
        id: &'a str,
        status: CheckStatus,
        output: String,
    ) -> BoxFuture<'a, Result<(), ReportError>> {
        self.inner.health.report(id, status, output).boxed()
    }

    /// Renews the lease of a service, by its id.
    pub async fn renew_lease(&self, service_id: &str) -> Result<(), ReportError> {
        self.report_check(&lease_check_id(service_id), CheckStatus::Passing, String::new()).await
    }

    /// Replaces the registrations of the configuration files, except unchanged ones, and the node's metadata. Without a
    /// data directory registrations by the API are dropped, as nothing stores them (as in Consul). An error changes
    /// nothing.
    ///
    /// Returns the IDs of the services that it has deregistered.
    pub fn reload(&self, declared: ReloadableConfig) -> BoxFuture<'_, Result<Vec<String>, LocalError>> {
        async move {
            let local = &self.inner.local;
            let before = local.state();
            let targets = local.reload(declared.services, declared.checks).await?;
            let removed: Vec<String> = before.services.keys().filter(|id| !local.has_service(id)).cloned().collect();
            if !removed.is_empty() {
                tracing::info!(target: "agent", services = removed.join(", "), "The reload has deregistered services");
            }
            self.inner.health.reload(declared.discard_check_output);
            local.set_node_meta(|node| node.set_meta(declared.node_meta));
            let pushed = tokio::time::timeout(RELOAD_TIME, local.push_targets(targets, SyncMode::Registration)).await;
            let reason = match pushed {
                Ok(Ok(())) => return Ok(removed),
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("the catalog does not have it after {RELOAD_TIME:?}"),
            };
            tracing::warn!(target: "agent", error = reason, "The reloaded registrations will be synchronised later");
            local.request_full_sync();
            Ok(removed)
        }
        .boxed()
    }

    /// Leaves the cluster gracefully; [`Agent::shutdown`] follows.
    ///
    /// A server transfers leadership and is removed from the Raft configuration. The last server keeps its
    /// configuration, log and catalog, so that the cluster is there again after a restart.
    pub fn leave(&self) -> BoxFuture<'_, ()> {
        leave::leave(&self.inner).boxed()
    }

    /// Has this agent rejoin the members of its datacenter at its next start, even if it leaves before.
    pub fn plan_return(&self) {
        self.inner.lan.plan_return();
    }

    /// Tells the cluster that this agent stops, unless it has done so or has left. Its instances and sessions stay for its
    /// restart grace, or end at once if its `host_shuts_down`.
    pub fn announce_stop(&self, host_shuts_down: bool) -> BoxFuture<'_, ()> {
        leave::announce_stop(&self.inner, host_shuts_down).boxed()
    }

    /// The time for which the locks of this agent's host pass to nobody else, once it stops. It is zero if its
    /// sessions end, and `None` if that is open.
    pub fn promised_grace(&self) -> Option<Duration> {
        *self.inner.stop_promise.get()?
    }

    /// Stops everything; acknowledged writes are on disk. The data directory is free afterwards. The stop is announced
    /// first. A leader transfers leadership, which spares the others an election timeout.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        async move {
            let inner = &self.inner;
            self.announce_stop(false).await;
            if self.wait_for_failure().now_or_never().is_none() {
                crash_loop::record_stop(inner.node.options.data_dir.clone()).await;
            }
            if let Some(consensus) = inner.role.consensus() {
                leave::transfer_leadership(consensus).await;
            }
            inner.node.stop.cancel();
            inner.node.tasks.close();
            inner.node.tasks.wait().await;
            if let Some(consensus) = inner.role.consensus() {
                consensus.shutdown().await;
            }
            drop(inner.data_dir.lock().take());
        }
        .boxed()
    }

    /// Resolves with the reason when the agent has failed and the process must end.
    pub async fn wait_for_failure(&self) -> String {
        let mut failure = self.inner.node.failure.subscribe();
        let own = async {
            match failure.wait_for(Option::is_some).await {
                Ok(reason) => reason.clone().unwrap_or_default(),
                // The sender is in `self`.
                Err(_) => std::future::pending().await,
            }
        };
        match self.inner.role.consensus() {
            None => own.await,
            Some(consensus) => tokio::select! {
                reason = own => reason,
                reason = consensus.wait_for_failure() => reason,
            },
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
