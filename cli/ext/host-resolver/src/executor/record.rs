//! The record of the changes to a host, its place on disk, and the lock that protects both.
//!
//! The record contains commands that root runs, so it is not in a directory of the agent's user.

use std::{
    env,
    fs::{File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use usher_platform::{
    datadir::FileLock,
    fs::{self as platform_fs, IfExists},
};

use super::{
    ExecutorError,
    files::{self, FormerState},
};
use crate::{detection::HostResolver, plan::ResolverPlan, route::DnsRoute, step::PlanStep};

/// The steps that have been begun on a host, and not undone.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InstallRecord {
    pub resolver: HostResolver,
    pub route: DnsRoute,
    /// Whether the whole plan has been applied and verified.
    pub is_complete: bool,
    pub(super) steps: Vec<RecordedStep>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RecordedStep {
    pub(super) step: PlanStep,
    pub(super) former: FormerState,
}

impl InstallRecord {
    pub(super) fn new(plan: &ResolverPlan) -> Self {
        Self { resolver: plan.resolver, route: plan.route.clone(), is_complete: false, steps: Vec::new() }
    }

    pub fn plan(&self) -> ResolverPlan {
        let steps = self.steps.iter().map(|recorded| recorded.step.clone()).collect();
        ResolverPlan { resolver: self.resolver, route: self.route.clone(), steps }
    }
}

/// Where a host's files are, and where its record is.
#[derive(Clone, Debug)]
pub struct StateLocation {
    root: PathBuf,
    directory: PathBuf,
}

impl StateLocation {
    pub fn of_this_host() -> Self {
        let directory = match env::consts::OS {
            // Unlike in ProgramData, only administrators can create files here.
            "windows" => PathBuf::from(env::var_os("SystemRoot").unwrap_or_else(|| r"C:\Windows".into()))
                .join(r"System32\drivers\etc"),
            "macos" => "/var/db".into(),
            _ => "/var/lib".into(),
        };
        Self { root: "/".into(), directory: directory.join("usher-dns") }
    }

    #[cfg(test)]
    #[cfg(unix)]
    pub(crate) fn below(root: &Path) -> Self {
        Self { root: root.to_owned(), directory: root.join("usher-dns") }
    }

    /// The real path for one in a plan.
    pub(super) fn resolve(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Whether an installation has left anything.
    pub(crate) fn exists(&self) -> bool {
        self.directory.exists()
    }

    /// Every user can read the record.
    pub fn read_record(&self) -> Result<Option<InstallRecord>, ExecutorError> {
        let path = self.record_path();
        let Some(bytes) = files::read(&path).map_err(ExecutorError::at(&path))? else { return Ok(None) };
        serde_json::from_slice(&bytes).map_err(|source| ExecutorError::InvalidRecord { path, source })
    }

    fn record_path(&self) -> PathBuf {
        self.directory.join("record.json")
    }

    fn lock_path(&self) -> PathBuf {
        self.directory.join("lock")
    }
}

/// Write access to the record.
pub(super) struct RecordStore<'l> {
    location: &'l StateLocation,
    _lock: FileLock,
}

impl<'l> RecordStore<'l> {
    pub(super) fn lock(location: &'l StateLocation) -> Result<Self, ExecutorError> {
        let path = location.lock_path();
        let open = || -> io::Result<File> {
            files::create_directories(&location.directory)?;
            platform_fs::create(&path, IfExists::Keep, platform_fs::PRIVATE)
        };
        let file = open().map_err(|source| match source.kind() {
            io::ErrorKind::PermissionDenied => ExecutorError::NotPrivileged(location.directory.clone()),
            _ => ExecutorError::at(&path)(source),
        })?;
        Self::lock_opened(location, &file)
    }

    fn lock_opened(location: &'l StateLocation, file: &File) -> Result<Self, ExecutorError> {
        let path = location.lock_path();
        match FileLock::try_acquire(file) {
            // The former holder may have removed the file since it was opened.
            Ok(lock) if path.exists() => Ok(Self { location, _lock: lock }),
            Ok(_) | Err(TryLockError::WouldBlock) => Err(ExecutorError::Locked),
            Err(TryLockError::Error(source)) => Err(ExecutorError::at(&path)(source)),
        }
    }

    pub(super) fn write(&self, record: &InstallRecord) -> Result<(), ExecutorError> {
        let path = self.location.record_path();
        let bytes = serde_json::to_vec_pretty(record).map_err(io::Error::other);
        bytes.and_then(|bytes| files::replace(&path, &bytes)).map_err(ExecutorError::at(&path))
    }

    pub(super) fn remove(&self) -> Result<(), ExecutorError> {
        let path = self.location.record_path();
        files::remove(&path).map_err(ExecutorError::at(&path))
    }

    /// Releases the lock, and removes the directory unless it has a record.
    pub(super) fn close(self) -> Result<(), ExecutorError> {
        let directory = &self.location.directory;
        if self.location.record_path().exists() {
            return Ok(());
        }
        platform_fs::remove_directory(directory).map_err(ExecutorError::at(directory))
    }
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_lock_file_that_its_holder_has_removed_gives_no_access() {
        let root = tempfile::tempdir().unwrap();
        let location = StateLocation { root: root.path().into(), directory: root.path().join("state") };
        let holder = RecordStore::lock(&location).unwrap();
        let opened = File::open(location.lock_path()).unwrap();
        holder.close().unwrap();
        assert!(matches!(RecordStore::lock_opened(&location, &opened), Err(ExecutorError::Locked)));
    }
}
