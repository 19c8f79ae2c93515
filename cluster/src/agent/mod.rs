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
mod backups;
mod bootstrap;
mod cluster_id;
mod coordinate_updates;
mod crash_loop;
mod datacenter;
mod diagnosis_token;
mod events;
mod expiry;
mod freshness;
mod gossip_pools;
mod identity;
mod key_gate;
mod leave;
mod listen;
mod node_names;
mod own_tokens;
mod pool_join;
mod query_reporting;
mod registrations;
mod replacement;
mod revisions;
mod rollout;
mod rpc_handler;
mod self_check;
mod server_approval;
mod snapshot_service;
mod start;

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use usher_catalog::{Catalog, RemoteDatacenters, proposal::ClusterError};
use usher_gossip::KeyringError;
use usher_local as local;
use usher_local::LocalRegistry;
use usher_platform::{
    conditions::ConditionRegistry,
    datadir::{DataDir, DataDirError},
};
pub use usher_raft::RaftTuning;
use usher_raft::{Consensus, Leadership, RaftStatus};
use usher_rpc::subscription::server_selector::ServerSelector as _;

pub use self::{
    cluster_id::has_been_in_cluster,
    datacenter::{CommandObserver, Datacenter, PeerChangeError},
    expiry::{ApiNameLister, CertificateLister, EXPIRY_NOTICE},
    gossip_pools::{GossipPools, PoolKeyReport},
    node_names::HostNameResolver,
    registrations::{Registrations, ReloadableConfig},
    rpc_handler::ServerPort,
    self_check::published_conditions,
    snapshot_service::{RestoreOptions, RestoreReport, SnapshotError, SnapshotRestoreError},
};
use self::{query_reporting::QueryReporting, rollout::RolloutGate};
pub use crate::{
    api_handler::{ApiHandler, HostJoin},
    exposure::{Exposure, OpenCluster},
    join::{JoinFailure, TargetError},
    leader::{AclReplicationStatus, ClusterHealth, ServerHealth, is_only_restored},
    liveness::hold_back::HoldBackOptions,
    options::{DnssecAlgorithm, DnssecOptions, Options, PoolOptions, RetryJoinOptions, SecureOptions},
    role::{AgentRole, Destination, ServerRole},
};
use crate::{
    context::NodeContext,
    secure::{AgentSecrets, SecureError},
};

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
    #[error(transparent)]
    Open(#[from] OpenCluster),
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
    registrations: Registrations,
    role: AgentRole,
    pools: GossipPools,
    secrets: AgentSecrets,
    query_reporting: QueryReporting,
    rollout_gate: RolloutGate,
    configured_tokens: own_tokens::ConfiguredTokens,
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

    pub fn remote_datacenters(&self) -> Arc<dyn RemoteDatacenters> {
        Arc::new(self.inner.node.router.clone())
    }

    pub fn registrations(&self) -> &Registrations {
        &self.inner.registrations
    }

    pub fn pools(&self) -> &GossipPools {
        &self.inner.pools
    }

    /// The way to the leader and to the other servers.
    pub fn role(&self) -> &AgentRole {
        &self.inner.role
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
        self.inner.role.consensus().map_or_default(Consensus::status)
    }

    /// Leader contact, as far as reads need it; empty on a client agent.
    pub fn leadership(&self) -> Leadership {
        let leadership =
            |consensus: &Consensus| freshness::with_true_age(consensus.leadership(), &self.inner.node.catalog);
        self.inner.role.consensus().map_or_default(leadership)
    }

    /// Whether this agent knows of a leader that it reaches.
    pub fn has_leader(&self) -> bool {
        match self.inner.role.consensus() {
            Some(consensus) => consensus.status().leader.is_some(),
            None => self.inner.node.servers.has_alive() && self.catalog().known(Duration::MAX).age().is_none(),
        }
    }

    /// Whether a rolling update may go on to the next agent: this server has been a voter with a current log since its
    /// start, or this client agent has had a current cache.
    pub fn is_ready_for_rollout(&self) -> BoxFuture<'_, bool> {
        self.inner.rollout_gate.is_open(&self.inner.role).boxed()
    }

    /// Waits until a read of the local catalog is linearizable: it then shows every write acknowledged before the call.
    /// Servers only; a follower asks the leader for its read index. Waits up to `rpc_hold` for a leader.
    pub fn linearize(&self) -> BoxFuture<'_, Result<(), ClusterError>> {
        self.inner.role.linearize().boxed()
    }

    /// Leaves the cluster gracefully; [`Agent::shutdown`] follows.
    ///
    /// A server transfers leadership and is removed from the Raft configuration. The last server keeps its
    /// configuration, log and catalog, so that the cluster is there again after a restart.
    pub fn leave(&self) -> BoxFuture<'_, ()> {
        leave::leave(&self.inner).boxed()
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
                crash_loop::record_stop(&inner.node).await;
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
