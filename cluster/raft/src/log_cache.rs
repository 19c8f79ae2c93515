//! The log in memory: which entries it has, its vote, and its newest entries.
//!
//! Entries that are on disk stay in memory up to a limit, because they are about to be applied and sent: the newest ones
//! decoded, some more as records. Without a disk (`-dev`) this is the log, and keeps everything until it is purged.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use openraft::EntryPayload;
use parking_lot::Mutex;
use usher_invariant::DebugUnwrap as _;

use super::{
    entry_locations::EntryRecord,
    types::{LogEntry, LogId, Vote},
    wal::RecoveredLog,
};

/// Maximum number of records cached although they are on disk.
pub(super) const MAX_CACHED_RECORDS: usize = 1024;
/// Maximum bytes of these records.
const MAX_CACHED_RECORD_BYTES: usize = 1024 * 1024;

/// Maximum number of decoded entries cached.
const MAX_DECODED_ENTRIES: usize = 256;
/// Maximum bytes of the records of these entries.
const MAX_DECODED_BYTES: usize = 512 * 1024;

/// The log in memory.
pub(super) struct LogCache(Mutex<LogCacheState>);

impl LogCache {
    /// The state of a log as it was recovered. Without a disk nothing is evicted.
    pub(super) fn new(recovered: RecoveredLog, has_disk: bool) -> Self {
        let RecoveredLog { vote, committed, purged, last, entry_sizes: sizes } = recovered;
        Self(Mutex::new(LogCacheState {
            purged,
            last,
            vote,
            committed,
            sizes,
            records: LogTail::new(|record| record.len()),
            decoded: LogTail::new(record_size),
            durable_end: last.map_or(0, |last| last.index + 1),
            has_disk,
        }))
    }

    /// Locks the state.
    pub(super) fn lock(&self) -> parking_lot::MutexGuard<'_, LogCacheState> {
        self.0.lock()
    }

    /// The last entry known to be committed.
    pub(super) fn committed(&self) -> Option<LogId> {
        self.lock().committed
    }

    /// Last entry of the log.
    pub(super) fn last(&self) -> Option<LogId> {
        self.lock().last
    }

    /// Whether there never was an entry or a vote.
    pub(super) fn is_pristine(&self) -> bool {
        let state = self.lock();
        state.last.is_none() && state.vote.is_none()
    }

    /// Marks the entries up to this index as durable.
    pub(super) fn mark_flushed(&self, index: u64) {
        let mut state = self.lock();
        state.durable_end = index.saturating_add(1);
        state.evict_durable();
    }

    /// Bytes of all entries.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> u64 {
        self.lock().sizes.iter().map(|size| u64::from(*size)).sum()
    }

    /// Number of entries.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.lock().sizes.len()
    }

    /// Last entry to purge so that the ones after it have at most `limit` bytes; `None` if all do.
    pub(super) fn last_beyond(&self, limit: u64) -> Option<u64> {
        let state = self.lock();
        let mut bytes = 0;
        let end = state.end();
        for (back, size) in state.sizes.iter().rev().enumerate() {
            bytes += u64::from(*size);
            if bytes > limit {
                return end.checked_sub(1 + back as u64);
            }
        }
        None
    }
}

