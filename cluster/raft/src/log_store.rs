//! openraft's log storage: log state and newest entries in memory, the rest on disk.
//!
//! ```text
//!   openraft ──► LogStore ──► LogCache (memory: recent entries, vote, committed)
//!                   │                      ▲ flushed
//!                   └──► writer thread ──► Wal
//! ```
//!
//! An entry is encoded once, when it is appended, and can be read from then on.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use openraft::{
    EntryPayload, LogState, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use super::{
    codec,
    entry_locations::{EntryRecord, WalReader},
    failure::FailureReport,
    log_cache::LogCache,
    shared_log::SharedLog,
    types::{LogEntry, LogId, TypeConfig, Vote, term_of},
    wal::{RecoveredLog, Wal},
    wal_writer::{self, WalJob},
    wire,
};

/// Time without a change after which the committed index is saved by itself.
const COMMITTED_SAVE_DELAY: Duration = Duration::from_millis(50);

/// The log storage. Clones share it.
#[derive(Clone)]
pub(super) struct LogStore {
    shared: Arc<SharedLog>,
    /// Queue of the writer thread; `None` without a disk.
    jobs: Option<mpsc::Sender<WalJob>>,
    /// Reads entries from disk that are not in memory.
    reader: Option<WalReader>,
    /// Whether a task waits to save the committed index.
    is_save_pending: Arc<AtomicBool>,
}

impl LogStore {
    /// Creates a log in memory.
    pub(super) fn in_memory(size_limit: u64) -> Self {
        let shared = SharedLog::in_memory(RecoveredLog::default(), size_limit);
        Self { shared: Arc::new(shared), jobs: None, reader: None, is_save_pending: Arc::default() }
    }

    /// Creates a log on disk, from its recovered state.
    pub(super) fn on_disk(
        wal: Wal,
        recovered: RecoveredLog,
        failure: FailureReport,
        size_limit: u64,
    ) -> io::Result<Self> {
        let shared = Arc::new(SharedLog::on_disk(recovered, wal.space().clone(), size_limit));
        let reader = wal.reader();
        let jobs = wal_writer::start(wal, shared.clone(), failure)?;
        Ok(Self { shared, jobs: Some(jobs), reader: Some(reader), is_save_pending: Arc::default() })
    }

    /// Creates a log that stays in memory whole, while another writer decides when entries are durable.
    #[cfg(feature = "simulation")]
    pub(super) fn written_by(shared: Arc<SharedLog>, jobs: mpsc::Sender<WalJob>) -> Self {
        Self { shared, jobs: Some(jobs), reader: None, is_save_pending: Arc::default() }
    }

    /// The parts that others share, which do not keep the log open.
    pub(super) fn shared(&self) -> &Arc<SharedLog> {
        &self.shared
    }

    /// The log in memory.
    pub(super) fn cache(&self) -> &LogCache {
        &self.shared.cache
    }

    /// Writes all queued jobs and closes the log.
    pub(super) async fn close(&self) -> io::Result<()> {
        self.shared.disk.space.give_up();
        self.write(WalJob::Close).await
    }

    /// Waits until the writer's queue is empty.
    #[cfg(test)]
    pub(super) async fn wait_until_idle(&self) {
        self.write(|done| WalJob::TruncateFrom(u64::MAX, done)).await.unwrap();
        self.write(|done| WalJob::TruncateFrom(u64::MAX, done)).await.unwrap();
    }

    /// Makes all later writes fail.
    #[cfg(test)]
    pub(super) fn break_disk(&self) {
        if let Some(reader) = &self.reader {
            reader.close();
        }
    }

