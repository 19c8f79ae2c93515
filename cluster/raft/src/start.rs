//! Startup of Raft: opens log and snapshots, and restores the state. A single voter becomes leader.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use openraft::{
    ChangeMembers, Config,
    async_runtime::watch::WatchReceiver as _,
    errors::{ChangeMembershipError, ClientWriteError, Fatal, RaftError},
};
use tokio::{runtime::Handle, sync::watch};
use usher_catalog::{Catalog, CatalogState};
use usher_platform::{supervisor, tasks};

use super::{
    Consensus, Options, Raft, RaftStartError,
    bootstrap::BootstrapVotes,
    compaction,
    directory::{DirectoryContents, RaftDirectory},
    failure::FailureReport,
    heartbeat_gate,
    holder::{
        claim,
        refusal::{RefusalFile, RefusedCopies},
    },
    inbound, latest_metrics,
    leader_contact::LeaderContact,
    log_store::LogStore,
    network::RaftNetwork,
    openraft_config,
    proposal_queue::ProposalQueue,
    quorum_recovery::{self, RecoveryContext},
    server_lookup::ServerLookup,
    snapshot::SnapshotStore,
    snapshot_transfer::SnapshotReceiver,
    state_machine::StateMachine,
    types::{LogId, RaftNode, SnapshotMeta, TypeConfig},
    wait_until_stopped,
    wal::{RecoveredLog, Wal},
};

/// Pause before a new leader tries again to publish its address.
const ADDRESS_PAUSE: Duration = Duration::from_millis(1);

pub(super) async fn start(options: Options, catalog: Arc<Catalog>) -> Result<Consensus, RaftStartError> {
    let threads = options.threads.clone();
    threads.run(start_in_group(options, catalog, Handle::current())).await
}

/// `proposers` is the runtime that proposals come from.
async fn start_in_group(
    options: Options,
    catalog: Arc<Catalog>,
    proposers: Handle,
) -> Result<Consensus, RaftStartError> {
    let failure = FailureReport::new();
    let opened = OpenedStorage::find(&options, failure.clone()).await?;
    let OpenedStorage { raft_id, log, snapshots, restored, bootstrap_votes } = opened;

    tracing::info!(
        target: "agent.server.raft",
        "starting: server={raft_id} last_index={} snapshot_index={}",
        log.cache().last().map_or(0, |last| last.index),
        restored.as_ref().and_then(|(meta, _)| meta.last_log_id).map_or(0, |last| last.index),
    );
    // Elections stay disabled until it is known that no other running server has this Raft id.
    let config = Config { enable_elect: false, ..openraft_config::config(&options) };
    let config = config.validate().map_err(|error| RaftStartError::Stopped(error.to_string()))?;
    let max_silence = openraft_config::max_silence(&config);
    let own_node = RaftNode { node_id: options.node_id, name: options.node_name, address: options.address.to_string() };
    let addresses = ServerLookup::new(raft_id, own_node);
    let access_control = watch::Sender::new(false);
    let machine = StateMachine::new(catalog, snapshots.clone(), restored, access_control.clone());
    let transport = options.transport.clone();
    let pace = log.shared().election_pace.clone();
    let network = RaftNetwork::new(raft_id, transport.clone(), addresses.clone(), pace.clone());
    let raft = Raft::new(raft_id, Arc::new(config), network, log.clone(), machine).await;
    let raft = raft.map_err(|error| RaftStartError::Stopped(error.to_string()))?;
    load_configuration(&raft, &addresses).await?;
    tasks::spawn(supervisor::essential("raft-watch", report_stop(raft.clone(), failure.clone())));
    tasks::spawn(supervisor::essential("raft-configuration", track_configuration(raft.clone(), addresses.clone())));
    tasks::spawn(supervisor::essential("raft-compaction", compaction::run(raft.clone(), log.shared().clone())));
    let (leads_sender, leads) = watch::channel(false);
    tasks::spawn(supervisor::essential("raft-heartbeats", heartbeat_gate::run(raft.clone(), pace, leads_sender)));
    let consensus = Consensus {
        proposals: ProposalQueue::start(raft.clone(), &proposers),
        threads: options.threads,
        raft,
        raft_id,
        transport,
        receiver: SnapshotReceiver::new(snapshots.clone(), addresses.clone()),
        addresses,
        log,
        snapshots,
        failure,
        bootstrap_votes,
        refusal_file: RefusalFile::new(options.directory.as_deref(), raft_id),
        refused_copies: RefusedCopies::default(),
        change_lock: Arc::default(),
        leader_contact: LeaderContact::default(),
        progress: Arc::default(),
        max_silence,
        leads,
        access_control: access_control.subscribe(),
        inbound: inbound::budget(),
    };
    if let Some(refusal) = consensus.refusal_at_start().await.transpose() {
        consensus.shutdown().await;
        return Err(RaftStartError::damaged(&options.directory.unwrap_or_default(), refusal?));
    }
    join_elections(&consensus).await?;
    tasks::spawn(supervisor::essential("raft-claim", claim::run(consensus.clone())));
    Ok(consensus)
}

