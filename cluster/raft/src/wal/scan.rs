//! Reads and checks all segments of the log when it is opened.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use super::entry_location;
use crate::{
    RaftStartError,
    codec::{self, CodecError, LogIdentity, LogPosition, LogTruncation, RecordKind},
    entry_locations::{EntryLocation, EntryLocations},
    segment::{self, Segment, UnsyncedBatches},
    types::LogId,
};

/// State collected while the segments are read in order.
#[derive(Default)]
pub(super) struct WalScan {
    pub(super) raft_id: Option<u64>,
    /// Sequence of the last commit.
    pub(super) sequence: Option<u64>,
    pub(super) vote: Option<Vec<u8>>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    /// Every entry not truncated, purged ones included.
    pub(super) entries: Vec<LogId>,
    pub(super) locations: EntryLocations,
    pub(super) newest: Option<Segment>,
    /// Commits of the newest segment that may not be synced.
    pub(super) unsynced: UnsyncedBatches,
    /// Purged segments whose removal did not reach the disk, although that of a later one did.
    pub(super) leftovers: Vec<PathBuf>,
}

impl WalScan {
    /// Reads all segments. Commits up to `synced` are known to be on disk.
    pub(super) fn scan(directory: &Path, synced: u64) -> Result<Self, RaftStartError> {
        let mut found = Self::default();
        let files = files(directory)?;
        let consecutive = files.chunk_by(|(before, _), (number, _)| before + 1 == *number).next_back().unwrap_or(&[]);
        let (before_gap, _) = files.split_at(files.len() - consecutive.len());
        for (number, path) in consecutive {
            let bytes = fs::read(path).map_err(|error| RaftStartError::io(path, error))?;
            let file = File::options().read(true).write(true).open(path);
            let file = file.map_err(|error| RaftStartError::io(path, error))?;
            found.add(*number, file, &bytes, synced).map_err(|error| match error {
                SegmentError::Io(error) => RaftStartError::io(path, error),
                SegmentError::Damaged(reason) => RaftStartError::damaged(path, reason),
            })?;
        }
        let first = found.purged.map_or(0, |purged| purged.index.saturating_add(1));
        let start = found.locations.first();
        if let (Some((before, _)), Some((_, path))) = (before_gap.last(), consecutive.first()) {
            // Without an entry after the gap nothing shows that those in it are purged.
            if start > first || found.entries.is_empty() {
                let reason = format!("follows {before:016x}: a file between them is missing");
                return Err(RaftStartError::damaged(path, reason));
            }
            found.leftovers = before_gap.iter().map(|(_, path)| path.clone()).collect();
        }
        if start > first {
            return Err(RaftStartError::damaged(
                directory,
                format!("entry {first} is missing: the first one is {start}"),
            ));
        }
        Ok(found)
    }

    fn add(&mut self, number: u64, file: File, bytes: &[u8], synced: u64) -> Result<(), SegmentError> {
        let read = segment::parse(bytes)?;
        if read.head.number != number {
            return Err(format!("is misnamed: its header says {:016x}", read.head.number).into());
        }
        self.locations.add_file(number, file.try_clone()?);
        for batch in &read.batches {
            if let Some(next) = self.sequence.map(|last| last.saturating_add(1)).filter(|next| *next != batch.sequence)
            {
                return Err(format!("begins with commit {}, but {next} is missing", batch.sequence).into());
            }
            self.sequence = Some(batch.sequence);
            for record in batch.records() {
                let (start, record) = record.ok_or("has a record that is longer than its commit")?;
                self.add_record(number, start, record)?;
            }
        }
        if let Some(beyond) = read.batch_after_gap {
            return Err(format!("is damaged somewhere before commit {beyond}").into());
        }
        self.unsynced = read.batches_after(synced, bytes);
        self.newest = Some(Segment::reopened(file, &read));
        Ok(())
    }

    fn add_record(&mut self, number: u64, start: usize, record: &[u8]) -> Result<(), SegmentError> {
        const IDENTITY: u8 = RecordKind::LogIdentity as u8;
        const VOTE: u8 = RecordKind::Vote as u8;
        const POSITION: u8 = RecordKind::LogPosition as u8;
        const CUT: u8 = RecordKind::LogTruncation as u8;
        match record.first().copied() {
            Some(IDENTITY) => {
                let LogIdentity { raft_id } = codec::decode(RecordKind::LogIdentity, record)?;
                if self.raft_id.replace(raft_id).is_some_and(|before| before != raft_id) {
                    return Err("belongs to a different server than the previous file".into());
                }
            }
            Some(VOTE) => self.vote = Some(record.to_vec()),
            Some(POSITION) => {
                let position: LogPosition = codec::decode(RecordKind::LogPosition, record)?;
                self.committed = position.committed.map(LogId::from);
                self.purged = position.purged.map(LogId::from);
                self.locations.purge_before(self.purged.map_or(0, |purged| purged.index.saturating_add(1)));
            }
            Some(CUT) => {
                let LogTruncation { from } = codec::decode(RecordKind::LogTruncation, record)?;
                self.locations.truncate_from(from);
                self.entries.truncate(self.entries.partition_point(|entry| entry.index < from));
            }
            _ => self.add_entry(entry_location(number, start, record)?, record)?,
        }
        Ok(())
    }

    fn add_entry(&mut self, location: EntryLocation, record: &[u8]) -> Result<(), SegmentError> {
        let entry = codec::decode_any_entry(record);
        let id = entry.map_err(|error| format!("entry {}: {error}", self.locations.end()))?.log_id;
        if self.entries.last().is_some_and(|last| id <= *last) {
            return Err(format!("entry {} is of an earlier term than the one before", id.index).into());
        }
        if id.index == u64::MAX {
            return Err(format!("entry {} has an index that no entry can follow", id.index).into());
        }
        self.locations.push(id.index, location)?;
        self.entries.push(id);
        Ok(())
    }
}

/// The segments by number.
fn files(directory: &Path) -> Result<Vec<(u64, PathBuf)>, RaftStartError> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.map_err(|error| RaftStartError::io(directory, error))?;
    let named = entries.iter().filter_map(|entry| Some((segment::number(entry.file_name().to_str()?)?, entry.path())));
    let mut files: Vec<_> = named.collect();
    files.sort();
    Ok(files)
}

/// Reason a file is not a valid segment of the log.
enum SegmentError {
    Io(io::Error),
    Damaged(String),
}

impl From<io::Error> for SegmentError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<String> for SegmentError {
    fn from(reason: String) -> Self {
        Self::Damaged(reason)
    }
}

impl From<&str> for SegmentError {
    fn from(reason: &str) -> Self {
        Self::Damaged(reason.to_owned())
    }
}

impl From<CodecError> for SegmentError {
    fn from(error: CodecError) -> Self {
        Self::Damaged(error.to_string())
    }
}