    /// Saves the committed index once it rests. A server that restarts alone applies its log only up to there.
    fn save_committed_soon(&self) {
        let Some(jobs) = &self.jobs else { return };
        let was_pending = self.is_save_pending.swap(true, Ordering::AcqRel);
        if was_pending {
            return;
        }
        let jobs = jobs.downgrade();
        let log = Arc::downgrade(&self.shared);
        let is_pending = self.is_save_pending.clone();
        usher_platform::tasks::spawn(async move {
            let committed = || log.upgrade().and_then(|log| log.cache.committed());
            let mut before = None;
            while std::mem::replace(&mut before, committed()) != before {
                tokio::time::sleep(COMMITTED_SAVE_DELAY).await;
            }
            is_pending.store(false, Ordering::Release);
            // A full queue has commits that save it, and a closed one has had them.
            let _ = jobs.upgrade().map(|jobs| jobs.try_send(WalJob::SaveCommitted));
        });
    }

    /// Queues a job and waits until it is durable.
    async fn write(&self, job: impl FnOnce(oneshot::Sender<io::Result<()>>) -> WalJob) -> io::Result<()> {
        let Some(jobs) = &self.jobs else {
            return Ok(());
        };
        let (done, result) = oneshot::channel();
        jobs.send(job(done)).await.map_err(|_| closed())?;
        result.await.map_err(|_| closed())?
    }

    /// The records in `range`, as far as they exist.
    fn records(&self, range: Range<u64>) -> io::Result<Vec<EntryRecord>> {
        let (older, newer) = self.cache().lock().read(&range);
        let mut records = match (older.is_empty(), &self.reader) {
            (false, Some(reader)) => reader.read(older)?,
            _ => Vec::new(),
        };
        records.extend(newer);
        Ok(records)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    /// Blocks for a read of the page cache if entries are not in memory: at the start, and for a lagging follower.
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<LogEntry>> {
        let range = half_open(&range);
        if let Some(entries) = self.cache().lock().decoded_range(&range) {
            return Ok(entries);
        }
        let records = self.records(range)?;
        let entries = records.into_iter().map(|(index, record)| codec::decode_entry(index, record));
        entries.collect::<Result<Vec<_>, _>>().map_err(io::Error::from)
    }

    /// Returns as many entries as fit into one request.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<LogEntry>> {
        let end = self.cache().lock().end_of_batch(start, end, wire::BATCH_BYTES as u64);
        self.try_get_log_entries(start..end).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.cache().lock().vote)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.cache().lock();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let record = codec::encode_vote(vote)?;
        let began = Instant::now();
        self.write(|done| WalJob::Vote(record, done)).await?;
        self.shared.election_pace.record_vote(vote.leader_id.term, began.elapsed());
        self.cache().lock().vote = Some(*vote);
        Ok(())
    }

    /// Kept in memory and written with the next entries, or soon if none follow.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.cache().lock().committed = committed;
        self.shared.election_pace.record_commit(committed.as_ref().map_or(0, term_of));
        self.save_committed_soon();
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.cache().lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = LogEntry> + Send,
        I::IntoIter: Send,
    {
        let mut records = Vec::new();
        let mut fresh = Vec::new();
        for entry in entries {
            let record = codec::encode_entry(&entry)?;
            let payload = match entry.payload {
                EntryPayload::Normal(proposal) => EntryPayload::Normal(proposal.with_record(record.clone())),
                other => other,
            };
            records.push((entry.log_id.index, record));
            fresh.push(LogEntry { payload, ..entry });
        }
        if let Some(last) = fresh.last().map(|entry| entry.log_id) {
            self.shared.append(last, &records, fresh);
        }
        match &self.jobs {
            Some(jobs) => jobs.send(WalJob::Append(records, callback)).await.map_err(|_| closed()),
            None => {
                callback.io_completed(Ok(()));
                Ok(())
            }
        }
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        self.cache().lock().truncate_from(from, last);
        self.write(|done| WalJob::TruncateFrom(from, done)).await?;
        // A commit of the truncated entries may have completed in between.
        self.cache().lock().lower_durable_end(from);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.cache().lock().purge(upto);
        match &self.jobs {
            Some(jobs) => jobs.send(WalJob::Purge(upto)).await.map_err(|_| closed()),
            None => Ok(()),
        }
    }
}

fn closed() -> io::Error {
    io::Error::other("the log is closed")
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end.max(start)
}

