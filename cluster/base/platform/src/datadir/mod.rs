//! The data directory: its lock, the node id, and atomic replacement of files.
//!
//! ```text
//!   <data_dir>/lock       held by the one agent that uses the directory (flock; freed by the system when it dies)
//!   <data_dir>/node-id    the node's UUID
//!   <data_dir>/node-name  the node's default name (see `node_name`)
//!   <data_dir>/machine    the machine that it belongs to (see `machine`)
//!   <data_dir>/raft       Raft log and snapshots (see `usher_raft`)
//!   <data_dir>/services   registrations of this agent (see `usher_local`)
//!   <data_dir>/checks
//! ```
//!
//! `space_monitor` measures the free space on its disk. Opening changes no existing file: any problem is an error that
//! names the file. The content of other modules' files is not interpreted here.

mod file_lock;
mod machine;
mod node_name;
mod space_monitor;
mod state_file;

use std::{
    ffi::OsString,
    fmt::Display,
    fs::{self, File, TryLockError},
    io::{self, Read, Seek, Write},
    path::{Path, PathBuf},
    str::FromStr,
};

use uuid::Uuid;

pub use self::{
    file_lock::FileLock,
    machine::{DirectoryOwner, MachineRecord, replace_identity},
    node_name::{default_node_name, is_unnamed, keep_node_name},
    state_file::StateFile,
};
use crate::fs::{self as system, IfExists, PRIVATE};

/// Files of a batch that are written before the first is synced, so that they share the cost. This many are open at
/// once.
const MAX_UNSYNCED_FILES: usize = 64;
/// A UUID with a line end is much shorter. Longer files are not read whole.
const MAX_NODE_ID_BYTES: u64 = 256;
/// Usher's directory in a data directory of Consul.
pub const IMPORTED_DIRECTORY: &str = "usher";
const NODE_ID_FILE: &str = "node-id";
const TEMPORARY_SUFFIX: &str = ".tmp";

/// The data directory, or a file in it, cannot be used. Nothing was overwritten.
#[derive(Debug, thiserror::Error)]
#[error("data directory {path}: {reason}")]
pub struct DataDirError {
    pub path: PathBuf,
    pub reason: String,
}

/// An open data directory. The lock is held until this is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: FileLock,
    space: Option<space_monitor::SpaceMonitor>,
}

impl DataDir {
    /// Creates the directory if it is missing, and locks it.
    pub fn open(path: &Path) -> Result<Self, DataDirError> {
        create_directory(path).map_err(|source| data_dir_error(path, reason_of_directory(path, &source)))?;
        let lock = lock(path)?;
        // Renames by a process that crashed are visible here, but perhaps not on disk yet.
        sync_directory(path).map_err(|source| data_dir_error(path, source.to_string()))?;
        Ok(Self { path: path.to_owned(), _lock: lock, space: space_monitor::SpaceMonitor::start(path) })
    }

    /// Whether the last measurement found little free space on its disk.
    pub fn is_space_low(&self) -> bool {
        self.space.as_ref().is_some_and(space_monitor::SpaceMonitor::is_low)
    }

    /// The node's UUID: the configured one, else the stored one, else `new_id`, which is then stored.
    ///
    /// As in Consul a configured id is not stored, so that removing it from the configuration brings the stored one
    /// back.
    pub fn node_id(&self, configured: Option<&str>, new_id: Uuid) -> Result<String, DataDirError> {
        if let Some(configured) = configured {
            return Ok(configured.to_ascii_lowercase());
        }
        let path = self.path.join(NODE_ID_FILE);
        if let Some(stored) = read_node_id(&path)? {
            return Ok(stored);
        }
        let id = new_id.hyphenated().to_string();
        // The name of the former ID would count again.
        let name = self.path.join(node_name::FILE);
        remove_durably(&name).map_err(|source| data_dir_error(&name, source.to_string()))?;
        write_atomically(&path, id.as_bytes()).map_err(|source| data_dir_error(&path, source.to_string()))?;
        Ok(id)
    }
}

/// The directory that has the agent's files: `data_dir`, or the one to which they were imported if that is Consul's.
pub fn own_directory(data_dir: &Path) -> PathBuf {
    Some(data_dir.join(IMPORTED_DIRECTORY)).filter(|imported| imported.is_dir()).unwrap_or_else(|| data_dir.to_owned())
}

