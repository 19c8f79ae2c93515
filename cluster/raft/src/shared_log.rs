//! The log as the store, its writer and the rest of Raft share it: its content in memory, its growth, and its disk.

use std::{
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    disk_space::DiskSpace,
    election_pace::ElectionPace,
    entry_locations::EntryRecord,
    log_cache::LogCache,
    types::{LogEntry, LogId},
    wal::RecoveredLog,
};

/// The shared parts of a log.
pub(super) struct SharedLog {
    pub(super) cache: LogCache,
    pub(super) growth: LogGrowth,
    pub(super) disk: LogDisk,
    pub(super) election_pace: ElectionPace,
}

impl SharedLog {
    /// A log on a disk with that space. It is oversized when it grows by more than `size_limit` bytes.
    pub(super) fn on_disk(recovered: RecoveredLog, space: DiskSpace, size_limit: u64) -> Self {
        Self::new(LogCache::new(recovered, true), space, size_limit)
    }

    /// A log that is in memory whole.
    pub(super) fn in_memory(recovered: RecoveredLog, size_limit: u64) -> Self {
        Self::new(LogCache::new(recovered, false), DiskSpace::of(PathBuf::new()), size_limit)
    }

    fn new(cache: LogCache, space: DiskSpace, size_limit: u64) -> Self {
        let growth = LogGrowth::new(size_limit);
        Self { cache, growth, disk: LogDisk::new(space), election_pace: ElectionPace::default() }
    }

    /// Appends records up to `last`. `entries` are the same decoded, or empty.
    pub(super) fn append(&self, last: LogId, records: &[EntryRecord], entries: Vec<LogEntry>) {
        self.cache.lock().append(last, records, entries);
        self.growth.add(records.iter().map(|(_, record)| record.len() as u64).sum());
    }

    /// Last entry to purge so that the ones after it take at most half the size limit; `None` if all do.
    pub(super) fn excess_index(&self) -> Option<u64> {
        self.cache.last_beyond(self.growth.limit / 2)
    }
}

/// Growth of the log, which has to be compacted when it exceeds a limit.
pub(super) struct LogGrowth {
    /// Bytes.
    limit: u64,
    /// Bytes appended since the last notification.
    appended: AtomicU64,
    oversized: Notify,
}

impl LogGrowth {
    fn new(limit: u64) -> Self {
        Self { limit, appended: AtomicU64::new(0), oversized: Notify::new() }
    }

    /// Counts appended bytes.
    fn add(&self, bytes: u64) {
        if self.appended.fetch_add(bytes, Ordering::Relaxed) + bytes > self.limit {
            self.appended.store(0, Ordering::Relaxed);
            self.oversized.notify_one();
        }
    }

    /// Waits until the entries appended since the last notification exceed the limit.
    pub(super) async fn oversized(&self) {
        self.oversized.notified().await;
    }
}

/// State of the log's disk.
pub(super) struct LogDisk {
    pub(super) space: DiskSpace,
    /// When the write began that is in progress.
    writing_since: Mutex<Option<Instant>>,
}

impl LogDisk {
    fn new(space: DiskSpace) -> Self {
        Self { space, writing_since: Mutex::default() }
    }

    /// Marks a write as begun (`true`) or ended.
    pub(super) fn mark_writing(&self, begins: bool) {
        *self.writing_since.lock() = begins.then(Instant::now);
    }

    /// Time for which the write in progress has lasted; zero without one.
    pub(super) fn write_time(&self) -> Duration {
        self.writing_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }
}
