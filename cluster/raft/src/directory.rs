//! Raft's directory: its files, its lock, and the rule for a first start.
//!
//! ```text
//!   lock              held while a process uses the directory
//!   log/              the log, the vote, this server's Raft id (see `wal`)
//!   log.mark          last commit known to be on disk (see `commit_mark`)
//!   snapshots/        snapshot-<term>-<index>.snap, newest two
//!   pledge            this server's bootstrap vote (see `bootstrap`)
//!   refused           this directory is a copy of a server that was running (see `holder::refusal`)
//!   peers.json        an operator's list of servers, to recover from a lost quorum (see `quorum_recovery`)
//!   peers.info        explains peers.json
//! ```
//!
//! A log is only created in a directory without a log or other files. Remains of a log are refused and left as they
//! are, since a server that forgets its vote or its entries breaks its promises to other servers.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use usher_platform::datadir::{FileLock, sync_directory};

use super::{RaftStartError, commit_mark};

const LOCK: &str = "lock";
const LOG: &str = "log";
const NEW_LOG: &str = "log.new";
const MARK: &str = "log.mark";
const NEW_MARK: &str = "log.mark.new";
const SNAPSHOTS: &str = "snapshots";
const PLEDGE: &str = "pledge";
const PEERS: &str = "peers.json";
const PEERS_INFO: &str = "peers.info";

/// The directory, locked by this process.
#[derive(Debug)]
pub(super) struct RaftDirectory {
    path: PathBuf,
    _lock: FileLock,
}

/// Content of the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DirectoryContents {
    /// No log, and no remains of one: a log may be created.
    Empty,
    ExistingLog,
}

