//! Raft consensus: every server applies the same log of commands in the same order. The only crate that names
//! openraft.
//!
//! ```text
//!   propose ──► openraft ──► log_store ──► wal_writer ──► wal, commit_mark
//!                  │  ▲           │ committed entries
//!   other servers ◄┤  └ network   ▼
//!                  │        state_machine ──► catalog (published once a batch) ──► the proposer gets its response
//!                  └──────► snapshot (state at one entry; the log before it is purged)
//! ```
//!
//! - `types`: the types openraft is instantiated with. `codec`: records on disk. `openraft_config`, `heartbeat_gate`,
//!   `election_pace`: timing. `proposal_queue`: batches of writes.
//! - `directory`, `commit_mark`, `segment`, `disk_space`, `entry_locations`, `wal`: the log on disk.
//! - `log_store`, `wal_writer`, `shared_log`, `log_cache`: the log as openraft sees it.
//! - `state_machine`, `snapshot`, `snapshot_format`, `compaction`: the catalog's side.
//! - `network`, `server_lookup`, `snapshot_transfer`, `inbound`, `wire`: requests to and from other servers, and their
//!   encoding.
//! - `bootstrap`, `configuration_change`, `leadership`, `leader_contact`: clusters of several servers.
//!   `progress`: whether this server works.
//! - `holder`: which server counts under a Raft id, if a data directory was copied or a server renamed.
//! - `quorum_recovery`: recovery by `peers.json`. `failure`: fatal errors. `telemetry`: metrics. `start`: startup.
//!
//! Depends on the catalog's commands and state, and on `usher_net::transport`; not on agents, DNS or HTTP.

#![forbid(unsafe_code)]

mod bootstrap;
mod codec;
mod commit_mark;
mod compaction;
mod configuration_change;
mod directory;
mod disk_space;
mod election_pace;
mod entry_locations;
mod failure;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod heartbeat_gate;
mod holder;
mod inbound;
mod leader_contact;
mod leadership;
mod log_cache;
mod log_store;
mod network;
mod openraft_config;
mod progress;
mod proposal_queue;
mod quorum_recovery;
mod segment;
mod server_lookup;
mod shared_log;
#[cfg(feature = "simulation")]
pub mod simulated;
mod snapshot;
mod snapshot_format;
mod snapshot_transfer;
mod start;
mod state_machine;
mod telemetry;
mod types;
mod wal;
mod wal_writer;
mod wire;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use openraft::{ServerState, async_runtime::watch::WatchReceiver as _, errors::Fatal};
use tokio::sync::watch;
use usher_catalog::{Catalog, proposal::ClusterError};
use usher_model::NodeId;
use usher_net::transport::{AgentTransport, frame::MemoryBudget};
use usher_platform::thread_group::ThreadGroup;

pub use self::{
    bootstrap::BootstrapError,
    configuration_change::ConfigurationChangeError,
    holder::{claim::RenamedServer, refusal::RefusedCopy, renaming::RenamingError},
    leadership::{LeaderProof, Leadership, PeerProgress},
    progress::{ProgressReport, StallCause},
    snapshot_format::{MAX_SNAPSHOT_RECORD_BYTES, is_portable_state, read_portable_state, write_portable_state},
    types::{RaftNode, ServerIdentity},
};
use self::{
    bootstrap::BootstrapVotes,
    failure::FailureReport,
    holder::refusal::{RefusalFile, RefusedCopies},
    leader_contact::LeaderContact,
    log_store::LogStore,
    progress::ServerProgress,
    proposal_queue::ProposalQueue,
    server_lookup::ServerLookup,
    snapshot::SnapshotStore,
    snapshot_transfer::SnapshotReceiver,
    state_machine::StateMachine,
    types::{TypeConfig, term_of},
};

/// Options of this server's Raft node.
#[derive(Clone, Debug)]
pub struct Options {
    /// Directory of the log, the vote and the snapshots (`<data_dir>/raft`); `None` keeps them in memory (`-dev`).
    pub directory: Option<PathBuf>,
    /// Address at which other servers reach this one.
    pub address: SocketAddr,
    pub node_id: NodeId,
    pub node_name: String,
    pub tuning: RaftTuning,
    /// Transport of connections to other servers.
    pub transport: AgentTransport,
    /// The threads of Raft and its connections.
    pub threads: ThreadGroup,
}

/// The settings of Raft that operators may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTuning {
    /// Scales election and heartbeat timeouts (Consul's `performance.raft_multiplier`, 1 to 10).
    pub multiplier: u32,
    /// Log entries between snapshots.
    pub snapshot_threshold: u64,
    /// Log entries kept before a snapshot, for followers that lag.
    pub trailing_logs: u64,
}