/// Creates a directory and its missing parents, accessible by the owner only, and syncs their names to disk. An
/// existing directory stays unchanged.
pub fn create_directory(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> =
        path.ancestors().take_while(|directory| !directory.is_empty() && !directory.exists()).collect();
    if missing.is_empty() && path.is_file() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    for created in missing.into_iter().rev() {
        match system::create_owner_only_directory(created) {
            // Another process was faster.
            Err(_) if created.is_dir() => {}
            made => made?,
        }
        match sync_directory(directory_of(created)) {
            // Permission to create entries in a directory does not imply permission to open it.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            synced => synced?,
        }
    }
    Ok(())
}

/// [`create_directory`], and also removes other users' access to an existing directory and the files in it.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    create_directory(path)?;
    restrict_to_owner(path);
    Ok(())
}

/// Removes other users' access to a directory and the files in it. A failure is logged.
pub fn restrict_to_owner(directory: &Path) {
    let result = restrict_file(directory).and_then(|()| {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                restrict_file(&entry.path())?;
            }
        }
        Ok(())
    });
    if let Err(error) = result {
        tracing::warn!(
            target: "agent", path = %directory.display(), %error,
            "Other users of this host may be able to read the data directory"
        );
    }
}

fn restrict_file(path: &Path) -> io::Result<()> {
    match system::restrict_to_owner(path) {
        // Files may vanish meanwhile.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        restricted => restricted,
    }
}

/// Creates or truncates a file that only the owner can read.
pub fn create_file(path: &Path) -> io::Result<File> {
    system::create(path, IfExists::Truncate, PRIVATE)
}

/// Reads the value in a file that the agent can do without. A file that exists but cannot be read or parsed is logged
/// and treated as missing.
pub fn read_optional<T: FromStr<Err: Display>>(path: &Path) -> Option<T> {
    let error = match fs::read_to_string(path).map(|text| text.trim_start_matches('\u{feff}').trim().parse::<T>()) {
        Ok(Ok(value)) => return Some(value),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(target: "agent", path = %path.display(), error, "Ignoring a file that cannot be read");
    None
}

/// Replaces a file atomically: after a crash either the old or the new content is there, whole. Writes a temporary
/// file, syncs it, renames it, and syncs the directory.
pub fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    for staged in StagedFile::write(vec![(path.to_owned(), bytes)])? {
        staged.publish()?;
    }
    sync_directory(directory_of(path))
}

/// Removes a file if it exists, so that a loss of power does not bring it back.
pub fn remove_durably(path: &Path) -> io::Result<()> {
    match system::remove_file(path) {
        Ok(()) => sync_directory(directory_of(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// New content of a file, in a temporary file beside it or already in place. Dropping it before it is committed
/// restores the old state.
#[derive(Debug)]
pub struct StagedFile {
    temporary: PathBuf,
    path: PathBuf,
    placement: StagedPlacement,
}

/// Location of the new content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StagedPlacement {
    Beside,
    /// In place, with the old content in the temporary file.
    Exchanged,
    /// In place, where no file was before.
    New,
    /// In place permanently.
    Kept,
}

impl StagedFile {
    /// Writes each file's content beside it, and syncs it. The sync uses the descriptor that wrote the bytes: the
    /// system may report a write-back error to no other.
    pub fn write(files: Vec<(PathBuf, impl AsRef<[u8]>)>) -> io::Result<Vec<Self>> {
        let mut all = Vec::with_capacity(files.len());
        for batch in files.chunks(MAX_UNSYNCED_FILES) {
            let written = batch.iter().map(|(path, bytes)| Self::begin(path, bytes.as_ref()));
            for (staged, file) in written.collect::<io::Result<Vec<_>>>()? {
                system::sync_all(&file)?;
                all.push(staged);
            }
        }
        Ok(all)
    }

    /// Writes `bytes` beside `path` without a sync.
    pub fn write_unsynced(path: &Path, bytes: &[u8]) -> io::Result<Self> {
        Self::begin(path, bytes).map(|(staged, _)| staged)
    }

    /// Writes `bytes` beside `path`, and has the system start to write them to disk.
    fn begin(path: &Path, bytes: &[u8]) -> io::Result<(Self, File)> {
        let staged = Self { temporary: temporary_of(path), path: path.to_owned(), placement: StagedPlacement::Beside };
        let mut file = create_file(&staged.temporary)?;
        file.write_all(bytes)?;
        system::start_write_back(&file);
        Ok((staged, file))
    }

    /// Moves the new content into place permanently. The caller has to sync the directory.
    pub fn publish(mut self) -> io::Result<()> {
        system::rename(&self.temporary, &self.path)?;
        self.placement = StagedPlacement::Kept;
        Ok(())
    }

    /// Moves the new content into place. [`StagedFile::commit`] makes that final; dropping undoes it.
    pub fn publish_uncommitted(&mut self) -> io::Result<()> {
        self.placement = match system::exchange(&self.temporary, &self.path) {
            Ok(()) => StagedPlacement::Exchanged,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                system::rename(&self.temporary, &self.path)?;
                StagedPlacement::New
            }
            // Some file systems cannot exchange files. The change is final there.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                system::rename(&self.temporary, &self.path)?;
                StagedPlacement::Kept
            }
            Err(error) => return Err(error),
        };
        Ok(())
    }

    /// Makes the new content final.
    pub fn commit(mut self) {
        if self.placement == StagedPlacement::Exchanged {
            // If this fails the file is removed at the next start.
            let _ = system::remove_file(&self.temporary);
        }
        self.placement = StagedPlacement::Kept;
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        let undone = match self.placement {
            StagedPlacement::Beside => system::remove_file(&self.temporary),
            StagedPlacement::Exchanged => system::rename(&self.temporary, &self.path),
            StagedPlacement::New => system::remove_file(&self.path),
            StagedPlacement::Kept => Ok(()),
        };
        if let Some(error) = undone.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(target: "agent", path = %self.path.display(), %error, "Cannot roll back a failed write");
        }
    }
}

