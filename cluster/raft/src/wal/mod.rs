//! Write-ahead log: segment files, appended at the end and removed from the front.
//!
//! ```text
//!   commit ─► segment: one write, one sync ─► commit_mark ─► entry_locations (offset of each entry) ─► readers
//! ```
//!
//! Every segment begins with the log's Raft id and the current vote, so that earlier segments can go once a snapshot
//! covers their entries. Opening reads everything: every record must decode, entries and commits must follow each other
//! without a gap, and the log must reach its commit mark. A segment ends before a torn last commit. Nothing is written
//! until all checks pass; a failed one becomes a [`RaftStartError`] that names the file. Entries found may be in the
//! page cache alone, if a process died before its sync: they are synced before any other server hears of them, since
//! others will rely on them.
//!
//! A commit is one write and one sync, however many entries it has. All calls block. Does not depend on openraft's
//! traits.
//!
//! The format is Usher's own, because a database rewrites pages of its tree: with redb a write takes 1.6 times as long.

#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod scan;
mod segment_preallocator;

use std::{collections::VecDeque, io, path::Path, sync::Arc};

use parking_lot::RwLock;
use usher_platform::{
    datadir::{create_directory, is_disk_full, restrict_to_owner, sync_directory},
    fs::{remove_directory, remove_file, rename},
};

use self::{scan::WalScan, segment_preallocator::SegmentPreallocator};
use super::{
    RaftStartError,
    codec::{self, LogIdentity, LogPosition, LogTruncation, RecordKind, StoredLogId},
    commit_mark::{CommitMarkFile, CommitMarkSyncer},
    directory::RaftDirectory,
    disk_space::DiskSpace,
    entry_locations::{EntryLocation, EntryLocations, WalReader, closed},
    segment::{self, BatchBuffer, Segment, UnsyncedBatches},
    types::{LogId, Vote},
};

/// Space for the records of a commit other than entries.
const BATCH_OVERHEAD_BYTES: usize = 1024;

/// The open log. [`WalReader`]s read it; the owner of this writes.
pub(super) struct Wal {
    reader: WalReader,
    newest: Segment,
    /// Provides the next segment.
    preallocator: SegmentPreallocator,
    disk_space: DiskSpace,
    buffer: BatchBuffer,
    commit_mark: CommitMarkFile,
    commit_mark_syncer: CommitMarkSyncer,
    raft_id: u64,
    /// Sequence of the last commit.
    sequence: u64,
    vote: Option<Vec<u8>>,
    /// Last entry known to be committed, of those in this log.
    committed: Option<LogId>,
    /// Entries up to here are purged.
    purged: Option<LogId>,
    _directory: RaftDirectory,
}

/// State of the log when it was opened.
#[derive(Debug, Default)]
pub(super) struct RecoveredLog {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    /// Bytes of each entry after `purged`.
    pub(super) entry_sizes: VecDeque<u32>,
}

/// Changes of one commit.
#[derive(Clone, Default)]
pub(super) struct WalBatch {
    /// Entries to append and to truncate, in order.
    pub(super) changes: Vec<LogChange>,
    pub(super) vote: Option<Vec<u8>>,
    /// Last entry known to be committed.
    pub(super) committed: Option<LogId>,
    /// Purges the entries up to here.
    pub(super) purge: Option<LogId>,
}

/// A change of the entries.
#[derive(Clone)]
pub(super) enum LogChange {
    /// Appends an entry's record under its index, which follows the last one.
    Append(u64, Arc<[u8]>),
    /// Removes the entries from this index on.
    TruncateFrom(u64),
}