impl Default for RaftTuning {
    fn default() -> Self {
        Self { multiplier: 5, snapshot_threshold: 16_384, trailing_logs: 10_240 }
    }
}

/// Reason Raft did not start. Damaged files are left as they are.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RaftStartError {
    /// A file could not be read or created.
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: std::io::Error },
    /// Another process holds the directory's lock.
    #[error("{path} is in use by another process")]
    InUse { path: PathBuf },
    /// A file was changed since this program wrote it, or was written by another program.
    #[error("{path}: {reason}")]
    Damaged { path: PathBuf, reason: String },
    #[error("Raft has stopped: {0}")]
    Stopped(String),
}

impl RaftStartError {
    fn io(path: &Path, source: std::io::Error) -> Self {
        Self::Io { path: path.to_owned(), source }
    }

    fn damaged(path: &Path, reason: impl Into<String>) -> Self {
        Self::Damaged { path: path.to_owned(), reason: reason.into() }
    }
}

/// One voter or learner of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftPeer {
    /// Raft id, never reused.
    pub raft_id: u64,
    pub node_id: NodeId,
    pub node_name: String,
    pub address: String,
    pub leader: bool,
    pub voter: bool,
}

/// Status of this server's Raft node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// The leader's address, if one is known.
    pub leader: Option<String>,
    pub is_leader: bool,
    /// `Leader`, `Follower`, `Candidate`, `Learner` or `Shutdown`.
    pub role: &'static str,
    /// Time since the last contact with the leader: zero on the leader, `None` if there was none.
    pub last_contact: Option<Duration>,
    pub term: u64,
    pub last_log_index: u64,
    pub last_log_term: u64,
    /// Index of the last entry known to be committed.
    pub commit_index: u64,
    /// Index of the last entry applied to the catalog.
    pub applied_index: u64,
    /// Index of the last entry covered by a snapshot.
    pub last_snapshot_index: u64,
    /// Log index of the effective configuration.
    pub configuration_index: u64,
    /// Servers of the effective configuration.
    pub peers: Vec<RaftPeer>,
}

type Raft = openraft::Raft<TypeConfig, StateMachine>;
type RaftMetrics = openraft::RaftMetrics<TypeConfig>;
type MetricsReceiver = openraft::alias::WatchReceiverOf<TypeConfig, RaftMetrics>;

/// The running Raft node of this server. Clones share it.
#[derive(Clone)]
pub struct Consensus {
    threads: ThreadGroup,
    raft: Raft,
    proposals: ProposalQueue,
    raft_id: u64,
    transport: AgentTransport,
    addresses: ServerLookup,
    log: LogStore,
    snapshots: SnapshotStore,
    failure: FailureReport,
    bootstrap_votes: BootstrapVotes,
    refusal_file: RefusalFile,
    refused_copies: RefusedCopies,
    /// Serialises configuration changes.
    change_lock: Arc<tokio::sync::Mutex<()>>,
    leader_contact: LeaderContact,
    progress: Arc<parking_lot::Mutex<ServerProgress>>,
    /// Maximum age of the last contact at which a leader still counts as known.
    max_silence: Duration,
    /// Whether this server is the leader. The channel closes when Raft stops.
    leads: watch::Receiver<bool>,
    /// Whether the applied state has access control.
    access_control: watch::Receiver<bool>,
    /// Memory budget for large messages from other servers.
    inbound: MemoryBudget,
    receiver: SnapshotReceiver,
}

