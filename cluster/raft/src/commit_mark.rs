//! Commit mark: the sequence of the last WAL commit known to be on disk, kept in a file beside the log.
//!
//! A commit torn by a crash is dropped, which is right, since it was never acknowledged. A damaged last commit looks
//! the same, but its entries *were* acknowledged. So the sequence is written here after every commit: a few bytes in
//! the page cache, which outlives the process. A log that ends before its mark has lost entries and is refused.
//!
//! Commits do not wait for a sync of the mark. A thread syncs it once no commit has come for a short time. So after a
//! power failure damage can only go unnoticed in the commits of the last moments.
//!
//! The file has two sectors, written in turn, so that a torn write leaves the other one intact.

use std::{
    fs::{self, File},
    io,
    path::Path,
    sync::Arc,
    time::Duration,
};

use parking_lot::{Condvar, Mutex, MutexGuard};
use usher_platform::{
    datadir::create_file,
    fs::{FileExt as _, sync_all},
};

use super::{
    RaftStartError,
    codec::{self, CommitMark, RecordKind},
    segment::{SECTOR, decode_sector, encode_sector},
};

/// Time without a commit after which the mark is synced.
const QUIET: Duration = Duration::from_millis(100);

/// The open mark file.
#[derive(Debug)]
pub(super) struct CommitMarkFile {
    file: File,
    raft_id: u64,
}

/// Syncs the mark when no commits come. Stops when dropped.
#[derive(Debug)]
pub(super) struct CommitMarkSyncer(Arc<SyncerInner>);

#[derive(Debug, Default)]
struct SyncerInner {
    progress: Mutex<SyncProgress>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct SyncProgress {
    /// Commits noted, and how many of them the mark on disk covers.
    written: u64,
    synced: u64,
    /// Whether the thread waits for the next commit.
    idle: bool,
    ended: bool,
}

impl CommitMarkFile {
    /// Creates a mark with sequence 0. The file is synced when this returns; its directory entry is not.
    pub(super) fn create(path: &Path, raft_id: u64) -> io::Result<Self> {
        let file = create_file(path)?;
        file.set_len(2 * SECTOR as u64)?;
        let mark = Self { file, raft_id };
        mark.write(0)?;
        mark.sync()?;
        Ok(mark)
    }

    /// Opens the mark and returns its content.
    pub(super) fn open(path: &Path) -> Result<(Self, CommitMark), RaftStartError> {
        let mark = read_commit_mark(path)?;
        let file =
            File::options().read(true).write(true).open(path).map_err(|error| RaftStartError::io(path, error))?;
        Ok((Self { file, raft_id: mark.raft_id }, mark))
    }

    /// Notes that commit `sequence` is on disk.
    pub(super) fn write(&self, sequence: u64) -> io::Result<()> {
        let record = codec::encode(RecordKind::CommitMark, &CommitMark { raft_id: self.raft_id, sequence })?;
        self.file.write_all_at(&encode_sector(&record)?, (sequence % 2) * SECTOR as u64)
    }

    /// Syncs the mark.
    pub(super) fn sync(&self) -> io::Result<()> {
        sync_all(&self.file)
    }

    /// Starts the thread that syncs the mark when no commits come.
    pub(super) fn start_syncer(&self) -> io::Result<CommitMarkSyncer> {
        let file = self.file.try_clone()?;
        let shared = Arc::<SyncerInner>::default();
        let for_thread = shared.clone();
        usher_platform::supervisor::spawn_thread("raft-mark", move || for_thread.run(&file))?;
        Ok(CommitMarkSyncer(shared))
    }
}

impl CommitMarkSyncer {
    /// Notes a write of the mark.
    pub(super) fn written(&self) {
        let mut progress = self.0.progress.lock();
        progress.written += 1;
        // Under load the thread is awake already and needs no wake-up for each commit.
        if std::mem::take(&mut progress.idle) {
            self.0.changed.notify_one();
        }
    }
}

impl Drop for CommitMarkSyncer {
    fn drop(&mut self) {
        self.0.progress.lock().ended = true;
        self.0.changed.notify_one();
    }
}

impl SyncerInner {
    fn run(&self, file: &File) {
        let mut progress = self.progress.lock();
        while !progress.ended {
            let before = progress.written;
            if before == progress.synced {
                progress.idle = true;
                self.changed.wait(&mut progress);
                continue;
            }
            self.changed.wait_for(&mut progress, QUIET);
            if progress.written == before && !progress.ended {
                // The mark only sharpens a check: a failed sync is made up for after the next commit.
                if let Err(error) = MutexGuard::unlocked(&mut progress, || sync_all(file)) {
                    tracing::warn!(target: "agent.server.raft", %error, "the log's mark cannot be synced");
                }
                progress.synced = before;
            }
        }
    }
}

/// Reads the mark at `path`.
pub(super) fn read_commit_mark(path: &Path) -> Result<CommitMark, RaftStartError> {
    let bytes = fs::read(path).map_err(|error| RaftStartError::io(path, error))?;
    let mark = |sector| codec::decode::<CommitMark>(RecordKind::CommitMark, decode_sector(sector)?).ok();
    let newest = bytes.chunks(SECTOR).take(2).filter_map(mark).max_by_key(|mark| mark.sequence);
    newest.ok_or_else(|| RaftStartError::damaged(path, "is damaged: neither of its two records can be read"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The mark is not synced while commits follow each other, and soon after the last one.
    #[test]
    fn it_is_synced_when_nothing_else_is_written() {
        let directory = tempfile::tempdir().unwrap();
        let mark = CommitMarkFile::create(&directory.path().join("mark"), 5).unwrap();
        let sync = mark.start_syncer().unwrap();
        for _ in 0..3 {
            sync.written();
            let until = std::time::Instant::now() + Duration::from_secs(30);
            let is_synced = || {
                let progress = sync.0.progress.lock();
                progress.synced == progress.written
            };
            while !is_synced() {
                assert!(std::time::Instant::now() < until, "it is never synced");
                std::thread::yield_now();
            }
        }
    }

    #[test]
    fn the_newest_whole_slot_counts() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("mark");
        let mark = CommitMarkFile::create(&path, 5).unwrap();
        assert_eq!(read_commit_mark(&path).unwrap(), CommitMark { raft_id: 5, sequence: 0 });
        assert_eq!(fs::metadata(&path).unwrap().len(), 1024, "no commit changes the length");
        mark.write(1).unwrap();
        mark.write(2).unwrap();
        assert_eq!(read_commit_mark(&path).unwrap(), CommitMark { raft_id: 5, sequence: 2 });
        // A torn write of commit 3.
        mark.write(3).unwrap();
        mark.file.write_all_at(&[0xff; 200], SECTOR as u64 + 10).unwrap();
        assert_eq!(read_commit_mark(&path).unwrap(), CommitMark { raft_id: 5, sequence: 2 });
        mark.file.write_all_at(&[0xff; 200], 10).unwrap();
        assert!(read_commit_mark(&path).unwrap_err().to_string().contains("is damaged"));
    }
}