impl Wal {
    /// Creates the log of the server with that Raft id.
    pub(super) fn create(directory: RaftDirectory, raft_id: u64) -> Result<Self, RaftStartError> {
        let new_mark = directory.new_commit_mark_path();
        let new_log = directory.new_log_path();
        let log = directory.log_path();
        let with_path = |path: &Path, result: io::Result<()>| result.map_err(|error| RaftStartError::io(path, error));
        log.parent().into_iter().for_each(restrict_to_owner);
        let mark = CommitMarkFile::create(&new_mark, raft_id).map_err(|error| RaftStartError::io(&new_mark, error))?;
        let mark_sync = mark.start_syncer().map_err(|error| RaftStartError::io(&new_mark, error))?;
        with_path(&directory.commit_mark_path(), rename(&new_mark, directory.commit_mark_path()))?;

        match remove_directory(&new_log) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(RaftStartError::io(&new_log, error)),
            _ => {}
        }
        with_path(&new_log, create_directory(&new_log))?;
        let mut buffer = BatchBuffer::default();
        let space = DiskSpace::of(log.clone());
        let newest = create_first_segment(&new_log, raft_id, &mut buffer, &space)
            .map_err(|error| RaftStartError::io(&new_log, error))?;
        space.set_bytes_left(newest.bytes_left());
        // After this rename the log exists. It holds nothing yet that a cluster relies on.
        let newest = newest.rename_directory(&new_log, &log).map_err(|error| RaftStartError::io(&log, error))?;
        let mut locations = EntryLocations::default();
        with_path(&log, newest.file.try_clone().map(|file| locations.add_file(newest.number, file)))?;
        with_path(&log, directory.sync())?;
        Ok(Self {
            preallocator: SegmentPreallocator::start(log.clone(), space.clone())
                .map_err(|error| RaftStartError::io(&log, error))?,
            disk_space: space,
            reader: WalReader { directory: log, locations: Arc::new(RwLock::new(Some(locations))) },
            newest,
            buffer,
            commit_mark: mark,
            commit_mark_syncer: mark_sync,
            raft_id,
            sequence: 0,
            vote: None,
            committed: None,
            purged: None,
            _directory: directory,
        })
    }

    /// Opens an existing log. `check` is the last check before anything is written.
    pub(super) fn open(
        directory: RaftDirectory,
        check: impl FnOnce(&RecoveredLog) -> Result<(), RaftStartError>,
    ) -> Result<(Self, RecoveredLog), RaftStartError> {
        let (mark, marked) = CommitMarkFile::open(&directory.commit_mark_path())?;
        let WalScan { raft_id, sequence, vote, committed, purged, entries, locations, newest, unsynced, leftovers } =
            WalScan::scan(&directory.log_path(), marked.sequence)?;
        let damaged = |reason: String| RaftStartError::damaged(&directory.log_path(), reason);
        let (Some(newest), Some(sequence)) = (newest, sequence) else { return Err(damaged("is empty".to_owned())) };
        if raft_id != Some(marked.raft_id) {
            return Err(damaged("and log.mark are of different servers".to_owned()));
        }
        if sequence < marked.sequence {
            let acknowledged = marked.sequence;
            return Err(damaged(format!(
                "ends at commit {sequence}, but commit {acknowledged} was acknowledged: its end is damaged, or it is an older copy"
            )));
        }
        let last = entries.last().copied().max(purged);
        if committed > last {
            return Err(damaged("entries that were committed are missing at its end".to_owned()));
        }
        let parsed = vote.as_deref().map(codec::decode_vote).transpose();
        let vote_read = parsed.map_err(|error| damaged(format!("vote: {error}")))?;
        let recovered =
            RecoveredLog { vote: vote_read, committed, purged, last, entry_sizes: locations.lengths().collect() };
        check(&recovered)?;
        let synced = sync_recovered(&directory.log_path(), &newest, &unsynced).and_then(|()| {
            mark.write(sequence)?;
            mark.start_syncer()
        });
        let mark_sync = synced.map_err(|error| RaftStartError::io(&directory.log_path(), error))?;
        leftovers.iter().for_each(|path| remove(path));
        let space = DiskSpace::of(directory.log_path());
        space.set_bytes_left(newest.bytes_left());
        let room = SegmentPreallocator::start(directory.log_path(), space.clone());
        let wal = Self {
            preallocator: room.map_err(|error| RaftStartError::io(&directory.log_path(), error))?,
            disk_space: space,
            reader: WalReader { directory: directory.log_path(), locations: Arc::new(RwLock::new(Some(locations))) },
            newest,
            buffer: BatchBuffer::default(),
            commit_mark: mark,
            commit_mark_syncer: mark_sync,
            raft_id: marked.raft_id,
            sequence,
            vote,
            committed,
            purged,
            _directory: directory,
        };
        Ok((wal, recovered))
    }

    /// This server's Raft id.
    pub(super) fn raft_id(&self) -> u64 {
        self.raft_id
    }

    /// State of the log's disk space.
    pub(super) fn space(&self) -> &DiskSpace {
        &self.disk_space
    }

    /// Creates a reader of the entries.
    pub(super) fn reader(&self) -> WalReader {
        self.reader.clone()
    }

    /// Writes and syncs a batch; waits while the disk is full. After an error nothing more may be written, since the
    /// state of the disk is unknown.
    pub(super) fn commit(&mut self, batch: WalBatch) -> io::Result<()> {
        self.commit_inner(batch)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", self.reader.directory.display())))
    }

    fn commit_inner(&mut self, batch: WalBatch) -> io::Result<()> {
        let bytes: usize = batch.changes.iter().map(LogChange::size).sum();
        let is_first = BATCH_OVERHEAD_BYTES + bytes > self.newest.bytes_left();
        let has_vote = is_first || batch.vote.is_some();
        let locations = self.reader.locations.clone();
        let end = locations.read().as_ref().ok_or_else(closed)?.end();
        self.update_ends(&batch, end);
        self.vote = batch.vote.or(self.vote.take());

        let buffer = &mut self.buffer;
        buffer.clear();
        if is_first {
            buffer.push(&codec::encode(RecordKind::LogIdentity, &LogIdentity { raft_id: self.raft_id })?)?;
        }
        if has_vote && let Some(vote) = &self.vote {
            buffer.push(vote)?;
        }
        let position = LogPosition {
            committed: self.committed.map(StoredLogId::from),
            purged: self.purged.map(StoredLogId::from),
        };
        buffer.push(&codec::encode(RecordKind::LogPosition, &position)?)?;
        let mut starts = Vec::with_capacity(batch.changes.len());
        for change in &batch.changes {
            starts.push(match *change {
                LogChange::Append(_, ref record) => buffer.push(record)?,
                LogChange::TruncateFrom(index) => {
                    buffer.push(&codec::encode(RecordKind::LogTruncation, &LogTruncation { from: index })?)?
                }
            });
        }

        let sequence = self.sequence + 1;
        let start = match is_first {
            false => self.newest.append(buffer, sequence, &self.disk_space)?,
            true => {
                let directory = &self.reader.directory;
                let file = self.preallocator.take()?;
                let number = self.newest.number + 1;
                let (segment, start) = Segment::create(directory, file, number, (buffer, sequence), &self.disk_space)?;
                self.preallocator.prepare();
                self.newest = segment;
                start
            }
        };
        self.disk_space.set_bytes_left(self.newest.bytes_left());
        self.sequence = sequence;
        match self.commit_mark.write(sequence) {
            // The mark stays at an earlier commit then.
            Err(error) if is_disk_full(&error) => {}
            written => written?,
        }
        self.commit_mark_syncer.written();

        let unused = {
            let mut guard = locations.write();
            let locations = guard.as_mut().ok_or_else(closed)?;
            if is_first {
                locations.add_file(self.newest.number, self.newest.file.try_clone()?);
            }
            locations.purge_before(self.purged.map_or(0, |purged| purged.index + 1));
            for (change, location) in batch.changes.iter().zip(starts) {
                change.apply(locations, self.newest.number, start + location).map_err(io::Error::other)?;
            }
            locations.close_unused()
        };
        unused.into_iter().for_each(|number| remove(&segment::path(&self.reader.directory, number)));
        Ok(())
    }

    /// Updates committed and purged entries for `batch`; `end` is the index after the last entry before it.
    fn update_ends(&mut self, batch: &WalBatch, end: u64) {
        self.purged = self.purged.max(batch.purge);
        let end = batch.changes.iter().fold(end, |end, change| match *change {
            LogChange::Append(index, _) => index + 1,
            LogChange::TruncateFrom(index) => end.min(index),
        });
        let end = end.max(self.purged.map_or(0, |purged| purged.index + 1));
        // Other servers may commit an entry before it is in this log; until then it must not count as committed after a
        // restart.
        self.committed = batch.committed.filter(|id| id.index < end).max(self.committed);
    }

    /// Closes the log. Every commit is on disk already.
    pub(super) fn close(self) {
        self.reader.close();
        // Not fatal: after a restart the leader reports the commits that an outdated mark lacks.
        if let Err(error) = self.commit_mark.sync() {
            tracing::warn!(target: "agent.server.raft", %error, "Cannot flush the commit mark");
        }
    }
}

