//! Locations of the entries in the log's segments, and a reader that works while entries are written.

use std::{collections::VecDeque, fs::File, io, ops::Range, path::PathBuf, sync::Arc};

use parking_lot::RwLock;
use usher_platform::fs::FileExt as _;

/// Index and encoded record of an entry.
pub(super) type EntryRecord = (u64, Arc<[u8]>);

/// Location of a record in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EntryLocation {
    /// Number of the segment.
    pub(super) file: u64,
    pub(super) start: u32,
    pub(super) length: u32,
}

/// The open segments, and the locations of their entries, whose indexes have no gap.
#[derive(Debug, Default)]
pub(super) struct EntryLocations {
    files: VecDeque<OpenSegment>,
    /// Index of the first entry, or of the next one if there is none.
    first: u64,
    entries: VecDeque<EntryLocation>,
}

#[derive(Debug)]
struct OpenSegment {
    number: u64,
    file: Arc<File>,
    /// Index after the highest one ever written to it.
    end: u64,
}

impl EntryLocations {
    /// Adds a segment. The entries pushed next are in it.
    pub(super) fn add_file(&mut self, number: u64, file: File) {
        self.files.push_back(OpenSegment { number, file: Arc::new(file), end: 0 });
    }

    /// Index of the first entry, or of the next one if there is none.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// Index after the last entry.
    pub(super) fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// Adds the entry with this index. Purged entries are skipped; the first entry may have any index.
    pub(super) fn push(&mut self, index: u64, location: EntryLocation) -> Result<(), String> {
        if index < self.first {
            return Ok(());
        }
        if self.entries.is_empty() {
            self.first = index;
        }
        if index != self.end() {
            return Err(format!("entry {} is missing: the next one is {index}", self.end()));
        }
        self.entries.push_back(location);
        if let Some(file) = self.files.back_mut() {
            file.end = file.end.max(index + 1);
        }
        Ok(())
    }

    /// Removes the entries from this index on.
    pub(super) fn truncate_from(&mut self, index: u64) {
        self.entries.truncate(index.saturating_sub(self.first) as usize);
    }

    /// Removes the entries before this index. The next entry may come later: a snapshot covers the gap.
    pub(super) fn purge_before(&mut self, index: u64) {
        if index <= self.first {
            return;
        }
        let count = (index - self.first).min(self.entries.len() as u64) as usize;
        self.entries.drain(..count);
        self.first = index;
    }

    /// Closes segments at the front whose entries are all gone, but never the newest. Returns their numbers.
    pub(super) fn close_unused(&mut self) -> Vec<u64> {
        let mut unused = Vec::new();
        while self.files.len() > 1 && self.files.front().is_some_and(|file| file.end <= self.first) {
            unused.extend(self.files.pop_front().map(|file| file.number));
        }
        unused
    }

    /// Length of each record.
    pub(super) fn lengths(&self) -> impl Iterator<Item = u32> {
        self.entries.iter().map(|location| location.length)
    }

    /// The existing entries in `range`, with their files.
    fn find(&self, range: Range<u64>) -> Vec<(u64, Arc<File>, EntryLocation)> {
        let (start, end) = (range.start.max(self.first), range.end.min(self.end()));
        let skip = start.saturating_sub(self.first) as usize;
        let locations = (start..end).zip(self.entries.iter().skip(skip));
        let found = locations.filter_map(|(index, location)| {
            let at = self.files.binary_search_by_key(&location.file, |file| file.number).ok()?;
            Some((index, self.files.get(at)?.file.clone(), *location))
        });
        found.collect()
    }
}

/// Reads entries while others are written. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct WalReader {
    pub(super) directory: PathBuf,
    /// `None` once the log is closed.
    pub(super) locations: Arc<RwLock<Option<EntryLocations>>>,
}

impl WalReader {
    /// Makes all later reads and writes fail.
    pub(super) fn close(&self) {
        drop(self.locations.write().take());
    }

    /// The records of the existing entries in `range`, in order.
    pub(super) fn read(&self, range: Range<u64>) -> io::Result<Vec<EntryRecord>> {
        self.read_inner(range)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.directory.display())))
    }

    fn read_inner(&self, range: Range<u64>) -> io::Result<Vec<EntryRecord>> {
        // A segment removed in the meantime can still be read, since it is open.
        let found = self.locations.read().as_ref().ok_or_else(closed)?.find(range);
        let mut records = Vec::with_capacity(found.len());
        for (index, file, location) in found {
            let mut record = vec![0; location.length as usize];
            file.read_exact_at(&mut record, location.start.into())?;
            records.push((index, Arc::from(record)));
        }
        Ok(records)
    }
}

pub(super) fn closed() -> io::Error {
    io::Error::other("the log is closed")
}