/// Syncs renames and removals in a directory to disk.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    system::open_directory(path)?.map_or(Ok(()), |directory| system::sync_all(&directory))
}

/// Whether a file is the leftover of a [`StagedFile`] after a crash.
pub fn is_temporary(path: &Path) -> bool {
    path.as_os_str().to_string_lossy().ends_with(TEMPORARY_SUFFIX)
}

/// Bytes that this process can still write to the file system of `directory`; `None` if the host does not report that.
pub fn free_space(directory: &Path) -> io::Result<Option<u64>> {
    Ok(crate::optional_call::STATFS.unless_refused(system::disk_usage(directory))?.map(|usage| usage.writable))
}

/// Whether an error means that the disk is full, or the user's quota.
pub fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The error for a directory or file that prevents the start.
pub fn data_dir_error(path: &Path, reason: impl Into<String>) -> DataDirError {
    DataDirError { path: path.to_owned(), reason: reason.into() }
}

fn temporary_of(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(TEMPORARY_SUFFIX);
    PathBuf::from(name)
}

fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.is_empty() => parent,
        _ => Path::new("."),
    }
}

fn reason_of_directory(path: &Path, source: &io::Error) -> String {
    if path.exists() && !path.is_dir() {
        return "not a directory".to_owned();
    }
    format!("cannot be created: {source}")
}

fn lock(directory: &Path) -> Result<FileLock, DataDirError> {
    let path = directory.join("lock");
    let mut file = system::create(&path, IfExists::Keep, PRIVATE)
        .map_err(|source| data_dir_error(directory, format!("cannot open its lock file: {source}")))?;
    let lock = match FileLock::try_acquire(&file) {
        Ok(lock) => lock,
        Err(TryLockError::WouldBlock) => return Err(data_dir_error(directory, in_use(&mut file))),
        Err(TryLockError::Error(source)) => {
            return Err(data_dir_error(directory, format!("cannot be locked: {source}")));
        }
    };
    // The process id, for the error message of a second agent. A failure to write it does not matter.
    let _ = file.set_len(0).and_then(|()| file.write_all(std::process::id().to_string().as_bytes()));
    Ok(lock)
}

fn in_use(lock: &mut File) -> String {
    let mut holder = String::new();
    let known = lock.rewind().and_then(|()| lock.take(20).read_to_string(&mut holder));
    match (known, holder.trim().parse::<u32>()) {
        (Ok(_), Ok(process)) => format!("in use by another agent (process {process})"),
        _ => "in use by another agent".to_owned(),
    }
}

