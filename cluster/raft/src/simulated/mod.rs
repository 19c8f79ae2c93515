//! Simulated disk of a server: keeps exactly the synced data through any number of crashes.
//!
//! ```text
//!   log_store ──► writer's queue ──► begin ──(simulated time passes)──► finish ──► waiting callers are notified
//!                                      └─ a crash here loses the batch, or its acknowledgement
//! ```
//!
//! The writer is a task of the simulated host instead of a thread, so that the seed alone decides the order; the queue
//! is the real writer's. The whole log stays in memory. Disks belong to addresses and outlive the agents there. The
//! invariants check the data on these disks, and [`real_log`] that the real log keeps the same through each crash.

#![allow(clippy::unwrap_used, reason = "for tests only, which a panic fails")]

mod real_log;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    io,
    net::IpAddr,
    path::Path,
    sync::Arc,
    time::Duration,
};

use openraft::EntryPayload;
use parking_lot::Mutex;
use usher_catalog::CatalogState;
use usher_platform::simulation;

use self::real_log::{LogContent, RealLog};
use super::{
    bootstrap::BootstrapVotes,
    codec,
    failure::FailureReport,
    log_store::LogStore,
    quorum_recovery::{self, RecoveryInput, RecoveryPlan},
    shared_log::SharedLog,
    snapshot::SnapshotStore,
    types::{LogEntry, LogId, SnapshotMeta, term_of},
    wal::{LogChange, RecoveredLog, WalBatch},
    wal_writer::{self, WalJobQueue},
};

thread_local! {
    static DISKS: RefCell<BTreeMap<IpAddr, SimulatedDisk>> = const { RefCell::new(BTreeMap::new()) };
    static OBSERVER: Cell<fn(RaftEvent)> = const { Cell::new(drop) };
}

/// An event at a server, which the invariants of a simulation check.
#[derive(Clone, Copy, Debug)]
pub enum RaftEvent {
    /// The server follows a leader, or is the leader.
    Leader { term: u64, id: u64 },
    Applied {
        index: u64,
        /// Checksum of its command; 0 for other entries.
        checksum: u32,
    },
}

/// Reports the events of the servers on this thread to `observer`.
pub fn set_observer(observer: fn(RaftEvent)) {
    OBSERVER.set(observer);
}

/// The disk of one host. Clones share it.
#[derive(Clone)]
pub struct SimulatedDisk(Arc<Mutex<DiskImage>>);

struct DiskImage {
    /// Durable at once.
    bootstrap_votes: BootstrapVotes,
    raft_id: Option<u64>,
    vote: Option<Vec<u8>>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    entries: BTreeMap<u64, (Arc<[u8]>, EntryFingerprint)>,
    in_flight: Option<WalBatch>,
    real_log: RealLog,
    snapshot: Arc<Mutex<Option<(SnapshotMeta, CatalogState)>>>,
    /// Shortest and longest time of a sync.
    sync: (Duration, Duration),
    health: DiskHealth,
    /// Whether it belongs to another cluster, which is not observed.
    is_apart: bool,
}

/// Whether a disk accepts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskHealth {
    Good,
    /// The disk is full: writers wait.
    Full,
    /// Syncs fail, and may or may not have written data.
    Failing,
    /// Writes do not return, as on a network disk that has lost its server.
    Hanging,
}

/// Index, term and checksum of an entry on a disk.
pub type EntryFingerprint = (u64, u64, u32);

impl SimulatedDisk {
    /// Installs an empty disk in the host with that address.
    pub fn install(address: IpAddr) -> Self {
        let disk = Self(Arc::new(Mutex::new(DiskImage::nothing())));
        disk.set_usual_sync_time();
        DISKS.with_borrow_mut(|disks| disks.insert(address, disk.clone()));
        disk
    }

    /// Makes this disk also that of the host with that address.
    pub fn install_at(&self, address: IpAddr) {
        DISKS.with_borrow_mut(|disks| disks.insert(address, self.clone()));
    }

    /// Marks it as a disk of another cluster.
    pub fn set_apart(&self) {
        self.0.lock().is_apart = true;
    }

    /// Erases everything on it.
    pub fn wipe(&self) {
        *self.0.lock() = DiskImage::nothing();
        self.set_usual_sync_time();
    }

    /// Replaces everything on this disk by a copy of another one.
    pub fn copy(&self, original: &Self) {
        let copy = original.0.lock().copy();
        *self.0.lock() = copy;
        self.set_usual_sync_time();
    }