#[cfg(test)]
mod tests {
    //! The log store, compared with a plain map.

    use std::collections::BTreeMap;

    use openraft::{EntryPayload, storage::RaftLogStorageExt};
    use proptest::prelude::*;

    use super::*;
    use crate::{directory::RaftDirectory, log_cache::MAX_CACHED_RECORDS, types::log_id};

    fn blank(term: u64, index: u64) -> LogEntry {
        LogEntry { log_id: log_id(term, index), payload: EntryPayload::Blank }
    }

    #[derive(Clone, Debug)]
    enum Step {
        Append(u64),
        CutBack(u64),
        Purge(u64),
        Flush,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            6 => (1u64..600).prop_map(Step::Append),
            1 => (1u64..40).prop_map(Step::CutBack),
            1 => (1u64..900).prop_map(Step::Purge),
            3 => Just(Step::Flush),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        /// Appends, truncations and purges in any order have the same result as on a plain map, with and without a disk.
        #[test]
        fn the_log_holds_what_a_map_would(steps in proptest::collection::vec(step(), 1..20), on_disk in any::<bool>()) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            runtime.block_on(async {
                let directory = tempfile::tempdir().unwrap();
                let mut store = match on_disk {
                    true => {
                        let wal = Wal::create(RaftDirectory::open(directory.path()).unwrap().0, 1).unwrap();
                        LogStore::on_disk(wal, RecoveredLog::default(), FailureReport::new(), u64::MAX).unwrap()
                    }
                    false => LogStore::in_memory(u64::MAX),
                };
                let mut model = BTreeMap::new();
                let (mut term, mut end) = (1, 0);
                for step in steps {
                    match step {
                        Step::Append(count) => {
                            let entries: Vec<_> = (end..end + count).map(|index| blank(term, index)).collect();
                            model.extend(entries.iter().map(|entry| (entry.log_id.index, entry.clone())));
                            end += count;
                            store.append(entries, IOFlushed::noop()).await.unwrap();
                        }
                        Step::CutBack(count) => {
                            let first = model.keys().next().copied().unwrap_or(end);
                            let from = end.saturating_sub(count).max(first);
                            model.retain(|index, _| *index < from);
                            let last = model.values().next_back().map(|entry| entry.log_id);
                            let last = last.or(store.get_log_state().await.unwrap().last_purged_log_id);
                            end = from;
                            term += 1;
                            store.truncate_after(last).await.unwrap();
                        }
                        Step::Purge(count) => {
                            let Some(first) = model.keys().next().copied() else { continue };
                            let upto = (first + count).min(end - 1);
                            let id = model[&upto].log_id;
                            model.retain(|index, _| *index > upto);
                            store.purge(id).await.unwrap();
                        }
                        Step::Flush => store.blocking_append(Vec::new()).await.unwrap(),
                    }
                    let found = store.try_get_log_entries(..).await.unwrap();
                    assert_eq!(found, model.values().cloned().collect::<Vec<_>>());
                    let (start, stop) = (end / 3, end / 2);
                    let found = store.try_get_log_entries(start..stop).await.unwrap();
                    assert_eq!(found, model.range(start..stop).map(|(_, entry)| entry.clone()).collect::<Vec<_>>());
                    let state = store.get_log_state().await.unwrap();
                    assert_eq!(state.last_log_id.map_or(0, |last| last.index + 1), end);
                }
                store.close().await.unwrap();
                drop(store);
                if on_disk {
                    let (directory, _) = RaftDirectory::open(directory.path()).unwrap();
                    let (wal, recovered) = Wal::open(directory, |_| Ok(())).unwrap();
                    assert_eq!(recovered.last.map_or(0, |last| last.index + 1), end);
                    assert_eq!(recovered.entry_sizes.len(), model.len());
                    wal.close();
                }
            });
        }
    }

    #[tokio::test]
    async fn entries_the_disk_has_are_forgotten_down_to_the_limit() {
        let directory = tempfile::tempdir().unwrap();
        let wal = Wal::create(RaftDirectory::open(directory.path()).unwrap().0, 1).unwrap();
        let mut store = LogStore::on_disk(wal, RecoveredLog::default(), FailureReport::new(), u64::MAX).unwrap();
        let count = 3 * MAX_CACHED_RECORDS as u64;
        store.blocking_append((0..count).map(|index| blank(1, index))).await.unwrap();
        assert_eq!(store.cache().lock().read(&(0..count)).1.len(), MAX_CACHED_RECORDS);
        assert_eq!(store.try_get_log_entries(..).await.unwrap().len() as u64, count);
        store.close().await.unwrap();
    }

    #[tokio::test]
    async fn entries_beyond_the_size_limit_are_found() {
        let mut store = LogStore::in_memory(1000);
        let size = codec::encode_entry(&blank(1, 0)).unwrap().len() as u64;
        store.append((0..100).map(|index| blank(1, index)), IOFlushed::noop()).await.unwrap();
        // The newest entries that fit into half the limit stay.
        assert_eq!(store.shared.excess_index(), Some(99 - 500 / size));
        store.shared.growth.oversized().await;
    }

    /// Vote and last committed entry survive a restart.
    #[tokio::test]
    async fn the_log_is_as_it_was_after_it_was_closed() {
        let directory = tempfile::tempdir().unwrap();
        let wal = Wal::create(RaftDirectory::open(directory.path()).unwrap().0, 42).unwrap();
        let mut store = LogStore::on_disk(wal, RecoveredLog::default(), FailureReport::new(), u64::MAX).unwrap();
        let vote = Vote::new_committed(3, 42);
        store.blocking_append((0..10).map(|index| blank(1, index))).await.unwrap();
        store.save_vote(&vote).await.unwrap();
        store.save_committed(Some(log_id(1, 7))).await.unwrap();
        store.close().await.unwrap();
        assert!(store.blocking_append([blank(1, 10)]).await.is_err(), "a closed log takes nothing");
        drop(store);

        let (directory, _) = RaftDirectory::open(directory.path()).unwrap();
        let (wal, recovered) = Wal::open(directory, |_| Ok(())).unwrap();
        assert_eq!(wal.raft_id(), 42);
        assert_eq!(recovered.vote, Some(vote));
        assert_eq!(recovered.committed, Some(log_id(1, 7)));
        assert_eq!(recovered.last, Some(log_id(1, 9)));
        wal.close();
    }

    /// Each save costs a sync.
    #[tokio::test(start_paused = true)]
    async fn the_committed_index_is_saved_once_it_rests() {
        let (jobs, mut queue) = mpsc::channel(8);
        let mut store = LogStore { jobs: Some(jobs), ..LogStore::in_memory(u64::MAX) };
        for index in 0..5 {
            store.save_committed(Some(log_id(1, index))).await.unwrap();
            tokio::time::sleep(COMMITTED_SAVE_DELAY / 2).await;
            assert!(queue.is_empty());
        }
        let job = tokio::time::timeout(3 * COMMITTED_SAVE_DELAY, queue.recv()).await;
        assert!(matches!(job, Ok(Some(WalJob::SaveCommitted))));
    }

    #[test]
    fn a_log_that_is_dropped_without_closing_saves_the_committed_index() {
        let directory = tempfile::tempdir().unwrap();
        let wal = Wal::create(RaftDirectory::open(directory.path()).unwrap().0, 1).unwrap();
        // The runtime ends before the task that saves the index can run.
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
            let mut store = LogStore::on_disk(wal, RecoveredLog::default(), FailureReport::new(), u64::MAX).unwrap();
            store.blocking_append([blank(1, 0)]).await.unwrap();
            store.save_committed(Some(log_id(1, 0))).await.unwrap();
        });
        let (unlocked, _) = usher_tests::poll::eventually("the writer ends", || RaftDirectory::open(directory.path()));
        assert_eq!(Wal::open(unlocked, |_| Ok(())).unwrap().1.committed, Some(log_id(1, 0)));
    }
}