impl Consensus {
    /// Bootstraps a cluster of this one server, which leads when this returns. Does nothing unless the log is pristine.
    pub fn bootstrap_alone(&self) -> BoxFuture<'_, Result<(), RaftStartError>> {
        let consensus = self.clone();
        Box::pin(self.threads.run(async move {
            if !consensus.is_pristine() {
                return Ok(());
            }
            let members = BTreeMap::from([(consensus.raft_id, consensus.addresses.own().clone())]);
            consensus.raft.initialize(members).await.map_err(|error| RaftStartError::Stopped(error.to_string()))?;
            join_elections(&consensus).await
        }))
    }
}

/// Takes part in elections. A server that is the only voter leads when this returns.
async fn join_elections(consensus: &Consensus) -> Result<(), RaftStartError> {
    let Consensus { raft, raft_id, log, addresses, .. } = consensus;
    if is_only_voter(raft, *raft_id).await? {
        become_leader(raft, log.cache().last()).await?;
        publish_address(raft, *raft_id, addresses.own().clone()).await?;
    } else if let Some(predecessor) = consensus.awaited_predecessor() {
        tracing::warn!(
            target: "agent.server.raft",
            "the data directory comes from {predecessor}, which does not respond: this server votes once the others have \
             accepted it in that one's place"
        );
    }
    raft.runtime_config().elect(true);
    Ok(())
}

/// State on disk (or in memory) that Raft starts from.
struct OpenedStorage {
    raft_id: u64,
    log: LogStore,
    snapshots: SnapshotStore,
    restored: Option<(SnapshotMeta, CatalogState)>,
    bootstrap_votes: BootstrapVotes,
}

impl OpenedStorage {
    /// Opens the stored state, or creates an empty one.
    async fn find(options: &Options, failure: FailureReport) -> Result<Self, RaftStartError> {
        #[cfg(feature = "simulation")]
        if let Some(wal) = super::simulated::disk_of(options.address.ip()) {
            let (raft_id, log) = wal.open(failure, new_raft_id, compaction::MAX_DISK_LOG_BYTES);
            let (snapshots, restored) = wal.snapshots();
            return Ok(Self { raft_id, log, snapshots, restored, bootstrap_votes: wal.bootstrap_votes() });
        }
        let Some(path) = options.directory.clone() else {
            return Ok(Self::in_memory());
        };
        let node_id = options.node_id.clone();
        let opened = usher_platform::blocking::run(move || Self::in_directory(&path, &node_id, failure)).await;
        opened.map_err(|error| RaftStartError::Stopped(error.to_string()))?
    }

    fn in_memory() -> Self {
        Self {
            raft_id: new_raft_id(),
            log: LogStore::in_memory(compaction::MAX_MEMORY_LOG_BYTES),
            snapshots: SnapshotStore::in_memory(),
            restored: None,
            bootstrap_votes: BootstrapVotes::in_memory(),
        }
    }

    fn in_directory(path: &Path, node_id: &str, failure: FailureReport) -> Result<Self, RaftStartError> {
        let (directory, contents) = RaftDirectory::open(path)?;
        let peers_path = directory.peers_file_path();
        let peers_file = quorum_recovery::read_peers_file(&peers_path)?;
        let info_path = directory.peers_info_path();
        let snapshots_path = directory.snapshots_path();
        let bootstrap_votes = BootstrapVotes::open(directory.bootstrap_vote_path())?;
        let log_path = directory.log_path();
        let mut restored = None;
        let (mut wal, mut recovered) = match contents {
            DirectoryContents::Empty => (Wal::create(directory, new_raft_id())?, RecoveredLog::default()),
            DirectoryContents::ExistingLog => Wal::open(directory, |recovered| {
                restored = SnapshotStore::load_newest(&snapshots_path)?;
                check_snapshot_covers(recovered, restored.as_ref().map(|(meta, _)| meta))
                    .map_err(|reason| RaftStartError::damaged(&log_path, reason))
            })?,
        };
        let raft_id = wal.raft_id();
        let snapshots = SnapshotStore::in_directory(snapshots_path)?;
        if let Some(peers_file) = peers_file {
            let context = RecoveryContext { wal: &mut wal, recovered, restored, snapshots: &snapshots };
            (recovered, restored) = quorum_recovery::recover(&peers_path, &peers_file, node_id, context)?;
        }
        quorum_recovery::write_peers_info(&info_path)?;
        let log = LogStore::on_disk(wal, recovered, failure, compaction::MAX_DISK_LOG_BYTES)
            .map_err(|error| RaftStartError::io(&log_path, error))?;
        Ok(Self { raft_id, log, snapshots, restored, bootstrap_votes })
    }
}

