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
use usher_catalog::CatalogState;
use usher_platform::{
    datadir::{create_file, create_private_directory, is_disk_full, sync_directory},
    fs::{remove_file, rename, sync_all},
};

use super::{
    RaftStartError,
    snapshot_format::{SnapshotReadError, read, read_meta, write_to},
    types::{SnapshotMeta, term_of},
};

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
    File(PathBuf),
    /// A file received from another server: complete, but not checked or renamed yet.
    Received(PathBuf),
}

/// Storage of this server's snapshots. Clones share it.
#[derive(Clone)]
pub(super) enum SnapshotStore {
    /// The newest snapshot, in memory.
    Memory(Arc<Mutex<Option<(SnapshotMeta, CatalogState)>>>),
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
                    remove_file(entry)?;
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
        rename(received, files.directory.join(file_name(meta)))?;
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
                        Err(SnapshotReadError::Damaged("is not the snapshot that was announced".to_owned()).of(&path))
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
        remove_file(path)?;
    }
    Ok(files.len() > keep)
}

fn write(path: &Path, meta: &SnapshotMeta, state: &CatalogState) -> io::Result<()> {
    let unfinished = path.with_extension(UNFINISHED);
    let written = create_file(&unfinished).and_then(|file| {
        let mut file = BufWriter::new(file);
        write_to(&mut file, meta, state)?;
        sync_all(&file.into_inner().map_err(io::IntoInnerError::into_error)?)?;
        rename(&unfinished, path)
    });
    if written.is_err() {
        // Frees the disk space. If this fails, the next start removes the file.
        let _ = remove_file(&unfinished);
    }
    written
}

#[cfg(test)]
mod tests {
    //! Snapshot files: intact ones are restored, changed ones refused.

    use std::collections::{BTreeMap, BTreeSet};

    use usher_catalog::ChangeSet;
    use usher_platform::simulation::VolatileDisk;

    use super::*;
    use crate::{
        snapshot_format::{MAGIC, from_bytes, is_portable_state, read_portable_state, to_bytes, write_portable_state},
        tests::{registered, registration},
        types::{Membership, RaftNode, StoredMembership, log_id},
    };

    fn meta(index: u64) -> SnapshotMeta {
        let server = RaftNode { node_id: "id".into(), name: "n1".to_owned(), address: "127.0.0.1:8300".to_owned() };
        let membership = Membership::new(vec![BTreeSet::from([5])], BTreeMap::from([(5, server)])).unwrap();
        SnapshotMeta {
            last_log_id: Some(log_id(2, index)),
            last_membership: StoredMembership::new(Some(log_id(0, 0)), membership),
        }
    }

    fn state(nodes: u64) -> CatalogState {
        let mut state = CatalogState::default();
        for number in 0..nodes {
            state.apply(number + 2, registration(number), &mut ChangeSet::default()).unwrap();
        }
        state
    }

    /// Creates a directory with a snapshot of that many nodes, and returns the snapshot's path.
    fn saved_snapshot(nodes: u64) -> (tempfile::TempDir, PathBuf) {
        let directory = tempfile::tempdir().unwrap();
        let snapshots = SnapshotStore::in_directory(directory.path().to_owned()).unwrap();
        let SnapshotData::File(path) = snapshots.save(&meta(nodes + 1), state(nodes)).unwrap() else { unreachable!() };
        (directory, path)
    }

    #[test]
    fn a_snapshot_comes_back_as_it_was() {
        for nodes in [0, 1, 100] {
            let (directory, _) = saved_snapshot(nodes);
            let (found, restored) = SnapshotStore::load_newest(directory.path()).unwrap().unwrap();
            assert_eq!(found, meta(nodes + 1));
            assert_eq!(restored, state(nodes));
            assert_eq!(registered(&restored), (0..nodes).collect::<Vec<_>>());
        }
    }

    #[test]
    fn without_a_snapshot_there_is_none() {
        let directory = tempfile::tempdir().unwrap();
        assert!(SnapshotStore::load_newest(directory.path()).unwrap().is_none());
        assert!(SnapshotStore::load_newest(&directory.path().join("none")).unwrap().is_none());
    }

    /// A snapshot that was found lets entries be purged, but a process that died may not have synced its name.
    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, which reports the paths of synced files")]
    fn names_that_are_found_are_on_the_disk() {
        let disk = VolatileDisk::empty();
        write(&disk.path().join(file_name(&meta(2))), &meta(2), &state(1)).unwrap();
        assert_eq!(disk.unsynced().len(), 1);
        SnapshotStore::in_directory(disk.path().to_owned()).unwrap();
        assert_eq!(disk.unsynced(), Vec::<String>::new());
    }

