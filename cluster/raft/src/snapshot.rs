//! Snapshots: the whole catalog at one log entry, so that the log before it can be purged.
//!
//! A file is written under another name, synced and renamed, so a file with a snapshot's name is complete. The newest
//! two are kept. A damaged snapshot is refused and left as it is. On a full disk the older snapshot is removed first; if
//! that is not enough, the log is kept and a snapshot is tried again later. All calls block. The state to write is a
//! clone that later writes do not change.

use std::{
    fs,
    io::{self, BufWriter},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    RaftStartError,
    snapshot_format::{SnapshotReadError, read, read_meta, write_to},
    types::{SnapshotMeta, term_of},
};
use usher_catalog::CatalogState;
use usher_runtime::datadir::{create_file, create_private_directory, is_disk_full, sync_directory, sync_file};

/// Snapshots kept: the newest, and one more for operators.
const SNAPSHOTS_KEPT: usize = 2;
/// Pause before the next attempt after the disk was full.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(10);
const EXTENSION: &str = "snap";
const UNFINISHED: &str = "unfinished";

/// Content of a snapshot, to be read or sent.
#[derive(Clone, Debug)]
pub(super) enum SnapshotData {
    /// The state itself, on a server without a data directory.
    State(Box<CatalogState>),
    /// A snapshot file.
    File(PathBuf),
    /// A file received from another server: complete, but not checked or renamed yet.
    Received(PathBuf),
}

/// Storage of this server's snapshots. Clones share it.
#[derive(Clone)]
pub(super) enum SnapshotStore {
    /// The newest snapshot, in memory.
    Memory(Arc<Mutex<Option<(SnapshotMeta, CatalogState)>>>),
    /// Files in a directory.
    Files(Arc<Files>),
}

/// A directory of snapshots.
pub(super) struct Files {
    directory: PathBuf,
    /// Locked during a write; `false` once the store is closed.
    open: Mutex<bool>,
    /// Time until which the disk counts as full.
    full_until: Mutex<Option<Instant>>,
}

impl SnapshotStore {
    /// Creates a store for a server without a data directory.
    pub(super) fn in_memory() -> Self {
        Self::Memory(Arc::default())
    }

    /// Reads and checks the newest snapshot in `path`. Changes nothing there.
    pub(super) fn load_newest(path: &Path) -> Result<Option<(SnapshotMeta, CatalogState)>, RaftStartError> {
        let Some(newest) = files(path).map_err(|error| RaftStartError::io(path, error))?.pop() else {
            return Ok(None);
        };
        match read(&newest) {
            Ok(snapshot) => Ok(Some(snapshot)),
            Err(SnapshotReadError::Io(error)) => Err(RaftStartError::io(&newest, error)),
            Err(SnapshotReadError::Damaged(reason)) => Err(RaftStartError::damaged(&newest, reason)),
        }
    }

    /// Opens a store in `path`, creating the directory if needed. Removes the remains of interrupted writes.
    pub(super) fn in_directory(path: PathBuf) -> Result<Self, RaftStartError> {
        let prepared = create_private_directory(&path).and_then(|()| {
            for entry in fs::read_dir(&path)? {
                let entry = entry?.path();
                if entry.extension().is_some_and(|extension| extension == UNFINISHED) {
                    fs::remove_file(entry)?;
                }
            }
            // A process that died may have renamed a snapshot without syncing the directory. Entries are purged because
            // of that snapshot, so its name must be on disk.
            sync_directory(&path)
        });
        prepared.map_err(|error| RaftStartError::io(&path, error))?;
        Ok(Self::Files(Arc::new(Files { directory: path, open: Mutex::new(true), full_until: Mutex::default() })))
    }

    /// Waits for a snapshot that is being written, and prevents further ones.
    pub(super) fn close(&self) {
        if let Self::Files(files) = self {
            *files.open.lock() = false;
        }
    }

    /// Whether the disk may have space for another snapshot.
    pub(super) fn may_have_space(&self) -> bool {
        match self {
            Self::Memory(_) => true,
            Self::Files(files) => files.full_until.lock().is_none_or(|until| until <= Instant::now()),
        }
    }

    /// Saves a snapshot of `state`, unless the disk is full. Returns the newest snapshot there is.
    pub(super) fn save_if_space(
        &self,
        meta: &SnapshotMeta,
        state: CatalogState,
    ) -> io::Result<Option<(SnapshotMeta, SnapshotData)>> {
        match (self.save(meta, state), self) {
            (Err(error), Self::Files(files)) if is_disk_full(&error) => {
                if files.full_until.lock().replace(Instant::now() + FULL_DISK_PAUSE).is_none() {
                    tracing::warn!(
                        target: "agent.server.raft", %error,
                        "the disk has no space for a snapshot: keeping the log and retrying"
                    );
                }
                self.newest()
            }
            (result, _) => {
                if let Self::Files(files) = self {
                    *files.full_until.lock() = None;
                }
                Ok(Some((meta.clone(), result?)))
            }
        }
    }