fn read_node_id(path: &Path) -> Result<Option<String>, DataDirError> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(source) if source.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(data_dir_error(path, source.to_string())),
    };
    let mut text = String::new();
    file.take(MAX_NODE_ID_BYTES)
        .read_to_string(&mut text)
        .map_err(|source| data_dir_error(path, source.to_string()))?;
    let id = Uuid::try_parse(text.trim()).map_err(|_| data_dir_error(path, "does not hold a UUID"))?;
    Ok(Some(id.hyphenated().to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    #[cfg(target_os = "linux")]
    use crate::simulation::VolatileDisk;

    const FRESH: Uuid = Uuid::from_u128(0x1111_2222_3333_4444_5555_6666_7777_8888);
    const OTHER: Uuid = Uuid::from_u128(0x9999_2222_3333_4444_5555_6666_7777_8888);

    fn reason(error: DataDirError) -> String {
        error.to_string()
    }

    #[test]
    fn node_id_is_made_once_and_kept() {
        let directory = tempfile::tempdir().unwrap();
        let first = DataDir::open(directory.path()).unwrap().node_id(None, FRESH).unwrap();
        let second = DataDir::open(directory.path()).unwrap().node_id(None, OTHER).unwrap();
        assert_eq!(first, FRESH.to_string());
        assert_eq!(second, first);
    }

    #[test]
    fn configured_node_id_wins_and_leaves_the_kept_one() {
        let directory = tempfile::tempdir().unwrap();
        let data = DataDir::open(directory.path()).unwrap();
        let kept = data.node_id(None, FRESH).unwrap();
        assert_eq!(
            data.node_id(Some("ABCDEF01-2222-3333-4444-555566667777"), OTHER).unwrap(),
            "abcdef01-2222-3333-4444-555566667777"
        );
        assert_eq!(data.node_id(None, OTHER).unwrap(), kept);
    }

    #[test]
    fn corrupt_node_id_is_refused_and_left_as_it_is() {
        let long = "1".repeat(100_000);
        for bytes in [&b""[..], b"garbage", b"11112222-3333", b"\xff\xfe", long.as_bytes()] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("node-id");
            fs::write(&path, bytes).unwrap();
            let error = DataDir::open(directory.path()).unwrap().node_id(None, FRESH).unwrap_err();
            assert!(reason(error).contains("node-id"));
            assert_eq!(fs::read(&path).unwrap(), bytes);
        }
    }

    #[test]
    fn second_agent_is_refused_until_the_first_is_gone() {
        let directory = tempfile::tempdir().unwrap();
        let first = DataDir::open(directory.path()).unwrap();
        let text = reason(DataDir::open(directory.path()).unwrap_err());
        assert!(text.contains(directory.path().to_str().unwrap()), "{text}");
        // Windows lets nobody else read a locked file.
        assert!(cfg!(windows) || text.contains(&format!("process {}", std::process::id())), "{text}");
        drop(first);
        DataDir::open(directory.path()).unwrap();
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_error_for_an_unusable_directory_names_its_path() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        fs::write(&file, "mine").unwrap();
        // Root can write almost anywhere, so `/proc` stands for an unwritable directory.
        let cases = [
            (file.clone(), "not a directory"),
            (file.join("below"), "cannot be created"),
            (PathBuf::from("/proc/usher"), "cannot be created"),
            (PathBuf::from("/proc"), "lock file"),
        ];
        for (path, expected) in cases {
            let text = reason(DataDir::open(&path).unwrap_err());
            assert!(text.contains(path.to_str().unwrap()) && text.contains(expected), "{text}");
        }
        assert_eq!(fs::read_to_string(&file).unwrap(), "mine");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_new_directory_and_its_node_id_survive_a_power_loss() {
        let disk = VolatileDisk::empty();
        let node_id =
            |disk: &VolatileDisk, new| DataDir::open(&disk.path().join("a/b")).unwrap().node_id(None, new).unwrap();
        node_id(&disk, FRESH);
        disk.acknowledge();
        for loss in disk.power_losses() {
            loss.assert_recovered(&node_id(&loss.disk, OTHER), &[OTHER.to_string(), FRESH.to_string()]);
        }
    }

    #[test]
    #[cfg(unix)]
    fn access_of_other_users_is_removed() {
        use std::os::unix::fs::PermissionsExt as _;
        let directory = tempfile::tempdir().unwrap();
        let (raft, file) = (directory.path().join("raft"), directory.path().join("raft/log.mark"));
        fs::create_dir(&raft).unwrap();
        fs::write(&file, "secret").unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        fs::set_permissions(&raft, fs::Permissions::from_mode(0o755)).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
        create_private_directory(&raft).unwrap();
        assert_eq!((mode(&raft), mode(&file)), (0o700, 0o600));
    }

    /// Uses more files than are open at once. Each is synced under its temporary name.
    #[test]
    #[cfg(target_os = "linux")]
    fn every_file_of_a_batch_is_synced_before_it_has_its_name() {
        let disk = VolatileDisk::empty();
        let names = (0..MAX_UNSYNCED_FILES + 3).map(|number| format!("{number:03}"));
        let staged = StagedFile::write(names.clone().map(|name| (disk.path().join(name), "x")).collect()).unwrap();
        assert_eq!(disk.unsynced(), names.map(|name| format!("name {name}.tmp")).collect::<Vec<_>>());
        drop(staged);
        assert_eq!(fs::read_dir(disk.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_file_is_replaced_whole_and_nothing_stays_beside_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x");
        write_atomically(&path, b"first").unwrap();
        write_atomically(&path, b"2").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"2");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        assert!(write_atomically(&directory.path().join("no/x"), b"").is_err());
    }
}