    /// A copy of its current content, in no host.
    pub fn duplicate(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().copy())))
    }

    /// Runs the recovery of a start that finds this `peers.json`.
    pub fn recover(&self, peers: &Path, node_id: &str) {
        let peers_file = quorum_recovery::read_peers_file(peers).unwrap().unwrap();
        let mut image = self.0.lock();
        let mut recovered = image.recovered();
        let last = image.entries.iter().next_back();
        recovered.last = last.map(|(index, (record, _))| codec::decode_entry(*index, record.clone()).unwrap().log_id);
        recovered.last = recovered.last.or(image.purged);
        let restored = image.snapshot.lock().clone();
        let input = RecoveryInput { raft_id: image.raft_id.unwrap(), node_id, recovered, restored };
        let read =
            |range| Ok(image.entries.range(range).map(|(index, (record, _))| (*index, record.clone())).collect());
        let RecoveryPlan { meta, state, batch, .. } =
            quorum_recovery::plan_recovery(peers, &peers_file, input, read).unwrap();
        *image.snapshot.lock() = Some((meta, state));
        image.write(batch);
    }

    /// Sets whether the disk accepts writes.
    pub fn set_health(&self, health: DiskHealth) {
        self.0.lock().health = health;
    }

    /// Raft id of the log on it, if there is one.
    pub fn raft_id(&self) -> Option<u64> {
        self.0.lock().raft_id
    }

    /// Sets the time of later syncs.
    pub fn set_sync_time(&self, shortest: Duration, longest: Duration) {
        self.0.lock().sync = (shortest, longest);
    }

    /// Sets the sync time of a good disk.
    pub fn set_usual_sync_time(&self) {
        self.set_sync_time(Duration::from_micros(500), Duration::from_millis(3));
    }

    /// Crashes the host. A write in flight is on the disk afterwards only if `in_flight_is_kept`.
    pub fn crash(&self, in_flight_is_kept: bool) {
        let mut image = self.0.lock();
        let (in_flight, before) = (image.in_flight.take(), image.content());
        let mut completed = DiskImage { is_apart: true, ..image.copy() };
        in_flight.iter().for_each(|batch| completed.apply(batch.clone()));
        let after = completed.content();
        if cfg!(target_os = "linux") {
            let (chosen, other) = if in_flight_is_kept { (&after, &before) } else { (&before, &after) };
            image.real_log.lose_power(in_flight.clone(), chosen, other);
        }
        if let Some(batch) = in_flight
            && in_flight_is_kept
        {
            image.apply(batch);
        }
    }

    /// Ends the write in flight, which has reached the disk if it `is_kept`.
    fn end_write(&self, is_kept: bool) {
        let mut image = self.0.lock();
        if let Some(batch) = image.in_flight.take()
            && is_kept
        {
            image.write(batch);
        }
    }

    /// Index of the last entry on it, purged ones included.
    pub fn last(&self) -> Option<u64> {
        let image = self.0.lock();
        image.entries.keys().next_back().copied().max(image.purged.map(|it| it.index))
    }

    /// Every entry on the disk, in order.
    pub fn entries(&self) -> Vec<EntryFingerprint> {
        self.0.lock().entries.values().map(|(_, fingerprint)| *fingerprint).collect()
    }

    /// Opens the log: returns the Raft id and the log store.
    pub(super) fn open(
        &self,
        failure: FailureReport,
        new_id: impl FnOnce() -> u64,
        size_limit: u64,
    ) -> (u64, LogStore) {
        let mut image = self.0.lock();
        let raft_id = *image.raft_id.get_or_insert_with(new_id);
        let log = Arc::new(SharedLog::in_memory(image.recovered(), size_limit));
        let records: Vec<_> = image.entries.iter().map(|(index, (record, _))| (*index, record.clone())).collect();
        if let Some((index, record)) = records.last() {
            let last = codec::decode_entry(*index, record.clone()).unwrap().log_id;
            log.append(last, &records, Vec::new());
            log.cache.mark_flushed(last.index);
        }
        let (jobs, queue) = wal_writer::queue(log.clone(), failure);
        tokio::spawn(write(self.clone(), queue));
        (raft_id, LogStore::written_by(log, jobs))
    }

    /// The bootstrap vote on it.
    pub(super) fn bootstrap_votes(&self) -> BootstrapVotes {
        self.0.lock().bootstrap_votes.clone()
    }

    /// The snapshots on it, and the newest of them.
    pub(super) fn snapshots(&self) -> (SnapshotStore, Option<(SnapshotMeta, CatalogState)>) {
        let newest = self.0.lock().snapshot.clone();
        let restored = newest.lock().clone();
        (SnapshotStore::Memory(newest), restored)
    }

    fn health(&self) -> DiskHealth {
        self.0.lock().health
    }

    fn sync_time(&self) -> Duration {
        let (shortest, longest) = self.0.lock().sync;
        rand::random_range(shortest..=longest)
    }
}

impl DiskImage {
    fn nothing() -> Self {
        Self {
            bootstrap_votes: BootstrapVotes::in_memory(),
            raft_id: None,
            vote: None,
            committed: None,
            purged: None,
            entries: BTreeMap::new(),
            in_flight: None,
            real_log: RealLog::default(),
            snapshot: Arc::default(),
            sync: (Duration::ZERO, Duration::ZERO),
            health: DiskHealth::Good,
            is_apart: false,
        }
    }