    /// Saves a snapshot of `state`. It is durable when this returns.
    pub(super) fn save(&self, meta: &SnapshotMeta, state: CatalogState) -> io::Result<SnapshotData> {
        match self {
            Self::Memory(newest) => {
                *newest.lock() = Some((meta.clone(), state.clone()));
                Ok(SnapshotData::State(Box::new(state)))
            }
            Self::Files(files) => {
                let directory = &files.directory;
                let open = files.open.lock();
                if !*open {
                    return Err(io::Error::other("Raft is stopping"));
                }
                let path = directory.join(file_name(meta));
                match write(&path, meta, &state) {
                    // The newest snapshot stands for purged entries; older ones are only for operators.
                    Err(error) if is_disk_full(&error) && remove_older(directory, 1)? => write(&path, meta, &state)?,
                    written => written?,
                }
                sync_directory(directory)?;
                remove_older(directory, SNAPSHOTS_KEPT)?;
                Ok(SnapshotData::File(path))
            }
        }
    }

    /// Saves a snapshot received from another server; `state` is its content. It is durable when this returns.
    pub(super) fn save_received(&self, meta: &SnapshotMeta, received: &Path, state: &CatalogState) -> io::Result<()> {
        let Self::Files(files) = self else {
            return self.save(meta, state.clone()).map(drop);
        };
        let open = files.open.lock();
        if !*open {
            return Err(io::Error::other("Raft is stopping"));
        }
        fs::rename(received, files.directory.join(file_name(meta)))?;
        sync_directory(&files.directory)?;
        remove_older(&files.directory, SNAPSHOTS_KEPT).map(drop)
    }

    /// Path for a snapshot that is being received; `None` on a server without a data directory.
    pub(super) fn received_path(&self) -> Option<PathBuf> {
        match self {
            Self::Memory(_) => None,
            Self::Files(files) => Some(files.directory.join("received").with_extension(UNFINISHED)),
        }
    }

    /// The newest snapshot, if there is one.
    pub(super) fn newest(&self) -> io::Result<Option<(SnapshotMeta, SnapshotData)>> {
        match self {
            Self::Memory(newest) => {
                Ok(newest.lock().clone().map(|(meta, state)| (meta, SnapshotData::State(Box::new(state)))))
            }
            Self::Files(store) => {
                let Some(path) = files(&store.directory)?.pop() else {
                    return Ok(None);
                };
                let meta = read_meta(&path).map_err(|error| error.of(&path))?;
                Ok(Some((meta, SnapshotData::File(path))))
            }
        }
    }
}

impl SnapshotData {
    /// The state in the snapshot, which must match `meta`.
    pub(super) fn into_state(self, meta: &SnapshotMeta) -> io::Result<CatalogState> {
        match self {
            Self::State(state) => Ok(*state),
            Self::File(path) | Self::Received(path) => {
                let (found, state) = read(&path).map_err(|error| error.of(&path))?;
                match found == *meta {
                    true => Ok(state),
                    false => {
                        Err(SnapshotReadError::Damaged("is another snapshot than was announced".to_owned()).of(&path))
                    }
                }
            }
        }
    }
}

/// Names sort by term and index.
fn file_name(meta: &SnapshotMeta) -> String {
    let (term, index) = meta.last_log_id.map_or((0, 0), |last| (term_of(&last), last.index));
    format!("snapshot-{term:020}-{index:020}.{EXTENSION}")
}

/// The snapshots in a directory, oldest first.
fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let mut files = Vec::new();
    for entry in entries {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == EXTENSION) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Removes all but the newest `kept` snapshots. Returns whether there were any to remove.
fn remove_older(directory: &Path, keep: usize) -> io::Result<bool> {
    let files = files(directory)?;
    for path in files.iter().rev().skip(keep) {
        fs::remove_file(path)?;
    }
    Ok(files.len() > keep)
}

fn write(path: &Path, meta: &SnapshotMeta, state: &CatalogState) -> io::Result<()> {
    let unfinished = path.with_extension(UNFINISHED);
    let written = create_file(&unfinished).and_then(|file| {
        let file = write_to(BufWriter::new(file), meta, state)?;
        sync_file(&file.into_inner().map_err(io::IntoInnerError::into_error)?)?;
        fs::rename(&unfinished, path)
    });
    if written.is_err() {
        // Frees the disk space. If this fails, the next start removes the file.
        let _ = fs::remove_file(&unfinished);
    }
    written
}

#[cfg(test)]
#[path = "snapshot_tests.rs"]
mod tests;