    #[test]
    fn the_newest_two_are_kept_and_remains_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("snapshot-1.unfinished"), b"half").unwrap();
        let snapshots = SnapshotStore::in_directory(directory.path().to_owned()).unwrap();
        // Crosses a power of ten: names sort like numbers.
        for index in 8..12 {
            snapshots.save(&meta(index), state(1)).unwrap();
        }
        let names: Vec<_> = files(directory.path()).unwrap();
        assert_eq!(names, [directory.path().join(file_name(&meta(10))), directory.path().join(file_name(&meta(11)))]);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
        assert_eq!(snapshots.newest().unwrap().unwrap().0, meta(11));
    }

    #[test]
    fn every_changed_byte_is_refused_and_the_file_left_alone() {
        let (directory, path) = saved_snapshot(3);
        let whole = fs::read(&path).unwrap();
        for offset in 0..whole.len() {
            let mut changed = whole.clone();
            changed[offset] ^= 0x10;
            fs::write(&path, &changed).unwrap();
            let error = SnapshotStore::load_newest(directory.path()).unwrap_err();
            assert!(error.to_string().starts_with(&path.display().to_string()), "byte {offset}: {error}");
            assert_eq!(fs::read(&path).unwrap(), changed);
        }
    }

    #[test]
    fn a_file_of_another_length_is_refused() {
        let (directory, path) = saved_snapshot(3);
        let whole = fs::read(&path).unwrap();
        for length in 0..whole.len() {
            fs::write(&path, &whole[..length]).unwrap();
            assert!(SnapshotStore::load_newest(directory.path()).is_err(), "{length} bytes");
        }
        fs::write(&path, [&whole[..], b"x"].concat()).unwrap();
        let error = SnapshotStore::load_newest(directory.path()).unwrap_err().to_string();
        assert!(error.contains("data after its end"), "{error}");
    }

    #[test]
    fn a_part_that_is_left_out_is_noticed() {
        let (directory, path) = saved_snapshot(3);
        let whole = fs::read(&path).unwrap();
        // Frames of length and record. Without one of them every record's own checksum still matches.
        let mut frames = Vec::new();
        let mut at = MAGIC.len() + 4;
        while at < whole.len() {
            let length = u32::from_le_bytes(whole[at..at + 4].try_into().unwrap()) as usize;
            frames.push(at..at + 4 + length);
            at += 4 + length;
        }
        for frame in frames {
            let without = [&whole[..frame.start], &whole[frame.end..]].concat();
            fs::write(&path, without).unwrap();
            assert!(SnapshotStore::load_newest(directory.path()).is_err(), "without {frame:?}");
        }
    }

    #[test]
    fn a_later_format_is_told_apart_from_damage() {
        let (directory, path) = saved_snapshot(1);
        let mut whole = fs::read(&path).unwrap();
        whole[MAGIC.len()] = 9;
        fs::write(&path, whole).unwrap();
        let error = SnapshotStore::load_newest(directory.path()).unwrap_err().to_string();
        assert!(error.contains("has format 9"), "{error}");
    }

    #[test]
    fn a_portable_state_has_its_index_and_is_refused_if_its_stream_ends_early() {
        let mut bytes = Vec::new();
        write_portable_state(&mut bytes, 2, 7, &state(3)).unwrap();
        assert!(is_portable_state(&bytes) && !is_portable_state(&bytes[1..]));
        let read = |mut input: &[u8]| read_portable_state(&mut input, bytes.len() as u64, &mut |_, _| Ok(()));
        assert_eq!(read(&bytes).unwrap(), 7);
        assert_eq!(
            read(&bytes[..bytes.len() / 2]).unwrap_err().to_string(),
            "the state ends too early: it was truncated"
        );
    }

    #[test]
    fn another_snapshot_than_the_announced_one_is_refused() {
        let (_directory, path) = saved_snapshot(1);
        let bytes = to_bytes(&meta(2), &state(1)).unwrap();
        for (announced, is_accepted) in [(meta(2), true), (meta(3), false)] {
            assert_eq!(from_bytes(&announced, &bytes).is_ok(), is_accepted);
            assert_eq!(SnapshotData::Received(path.clone()).into_state(&announced).is_ok(), is_accepted);
        }
    }

    #[tokio::test(start_paused = true)]
    #[cfg(target_os = "linux")]
    async fn a_full_disk_costs_the_older_snapshot_and_then_pauses_further_ones() {
        let (directory, _) = saved_snapshot(1);
        let store = SnapshotStore::in_directory(directory.path().to_owned()).unwrap();
        // One write fails, and removes the link.
        let save_on_full_disk = |index| {
            let unfinished = directory.path().join(file_name(&meta(index))).with_extension(UNFINISHED);
            std::os::unix::fs::symlink("/dev/full", unfinished).unwrap();
            store.save_if_space(&meta(index), state(1)).unwrap().unwrap().0
        };
        assert_eq!(save_on_full_disk(3), meta(2), "the only snapshot stays");
        assert!(!store.may_have_space());
        tokio::time::advance(FULL_DISK_PAUSE).await;
        assert!(store.may_have_space());
        store.save(&meta(4), state(1)).unwrap();
        assert_eq!(save_on_full_disk(5), meta(5));
        store.close();
        assert!(store.save_if_space(&meta(6), state(1)).is_err());
    }
}