impl RaftDirectory {
    /// Creates the directory if needed, and locks it for this process.
    pub(super) fn open(path: &Path) -> Result<(Self, DirectoryContents), RaftStartError> {
        fs::create_dir_all(path).map_err(|error| RaftStartError::io(path, error))?;
        let lock_path = path.join(LOCK);
        let file = File::options()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&lock_path)
            .map_err(|error| RaftStartError::io(&lock_path, error))?;
        let lock = match FileLock::try_acquire(&file) {
            Ok(lock) => lock,
            Err(TryLockError::WouldBlock) => return Err(RaftStartError::InUse { path: path.to_owned() }),
            Err(TryLockError::Error(error)) => return Err(RaftStartError::io(&lock_path, error)),
        };
        let directory = Self { path: path.to_owned(), _lock: lock };
        let contents = directory.contents()?;
        Ok((directory, contents))
    }

    fn contents(&self) -> Result<DirectoryContents, RaftStartError> {
        let names = self.names()?;
        if names.iter().any(|name| name == LOG) {
            return match names.iter().any(|name| name == MARK) {
                true => Ok(DirectoryContents::ExistingLog),
                false => {
                    Err(RaftStartError::damaged(&self.commit_mark_path(), format!("is missing, but {LOG} is there")))
                }
            };
        }
        for name in &names {
            if !self.is_left_of_an_unfinished_start(name)? {
                return Err(RaftStartError::damaged(&self.log_path(), format!("is missing, but {name} is there")));
            }
        }
        Ok(DirectoryContents::Empty)
    }

    /// Whether an interrupted first start may leave such a file. Such a start has acknowledged nothing.
    fn is_left_of_an_unfinished_start(&self, name: &str) -> Result<bool, RaftStartError> {
        match name {
            NEW_LOG | NEW_MARK => Ok(true),
            MARK => Ok(commit_mark::read_commit_mark(&self.commit_mark_path())?.sequence == 0),
            SNAPSHOTS => {
                let path = self.snapshots_path();
                let mut entries = fs::read_dir(&path).map_err(|error| RaftStartError::io(&path, error))?;
                Ok(entries.next().is_none())
            }
            _ => Ok(false),
        }
    }

    /// Names of all files except the lock, sorted.
    fn names(&self) -> Result<Vec<String>, RaftStartError> {
        let entries = fs::read_dir(&self.path).map_err(|error| RaftStartError::io(&self.path, error))?;
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry.map_err(|error| RaftStartError::io(&self.path, error))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name != LOCK {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    /// Directory of the log.
    pub(super) fn log_path(&self) -> PathBuf {
        self.path.join(LOG)
    }

    /// Directory of the log while it is being created.
    pub(super) fn new_log_path(&self) -> PathBuf {
        self.path.join(NEW_LOG)
    }

    /// The commit mark.
    pub(super) fn commit_mark_path(&self) -> PathBuf {
        self.path.join(MARK)
    }

    /// The commit mark while it is being created.
    pub(super) fn new_commit_mark_path(&self) -> PathBuf {
        self.path.join(NEW_MARK)
    }

    /// Directory of the snapshots.
    pub(super) fn snapshots_path(&self) -> PathBuf {
        self.path.join(SNAPSHOTS)
    }

    /// The bootstrap vote.
    pub(super) fn bootstrap_vote_path(&self) -> PathBuf {
        self.path.join(PLEDGE)
    }

    /// The operator's list of servers for a recovery.
    pub(super) fn peers_file_path(&self) -> PathBuf {
        self.path.join(PEERS)
    }

    /// The explanation of `peers.json`.
    pub(super) fn peers_info_path(&self) -> PathBuf {
        self.path.join(PEERS_INFO)
    }

    /// Syncs the directory and its parent, so that new and renamed files are durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        sync_directory(&self.path)?;
        match self.path.parent().filter(|parent| !parent.is_empty()) {
            Some(parent) => sync_directory(parent),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a directory with these files and opens it.
    fn opened(files: &[(&str, &[u8])]) -> (tempfile::TempDir, Result<DirectoryContents, String>) {
        let directory = tempfile::tempdir().unwrap();
        for (name, bytes) in files {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
        let contents = RaftDirectory::open(directory.path()).map(|(_, contents)| contents);
        (directory, contents.map_err(|error| error.to_string()))
    }

    #[test]
    fn only_nothing_counts_as_new() {
        for (files, expected) in [
            (&[][..], Ok(DirectoryContents::Empty)),
            (&[("log.new/0", &b"x"[..]), ("log.mark.new", b"x")][..], Ok(DirectoryContents::Empty)),
            (&[("log/0", &b"x"[..]), ("log.mark", b"x")][..], Ok(DirectoryContents::ExistingLog)),
            (&[("log/0", &b"x"[..])][..], Err("log.mark: is missing, but log is there")),
            (&[("snapshots/snapshot-1-1.snap", &b"x"[..])][..], Err("log: is missing, but snapshots is there")),
            (&[("raft.db", &b"x"[..])][..], Err("log: is missing, but raft.db is there")),
            (&[("log.mark", &b"x"[..])][..], Err("log.mark: ")),
        ] {
            let (_directory, contents) = opened(files);
            match (contents, expected) {
                (Ok(contents), Ok(expected)) => assert_eq!(contents, expected, "{files:?}"),
                (Err(text), Err(expected)) => assert!(text.contains(expected), "{files:?}: {text}"),
                (contents, expected) => panic!("{files:?}: {contents:?} instead of {expected:?}"),
            }
        }
    }

    #[test]
    fn a_mark_that_says_entries_were_acknowledged_is_no_unfinished_start() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log.mark");
        drop(commit_mark::CommitMarkFile::create(&path, 7).unwrap());
        assert_eq!(RaftDirectory::open(directory.path()).unwrap().1, DirectoryContents::Empty);
        commit_mark::CommitMarkFile::open(&path).unwrap().0.write(1).unwrap();
        let text = RaftDirectory::open(directory.path()).unwrap_err().to_string();
        assert!(text.contains("log: is missing, but log.mark is there"), "{text}");
    }

    #[test]
    fn one_process_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let (first, _) = RaftDirectory::open(directory.path()).unwrap();
        let text = RaftDirectory::open(directory.path()).unwrap_err().to_string();
        assert!(text.ends_with("is in use by another process"), "{text}");
        drop(first);
        RaftDirectory::open(directory.path()).unwrap();
    }

    #[test]
    fn a_file_instead_of_the_directory_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("raft");
        fs::write(&path, b"a file").unwrap();
        let text = RaftDirectory::open(&path).unwrap_err().to_string();
        assert!(text.starts_with(&path.display().to_string()), "{text}");
        assert_eq!(fs::read(&path).unwrap(), b"a file");
    }
}