    fn copy(&self) -> Self {
        let changes =
            self.entries.iter().map(|(index, (record, _))| LogChange::Append(*index, record.clone())).collect();
        let mut real_log = RealLog::default();
        real_log.pending.push(WalBatch {
            changes,
            vote: self.vote.clone(),
            committed: self.committed,
            purge: self.purged,
        });
        Self {
            real_log,
            raft_id: self.raft_id,
            vote: self.vote.clone(),
            committed: self.committed,
            purged: self.purged,
            entries: self.entries.clone(),
            snapshot: Arc::new(Mutex::new(self.snapshot.lock().clone())),
            ..Self::nothing()
        }
    }

    /// Recovered state of the log, without its entries.
    fn recovered(&self) -> RecoveredLog {
        RecoveredLog {
            vote: self.vote.as_deref().map(|vote| codec::decode_vote(vote).unwrap()),
            committed: self.committed,
            purged: self.purged,
            last: self.purged,
            ..RecoveredLog::default()
        }
    }

    fn content(&self) -> LogContent {
        LogContent::new(&self.recovered(), self.entries.values().map(|&(_, (index, _, checksum))| (index, checksum)))
    }

    fn write(&mut self, batch: WalBatch) {
        self.real_log.pending.push(batch.clone());
        self.apply(batch);
    }

    fn apply(&mut self, batch: WalBatch) {
        for change in batch.changes {
            match change {
                LogChange::Append(index, record) => {
                    let term = term_of(&codec::decode_entry(index, record.clone()).unwrap().log_id);
                    let fingerprint = (index, term, crc32fast::hash(&record));
                    self.entries.insert(index, (record, fingerprint));
                }
                LogChange::TruncateFrom(index) => drop(self.entries.split_off(&index)),
            }
        }
        self.purged = self.purged.max(batch.purge);
        if let Some(purged) = self.purged {
            self.entries = self.entries.split_off(&(purged.index + 1));
        }
        let last = self.entries.last_key_value().map(|(index, _)| *index).max(self.purged.map(|it| it.index));
        self.committed = batch.committed.filter(|it| Some(it.index) <= last).max(self.committed);
        if let Some(vote) = batch.vote {
            let decoded = codec::decode_vote(&vote).unwrap();
            if decoded.committed && !self.is_apart {
                OBSERVER.get()(RaftEvent::Leader { term: decoded.leader_id.term, id: decoded.leader_id.voted_for });
            }
            self.vote = Some(vote);
        }
    }
}

/// Interval at which a writer checks whether a disk that is full or hangs accepts data again.
const RETRY: Duration = Duration::from_millis(100);

/// Writer task of a simulated host.
async fn write(disk: SimulatedDisk, mut queue: WalJobQueue) {
    while let Some(job) = queue.receiver.recv().await {
        let (mut batch, waiting, end) = queue.next_batch(job);
        batch.committed = queue.log.cache.committed();
        let time = disk.sync_time();
        while disk.health() == DiskHealth::Full {
            tokio::time::sleep(RETRY).await;
        }
        queue.log.disk.mark_writing(true);
        while disk.health() == DiskHealth::Hanging {
            tokio::time::sleep(RETRY).await;
        }
        queue.log.disk.mark_writing(false);
        disk.0.lock().in_flight = Some(batch);
        if disk.health() == DiskHealth::Failing {
            tokio::time::sleep(time).await;
            disk.end_write(rand::random());
            queue.finish(waiting, &Err(io::Error::other("the sync failed")));
            return;
        } else {
            tokio::time::sleep(time).await;
            disk.end_write(true);
            queue.finish(waiting, &Ok(()));
        }
        if let Some(end) = end {
            let _ = end.send(Ok(()));
            return;
        }
    }
}

/// The simulated disk of the host with that address.
pub(super) fn disk_of(address: IpAddr) -> Option<SimulatedDisk> {
    DISKS.with_borrow(|disks| disks.get(&address).cloned())
}

fn is_apart(snapshots: &SnapshotStore) -> bool {
    let SnapshotStore::Memory(snapshot) = snapshots else { return false };
    DISKS.with_borrow(|disks| {
        disks.values().any(|disk| {
            let image = disk.0.lock();
            image.is_apart && Arc::ptr_eq(&image.snapshot, snapshot)
        })
    })
}

/// Reports to the observer that the server with these snapshots applied an entry.
pub(super) fn applied(snapshots: &SnapshotStore, entry: &LogEntry) {
    if simulation::is_running() && !is_apart(snapshots) {
        // A recovery keeps the index of a membership entry, but not its content.
        let checksum = match entry.payload {
            EntryPayload::Membership(_) | EntryPayload::Blank => 0,
            EntryPayload::Normal(_) => crc32fast::hash(&codec::encode_entry(entry).unwrap()),
        };
        OBSERVER.get()(RaftEvent::Applied { index: entry.log_id.index, checksum });
    }
}