impl Consensus {
    /// Opens the log, restores `catalog` from it and joins the cluster.
    ///
    /// If this server is the only voter, it is the leader when this returns, and its catalog has every acknowledged
    /// write.
    pub fn start(options: Options, catalog: Arc<Catalog>) -> BoxFuture<'static, Result<Self, RaftStartError>> {
        Box::pin(async move { start::start(options, catalog).await })
    }

    /// Replaces the list of servers that gossip knows to be alive, with their addresses.
    pub fn set_live_servers(&self, servers: Vec<RaftNode>) {
        self.addresses.set_live(servers);
    }

    /// Whether the applied state has access control, also before the catalog is revealed.
    pub fn watch_access_control(&self) -> watch::Receiver<bool> {
        self.access_control.clone()
    }

    /// The current status.
    pub fn status(&self) -> RaftStatus {
        let metrics = latest_metrics(&mut self.raft.metrics());
        let index = |id: Option<types::LogId>| id.map_or(0, |id| id.index);
        let membership = metrics.membership_config.membership();
        // In a joint configuration only members of every voter set count as voters.
        let votes = |id: &u64| membership.get_joint_config().iter().all(|voters| voters.contains(id));
        let peer = |(id, server): (&u64, &RaftNode)| RaftPeer {
            raft_id: *id,
            node_id: server.node_id.clone(),
            node_name: server.name.clone(),
            address: server.address.clone(),
            leader: metrics.current_leader == Some(*id),
            voter: votes(id),
        };
        let peers: Vec<RaftPeer> = membership.nodes().map(peer).collect();
        RaftStatus {
            leader: self.leader_from(&metrics).map(|(_, address)| address.to_string()),
            is_leader: metrics.state == ServerState::Leader,
            role: role(metrics.state),
            last_contact: match metrics.state {
                ServerState::Leader => Some(Duration::ZERO),
                _ => self.leadership().last_contact,
            },
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            last_log_term: self.log.cache().last().map_or(0, |last| term_of(&last)),
            commit_index: index(metrics.local_committed),
            applied_index: index(metrics.last_applied),
            last_snapshot_index: index(metrics.snapshot),
            configuration_index: index(*metrics.membership_config.log_id()),
            peers,
        }
    }

    /// Waits until this server becomes the leader (`true`) or stops being it (`false`). `was_leader` is the state the
    /// caller knows.
    pub async fn leadership_changed(&self, was_leader: bool) -> bool {
        let mut leads = self.leads.clone();
        // After a stop the channel keeps its last value, which may say that this server leads.
        if leads.has_changed().is_ok() && leads.wait_for(|leads| *leads != was_leader).await.is_ok() {
            return !was_leader;
        }
        if was_leader { false } else { std::future::pending().await }
    }

    /// Resolves with the reason when Raft has failed permanently (the disk refuses writes, or this version does not
    /// know a command). The process must end then.
    pub async fn wait_for_failure(&self) -> String {
        self.failure.wait().await
    }

    /// Takes a snapshot now. [`RaftTuning::trailing_logs`] entries before it stay in the log.
    pub fn snapshot(&self) -> BoxFuture<'_, Result<(), ClusterError>> {
        Box::pin(async move {
            match take_snapshot(&self.raft).await {
                Some(()) => Ok(()),
                None => Err(ClusterError::Stopped(self.failure.reason().unwrap_or_default())),
            }
        })
    }

    /// Stops Raft. Every acknowledged write is on disk when this returns.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(error) = self.raft.shutdown().await {
                tracing::warn!(target: "agent.server.raft", "Raft did not stop cleanly: {error}");
            }
            let snapshots = self.snapshots.clone();
            if let Err(error) = usher_platform::blocking::run(move || snapshots.close()).await {
                tracing::warn!(target: "agent.server.raft", "the snapshots were not closed cleanly: {error}");
            }
            if let Err(error) = self.log.close().await {
                tracing::warn!(target: "agent.server.raft", "the log was not closed cleanly: {error}");
            }
        })
    }

    /// Reason Raft has stopped.
    fn stop_reason(&self, fatal: &Fatal<TypeConfig>) -> String {
        self.failure.reason().unwrap_or_else(|| fatal.to_string())
    }
}

fn role(state: ServerState) -> &'static str {
    match state {
        ServerState::Leader => "Leader",
        ServerState::Follower => "Follower",
        ServerState::Candidate => "Candidate",
        ServerState::Learner => "Learner",
        ServerState::Shutdown => "Shutdown",
    }
}

/// Copies the newest metrics: the channel's read guard blocks their writer.
fn latest_metrics(metrics: &mut MetricsReceiver) -> RaftMetrics {
    metrics.borrow_and_update().clone()
}

/// Waits until Raft has stopped and returns its last running state. Waits on the server metrics, which change seldom;
/// the others change with every write.
async fn wait_until_stopped(raft: Raft) -> Result<(), Fatal<TypeConfig>> {
    let mut servers = raft.server_metrics();
    let mut metrics = raft.metrics();
    drop(raft);
    while servers.changed().await.is_ok() {}
    latest_metrics(&mut metrics).running_state
}

/// Takes a snapshot of everything applied so far and waits for it; `None` if Raft has stopped.
async fn take_snapshot(raft: &Raft) -> Option<()> {
    let mut metrics = raft.metrics();
    let target = latest_metrics(&mut metrics).last_applied;
    loop {
        let now = latest_metrics(&mut metrics);
        if now.running_state.is_err() {
            return None;
        }
        if now.snapshot >= target {
            return Some(());
        }
        // Triggered again after each change: a snapshot in progress at the first trigger may have begun too early.
        raft.trigger().snapshot().await.ok()?;
        metrics.changed().await.ok()?;
    }
}

#[cfg(test)]
mod tests;