impl LogChange {
    /// Maximum bytes it takes in a segment.
    fn size(&self) -> usize {
        match self {
            Self::Append(_, record) => record.len() + 4,
            Self::TruncateFrom(_) => 64,
        }
    }

    fn apply(&self, locations: &mut EntryLocations, file: u64, start: usize) -> Result<(), String> {
        match *self {
            Self::Append(index, ref record) => locations.push(index, entry_location(file, start, record)?),
            Self::TruncateFrom(index) => {
                locations.truncate_from(index);
                Ok(())
            }
        }
    }
}

fn entry_location(file: u64, start: usize, record: &[u8]) -> Result<EntryLocation, String> {
    let small = |number: usize| u32::try_from(number).map_err(|_| format!("a file of {number} bytes"));
    Ok(EntryLocation { file, start: small(start)?, length: small(record.len())? })
}

/// Syncs recovered data that may be in the page cache alone: the last commits, and the file names in the log's
/// directory and the two above it.
fn sync_recovered(log: &Path, newest: &Segment, unsynced: &UnsyncedBatches) -> io::Result<()> {
    newest.rewrite_unsynced(unsynced)?;
    let directories = log.ancestors().take(3).filter(|directory| !directory.is_empty());
    directories.clone().take(2).for_each(restrict_to_owner);
    directories.into_iter().try_for_each(sync_directory)
}

/// Creates the first segment, with the log's Raft id.
fn create_first_segment(
    directory: &Path,
    raft_id: u64,
    buffer: &mut BatchBuffer,
    space: &DiskSpace,
) -> io::Result<Segment> {
    buffer.clear();
    buffer.push(&codec::encode(RecordKind::LogIdentity, &LogIdentity { raft_id })?)?;
    Ok(Segment::create(directory, segment::preallocate(directory)?, 0, (buffer, 0), space)?.0)
}

/// Removes a file that is no longer needed. A failure only costs disk space until the next start.
fn remove(path: &Path) {
    if let Err(error) = remove_file(path) {
        tracing::warn!(target: "agent.server.raft", "cannot remove {}: {error}", path.display());
    }
}

#[cfg(test)]
mod tests;
