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
    sync::Arc,
};

use openraft::{
    EntryPayload, LogState, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use tokio::sync::{mpsc, oneshot};

use super::{
    codec,
    entry_locations::{EntryRecord, WalReader},
    failure::FailureReport,
    log_cache::LogCache,
    shared_log::SharedLog,
    types::{LogEntry, LogId, TypeConfig, Vote},
    wal::{RecoveredLog, Wal},
    wal_writer::{self, WalJob},
    wire,
};

/// The log storage. Clones share it.
#[derive(Clone)]
pub(super) struct LogStore {
    shared: Arc<SharedLog>,
    /// Queue of the writer thread; `None` without a disk.
    jobs: Option<mpsc::Sender<WalJob>>,
    /// Reads entries from disk that are not in memory.
    reader: Option<WalReader>,
}

impl LogStore {
    /// Creates a log in memory.
    pub(super) fn in_memory(size_limit: u64) -> Self {
        let shared = SharedLog::in_memory(RecoveredLog::default(), size_limit);
        Self { shared: Arc::new(shared), jobs: None, reader: None }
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
        Ok(Self { shared, jobs: Some(jobs), reader: Some(reader) })
    }

    /// Creates a log that stays in memory whole, while another writer decides when entries are durable.
    #[cfg(feature = "simulation")]
    pub(super) fn written_by(shared: Arc<SharedLog>, jobs: mpsc::Sender<WalJob>) -> Self {
        Self { shared, jobs: Some(jobs), reader: None }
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
        self.write(|done| WalJob::Vote(record, done)).await?;
        self.cache().lock().vote = Some(*vote);
        Ok(())
    }

    /// Kept in memory and written with the next entries.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.cache().lock().committed = committed;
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
        let (mut records, mut fresh) = (Vec::new(), Vec::new());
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
#[path = "log_store_tests.rs"]
mod tests;
