//! The newest entries of a log, as far as they are in memory: a run without gaps up to the log's end. Pure.

use std::{collections::VecDeque, ops::Range};

/// The run of entries. It knows their number but not their indexes: methods that need these take the log's `end`, the
/// index after its last entry.
pub(super) struct LogTail<T> {
    entries: VecDeque<T>,
    bytes: usize,
    size_of: fn(&T) -> usize,
}

impl<T> LogTail<T> {
    /// An empty run. `size_of` returns the bytes of an entry.
    pub(super) fn new(size_of: fn(&T) -> usize) -> Self {
        Self { entries: VecDeque::new(), bytes: 0, size_of }
    }

    /// Index of the first entry.
    pub(super) fn start(&self, end: u64) -> u64 {
        end.saturating_sub(self.entries.len() as u64)
    }

    /// The entries of `range`, whose start must not be before [`Self::start`].
    pub(super) fn range(&self, end: u64, range: Range<u64>) -> impl Iterator<Item = &T> {
        let count = |from: u64, to: u64| usize::try_from(to.saturating_sub(from)).unwrap_or(usize::MAX);
        self.entries.iter().skip(count(self.start(end), range.start)).take(count(range.start, range.end))
    }

    /// Whether there are more entries, or more bytes, than that.
    pub(super) fn exceeds(&self, entries: usize, bytes: usize) -> bool {
        self.entries.len() > entries || self.bytes > bytes
    }

    /// Appends the log's new last entry.
    pub(super) fn push(&mut self, entry: T) {
        self.bytes += (self.size_of)(&entry);
        self.entries.push_back(entry);
    }

    /// Removes the oldest entry.
    pub(super) fn remove_oldest(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= (self.size_of)(&entry);
        }
    }

    /// Removes the newest entries, because the log was truncated.
    pub(super) fn remove_newest(&mut self, count: usize) {
        for entry in self.entries.drain(self.entries.len().saturating_sub(count)..) {
            self.bytes -= (self.size_of)(&entry);
        }
    }

    /// Removes all but the newest entries, because the log was purged.
    pub(super) fn keep_newest(&mut self, count: usize) {
        while self.entries.len() > count {
            self.remove_oldest();
        }
    }
}