/// Checks that the snapshot covers all entries purged from the log.
fn check_snapshot_covers(recovered: &RecoveredLog, snapshot: Option<&SnapshotMeta>) -> Result<(), String> {
    let covered = snapshot.and_then(|meta| meta.last_log_id);
    match recovered.purged {
        Some(purged) if covered < Some(purged) => {
            let newest =
                covered.map_or("there is none".to_owned(), |covered| format!("the newest ends at {}", covered.index));
            Err(format!(
                "begins behind entry {}, so a snapshot of the entries before is needed, but {newest}",
                purged.index
            ))
        }
        _ => Ok(()),
    }
}

/// Draws a random id that is not 0 and fits into a signed 64-bit integer.
fn new_raft_id() -> u64 {
    loop {
        let id = rand::random::<u64>() >> 1;
        if id != 0 {
            return id;
        }
    }
}

/// Gives the lookup the stored configuration, which the metrics may not show yet.
async fn load_configuration(raft: &Raft, addresses: &ServerLookup) -> Result<(), RaftStartError> {
    let addresses = addresses.clone();
    let loaded = raft.with_raft_state(move |state| {
        let stored = &state.membership_state;
        addresses.set_configured(stored.effective().clone(), stored.committed().clone());
    });
    loaded.await.map_err(|fatal| stopped(&fatal))
}

async fn is_only_voter(raft: &Raft, raft_id: u64) -> Result<bool, RaftStartError> {
    let voters = raft.with_raft_state(|state| state.membership_state.effective().voter_ids().collect::<Vec<_>>()).await;
    Ok(voters.map_err(|fatal| stopped(&fatal))? == [raft_id])
}

/// Starts an election that only this server can win, and waits until the whole log is applied.
async fn become_leader(raft: &Raft, last: Option<LogId>) -> Result<(), RaftStartError> {
    raft.trigger().elect(false).await.map_err(|fatal| stopped(&fatal))?;
    let mut metrics = raft.metrics();
    loop {
        let now = latest_metrics(&mut metrics);
        now.running_state.map_err(|fatal| stopped(&fatal))?;
        if now.current_leader == Some(now.id) && now.last_applied >= last {
            return Ok(());
        }
        metrics.changed().await.map_err(|_| RaftStartError::Stopped("it ended while starting".to_owned()))?;
    }
}

/// Updates this server's name and address in the configuration if they have changed since the last start.
async fn publish_address(raft: &Raft, raft_id: u64, own_node: RaftNode) -> Result<(), RaftStartError> {
    let listed = latest_metrics(&mut raft.metrics()).membership_config.membership().get_node(&raft_id).cloned();
    if listed.as_ref() == Some(&own_node) {
        return Ok(());
    }
    loop {
        let change = ChangeMembers::SetNodes(BTreeMap::from([(raft_id, own_node.clone())]));
        match raft.change_membership(change, true).await {
            Ok(_) => break,
            // A new leader rejects changes until it has a lease and has committed the first entry of its term.
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_)),
            )) => {
                tokio::time::sleep(ADDRESS_PAUSE).await;
            }
            Err(error) => return Err(RaftStartError::Stopped(error.to_string())),
        }
    }
    // The metrics show a new configuration slightly after it takes effect.
    let mut metrics = raft.metrics();
    while latest_metrics(&mut metrics).membership_config.membership().get_node(&raft_id) != Some(&own_node) {
        metrics.changed().await.map_err(|_| RaftStartError::Stopped("it ended while starting".to_owned()))?;
    }
    Ok(())
}

/// Reports the reason openraft stopped, unless it was shut down.
async fn report_stop(raft: Raft, failure: FailureReport) {
    match wait_until_stopped(raft).await {
        Err(Fatal::Stopped) => {}
        Err(fatal) => failure.report(&fatal.to_string()),
        Ok(()) => failure.report("it ended unexpectedly"),
    }
}

/// Keeps the lookup in step with the configuration.
async fn track_configuration(raft: Raft, addresses: ServerLookup) {
    let mut servers = raft.server_metrics();
    // The metrics channel closes when Raft is dropped; this clone would keep it open.
    drop(raft);
    loop {
        let metrics = servers.borrow_and_update().clone();
        addresses.set_configured(metrics.membership_config, metrics.committed_membership_config);
        if servers.changed().await.is_err() {
            return;
        }
    }
}

fn stopped(fatal: &Fatal<TypeConfig>) -> RaftStartError {
    RaftStartError::Stopped(fatal.to_string())
}