/// Bytes of the record attached to an entry.
fn record_size(entry: &LogEntry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.record().map_or(0, |record| record.len()),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// State of the log, and its cached entries.
pub(super) struct LogCacheState {
    /// Last purged entry; the log begins after it.
    pub(super) purged: Option<LogId>,
    /// Last entry, or `purged` if the log is empty.
    pub(super) last: Option<LogId>,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// Bytes of every entry in the log.
    sizes: VecDeque<u32>,
    records: LogTail<Arc<[u8]>>,
    decoded: LogTail<LogEntry>,
    /// First index that is not on disk.
    durable_end: u64,
    has_disk: bool,
}

impl LogCacheState {
    /// Index after the last entry.
    fn end(&self) -> u64 {
        self.last.map_or(0, |last| last.index + 1)
    }

    /// Index of the first entry.
    fn start(&self) -> u64 {
        self.end().saturating_sub(self.sizes.len() as u64)
    }

    /// The part of a range that the log has.
    fn clamp(&self, range: &Range<u64>) -> Range<u64> {
        range.start.max(self.start())..range.end.min(self.end())
    }

    /// Appends records up to `last`. `entries` are the same decoded; without them the cache of decoded entries has a gap
    /// and is emptied.
    pub(super) fn append(&mut self, last: LogId, records: &[EntryRecord], entries: Vec<LogEntry>) {
        for (_, record) in records {
            self.sizes.push_back(u32::try_from(record.len()).debug_unwrap_or(u32::MAX));
            self.records.push(record.clone());
        }
        self.last = Some(last);
        if entries.is_empty() {
            self.decoded.keep_newest(0);
        }
        entries.into_iter().for_each(|entry| self.decoded.push(entry));
        while self.decoded.exceeds(MAX_DECODED_ENTRIES, MAX_DECODED_BYTES) {
            self.decoded.remove_oldest();
        }
    }

    /// The entries of a range, if all of them are cached decoded.
    pub(super) fn decoded_range(&self, range: &Range<u64>) -> Option<Vec<LogEntry>> {
        let range = self.clamp(range);
        let end = self.end();
        (range.start >= self.decoded.start(end)).then(|| self.decoded.range(end, range).cloned().collect())
    }

    /// End of a batch that begins at `start` and has at most `limit` bytes, but at least one entry.
    pub(super) fn end_of_batch(&self, start: u64, end: u64, limit: u64) -> u64 {
        let skip = start.saturating_sub(self.start()) as usize;
        let mut bytes = 0;
        let mut stop = start;
        for size in self.sizes.iter().skip(skip) {
            bytes += u64::from(*size);
            if stop >= end || (stop > start && bytes > limit) {
                break;
            }
            stop += 1;
        }
        stop.max(start.saturating_add(1)).min(end)
    }

    /// Splits a range into indexes that are only on disk and the records in memory.
    pub(super) fn read(&self, range: &Range<u64>) -> (Range<u64>, Vec<EntryRecord>) {
        let (Range { start, end }, log_end) = (self.clamp(range), self.end());
        if start >= end {
            return (0..0, Vec::new());
        }
        let in_memory = self.records.start(log_end).max(start);
        let newer = (in_memory..end).zip(self.records.range(log_end, in_memory..end).cloned()).collect();
        (start..in_memory.min(end), newer)
    }

    /// Removes the entries from index `from` on; `last` is the one before it.
    pub(super) fn truncate_from(&mut self, from: u64, last: Option<LogId>) {
        if from >= self.end() {
            return;
        }
        let count = (self.end() - from).min(self.sizes.len() as u64) as usize;
        self.sizes.truncate(self.sizes.len() - count);
        self.records.remove_newest(count);
        self.decoded.remove_newest(count);
        self.last = last.max(self.purged);
        self.lower_durable_end(from);
    }

    /// Marks the entries from index `from` on as not durable.
    pub(super) fn lower_durable_end(&mut self, from: u64) {
        self.durable_end = self.durable_end.min(from);
    }

    /// Removes the entries up to `upto`.
    pub(super) fn purge(&mut self, upto: LogId) {
        if self.purged.is_some_and(|purged| purged >= upto) {
            return;
        }
        let count = (upto.index + 1).saturating_sub(self.start()).min(self.sizes.len() as u64) as usize;
        self.sizes.drain(..count);
        self.records.keep_newest(self.sizes.len());
        self.decoded.keep_newest(self.sizes.len());
        self.purged = Some(upto);
        self.last = self.last.max(self.purged);
        self.durable_end = self.durable_end.max(upto.index + 1);
    }

    /// Evicts durable records down to the limits.
    fn evict_durable(&mut self) {
        while self.has_disk
            && self.records.exceeds(MAX_CACHED_RECORDS, MAX_CACHED_RECORD_BYTES)
            && self.records.start(self.end()) < self.durable_end
        {
            self.records.remove_oldest();
        }
    }
}

/// The run of entries. It knows their number but not their indexes: methods that need these take the log's `end`, the
/// index after its last entry.
struct LogTail<T> {
    entries: VecDeque<T>,
    bytes: usize,
    size_of: fn(&T) -> usize,
}

impl<T> LogTail<T> {
    /// An empty run. `size_of` returns the bytes of an entry.
    fn new(size_of: fn(&T) -> usize) -> Self {
        Self { entries: VecDeque::new(), bytes: 0, size_of }
    }

    /// Index of the first entry.
    fn start(&self, end: u64) -> u64 {
        end.saturating_sub(self.entries.len() as u64)
    }

    /// The entries of `range`, whose start must not be before [`Self::start`].
    fn range(&self, end: u64, range: Range<u64>) -> impl Iterator<Item = &T> {
        let count = |from: u64, to: u64| usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX);
        self.entries.iter().skip(count(self.start(end), range.start)).take(count(range.start, range.end))
    }

    /// Whether there are more entries, or more bytes, than that.
    fn exceeds(&self, entries: usize, bytes: usize) -> bool {
        self.entries.len() > entries || self.bytes > bytes
    }

    /// Appends the log's new last entry.
    fn push(&mut self, entry: T) {
        self.bytes += (self.size_of)(&entry);
        self.entries.push_back(entry);
    }

    /// Removes the oldest entry.
    fn remove_oldest(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= (self.size_of)(&entry);
        }
    }

    /// Removes the newest entries, because the log was truncated.
    fn remove_newest(&mut self, count: usize) {
        for entry in self.entries.drain(self.entries.len().saturating_sub(count)..) {
            self.bytes -= (self.size_of)(&entry);
        }
    }

    /// Removes all but the newest entries, because the log was purged.
    fn keep_newest(&mut self, count: usize) {
        while self.entries.len() > count {
            self.remove_oldest();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::log_id;

    fn cache(records: Range<u64>) -> LogCache {
        let cache = LogCache::new(RecoveredLog::default(), true);
        append(&cache, records);
        cache
    }

    fn append(cache: &LogCache, indexes: Range<u64>) {
        let last = log_id(1, indexes.end - 1);
        let records: Vec<EntryRecord> = indexes.map(|index| (index, Arc::from([0].as_slice()))).collect();
        cache.lock().append(last, &records, Vec::new());
    }

    fn records_start(cache: &LogCache) -> u64 {
        let state = cache.lock();
        state.records.start(state.end())
    }

    #[test]
    fn entries_the_disk_does_not_have_are_kept_whatever_the_limit() {
        let limit = MAX_CACHED_RECORDS as u64;
        let cache = cache(0..3 * limit);
        cache.mark_flushed(9);
        assert_eq!(records_start(&cache), 10);
        cache.mark_flushed(3 * limit - 1);
        assert_eq!(records_start(&cache), 2 * limit);
    }

    /// New entries at truncated indexes are not durable because the old ones were.
    #[test]
    fn entries_in_the_place_of_ones_cut_off_are_not_taken_for_durable() {
        let limit = MAX_CACHED_RECORDS as u64;
        let cache = cache(0..100);
        cache.mark_flushed(99);
        cache.lock().truncate_from(50, Some(log_id(1, 49)));
        // The commit of the truncated entries completes after the truncation.
        cache.mark_flushed(99);
        cache.lock().lower_durable_end(50);
        append(&cache, 50..50 + 2 * limit);
        cache.lock().evict_durable();
        assert_eq!(records_start(&cache), 50);
    }

    /// Each entry has one byte.
    #[test]
    fn a_batch_ends_at_its_limit_but_has_an_entry() {
        let cache = cache(0..20);
        cache.lock().purge(log_id(1, 4));
        for (start, end, limit, expected) in [(5, 20, 3, 8), (10, 12, 3, 12), (10, 20, 0, 11), (18, 30, 9, 20)] {
            assert_eq!(cache.lock().end_of_batch(start, end, limit), expected, "{start}..{end}, {limit} bytes");
        }
        assert_eq!([0, 3, 14, 15].map(|limit| cache.last_beyond(limit)), [Some(19), Some(16), Some(5), None]);
    }

    #[test]
    fn durable_records_are_evicted_by_their_bytes_unless_there_is_no_disk() {
        let record: Arc<[u8]> = vec![0; MAX_CACHED_RECORD_BYTES / 2].into();
        for (has_disk, expected) in [(true, 2), (false, 0)] {
            let cache = LogCache::new(RecoveredLog::default(), has_disk);
            cache.lock().append(log_id(1, 5), &Vec::from_iter((0..6).map(|index| (index, record.clone()))), Vec::new());
            cache.lock().truncate_from(4, Some(log_id(1, 3)));
            cache.mark_flushed(3);
            assert_eq!(records_start(&cache), expected);
        }
    }

    #[test]
    fn the_first_entry_can_be_purged() {
        let cache = cache(0..2);
        cache.lock().purge(log_id(1, 0));
        assert_eq!((cache.len(), records_start(&cache)), (1, 1));
    }
}
