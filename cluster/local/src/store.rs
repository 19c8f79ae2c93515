//! Registrations on disk: one file each, in `services/` and `checks/` of the data directory, named by the SHA-256 of
//! the id in lower case. A service that is marked as draining has a file in `draining/`.
//!
//! A file has a line `usher <kind> <version> <crc32 of the rest>`, and JSON. A damaged file is an error that names it:
//! starting without an acknowledged registration would be worse than not starting.
//!
//! A batch of changes is written so that a crash at any moment leaves every service with the checks it was acknowledged
//! with: first all bytes are on disk in temporary files, then checks are published, then services; services are removed
//! before checks. Where that order is not enough, because a registration replaces another one, `store_journal` has the
//! batch, and the next start repeats it. A batch that cannot be written, as on a full disk, leaves everything as it was.

use std::{
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use serde::{Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};
use usher_model::fold_case;
use usher_platform::{
    datadir::{DataDirError, StagedFile, create_directory, data_dir_error, is_temporary, sync_directory},
    fs::remove_file,
};

use super::{
    registrations::{FileChange, StoredCheck, StoredDraining, StoredService},
    store_journal::{FileBatch, FileContents, Journal},
};

/// Version of the file format. Files of another version are refused.
const VERSION: u32 = 1;
/// Largest file that is read. Registrations by HTTP are far smaller, so a larger file is not one of Usher's.
const MAX_FILE_BYTES: u64 = 16 * 1024 * 1024;
/// Content of the files that test the disk: one block, since file systems store less in the inode.
const PROBE_BYTES: &[u8] = &[b'\n'; 4096];

/// Directories of the registration files.
#[derive(Clone, Debug)]
pub(crate) struct RegistrationStore {
    services: PathBuf,
    checks: PathBuf,
    draining: PathBuf,
    journal: Journal,
}

/// Saved registrations.
#[derive(Debug, Default)]
pub(crate) struct StoredRegistrations {
    pub(crate) services: Vec<StoredService>,
    pub(crate) checks: Vec<StoredCheck>,
    pub(crate) draining: Vec<StoredDraining>,
}

impl RegistrationStore {
    /// Opens the directories, and creates missing ones. Finishes a batch that a crash interrupted.
    pub(crate) fn open(data_dir: &Path) -> Result<Self, DataDirError> {
        let journal = Journal::new(data_dir);
        let [services, checks, draining] = ["services", "checks", "draining"].map(|name| data_dir.join(name));
        let store = Self { services, checks, draining, journal };
        for directory in store.directories() {
            create_directory(directory).map_err(|source| data_dir_error(directory, source.to_string()))?;
        }
        // Changes that a crashed process has just made are visible, but may not be on disk yet.
        for directory in store.directories().into_iter().chain([data_dir]) {
            sync_directory(directory).map_err(|source| data_dir_error(directory, source.to_string()))?;
        }
        store.finish_batch().map_err(|error| data_dir_error(store.journal.path(), error.to_string()))?;
        Ok(store)
    }

    fn directories(&self) -> [&Path; 3] {
        [&self.services, &self.checks, &self.draining]
    }

    fn finish_batch(&self) -> io::Result<()> {
        if !self.journal.exists()? {
            return Ok(());
        }
        // No size limit applies: a batch has the changes of many callers.
        let batch = decode("batch", &fs::read(self.journal.path())?).map_err(corrupt)?;
        self.apply(&batch)?;
        self.journal.remove()
    }

    /// Reads all registrations.
    pub(crate) fn load(&self) -> Result<StoredRegistrations, DataDirError> {
        let services = load_directory(&self.services, "service", |stored: &StoredService| {
            stored.definition.effective_id().to_string()
        })?;
        let checks = load_directory(&self.checks, "check", |stored: &StoredCheck| stored.spec.id.to_string())?;
        let draining = load_directory(&self.draining, "draining", |stored: &StoredDraining| stored.id.to_string())?;
        Ok(StoredRegistrations { services, checks, draining })
    }

    /// Makes a batch of operations durable, each with its changes. Of several for one file the last one counts.
    pub(crate) fn commit(&self, operations: Vec<Vec<FileChange>>) -> io::Result<()> {
        self.commit_inner(operations).map_err(|error| {
            // Roll back, and sync the restored files. The first error is the one to return.
            let removed = self.journal.remove();
            let synced = self.directories().map(sync_directory);
            for error in synced.into_iter().chain([removed]).filter_map(Result::err) {
                tracing::debug!(target: "agent", %error, "cannot clean up after a failed write of registrations");
            }
            self.with_path(&error)
        })
    }

    /// Writes, syncs and removes a temporary file in each directory that a commit writes to.
    pub(crate) fn probe(&self) -> io::Result<()> {
        let paths = self.directories().map(|it| it.join("probe")).into_iter().chain([self.journal.path().to_owned()]);
        let staged = StagedFile::write(paths.map(|path| (path, PROBE_BYTES)).collect());
        staged.map(drop).map_err(|error| self.with_path(&error))
    }

    fn with_path(&self, error: &io::Error) -> io::Error {
        let parent = self.services.parent().unwrap_or(&self.services);
        io::Error::new(error.kind(), format!("{}: {error}", parent.display()))
    }

    fn commit_inner(&self, operations: Vec<Vec<FileChange>>) -> io::Result<()> {
        let needs_journal = operations.iter().any(|changes| self.needs_journal(changes));
        let batch = batch_of(operations)?;
        if !needs_journal {
            return self.apply(&batch);
        }
        self.journal.write(&encode("batch", &batch)?)?;
        self.apply(&batch)?;
        self.journal.remove()
    }

    /// Whether a crash between the changes of an operation could leave something that was never registered. It cannot if
    /// the operation adds a new service, whose checks count only with it, or only removes one.
    fn needs_journal(&self, changes: &[FileChange]) -> bool {
        let is_new = |change: &FileChange| match change {
            FileChange::WriteService(key, _) => !self.services.join(name_of(key)).exists(),
            FileChange::WriteCheck(key, _) => !self.checks.join(name_of(key)).exists(),
            _ => false,
        };
        let is_removal = |change: &FileChange| {
            matches!(change, FileChange::RemoveService(_) | FileChange::RemoveCheck(_) | FileChange::RemoveDraining(_))
        };
        let adds_service = changes.iter().any(|change| matches!(change, FileChange::WriteService(..)));
        let removes_service = changes.iter().any(|change| matches!(change, FileChange::RemoveService(_)));
        changes.len() > 1
            && !(adds_service && changes.iter().all(is_new))
            && !(removes_service && changes.iter().all(is_removal))
    }

    /// Changes the files. On an error their old contents are restored.
    fn apply(&self, FileBatch { services, checks, draining }: &FileBatch) -> io::Result<()> {
        let mut new_checks =
            StagedFile::write(written(&self.checks, checks).chain(written(&self.services, services)).collect())?;
        let mut new_services = new_checks.split_off(written(&self.checks, checks).count());
        let mut new_marks = StagedFile::write(written(&self.draining, draining).collect())?;
        publish(&self.draining, &mut new_marks)?;
        publish(&self.checks, &mut new_checks)?;
        publish(&self.services, &mut new_services)?;
        remove(&self.services, services)?;
        remove(&self.checks, checks)?;
        remove(&self.draining, draining)?;
        new_checks.into_iter().chain(new_services).chain(new_marks).for_each(StagedFile::commit);
        Ok(())
    }
}

fn batch_of(operations: Vec<Vec<FileChange>>) -> io::Result<FileBatch> {
    let mut batch = FileBatch::default();
    for change in operations.into_iter().flatten() {
        let (files, name, contents) = match change {
            FileChange::WriteService(key, stored) => {
                (&mut batch.services, name_of(&key), Some(encode("service", &*stored)?))
            }
            FileChange::RemoveService(key) => (&mut batch.services, name_of(&key), None),
            FileChange::WriteCheck(key, stored) => (&mut batch.checks, name_of(&key), Some(encode("check", &*stored)?)),
            FileChange::RemoveCheck(key) => (&mut batch.checks, name_of(&key), None),
            FileChange::WriteDraining(id, until) => {
                (&mut batch.draining, name_of(&id), Some(encode("draining", &StoredDraining { id, until })?))
            }
            FileChange::RemoveDraining(id) => (&mut batch.draining, name_of(&id), None),
        };
        files.insert(name, contents);
    }
    Ok(batch)
}

/// Files of a directory that have to be written.
fn written<'a>(directory: &'a Path, files: &'a FileContents) -> impl Iterator<Item = (PathBuf, &'a String)> {
    files.iter().filter_map(|(name, bytes)| Some((directory.join(name), bytes.as_ref()?)))
}

fn publish(directory: &Path, all: &mut [StagedFile]) -> io::Result<()> {
    if all.is_empty() {
        return Ok(());
    }
    all.iter_mut().try_for_each(StagedFile::publish_uncommitted)?;
    sync_directory(directory)
}

fn remove(directory: &Path, files: &FileContents) -> io::Result<()> {
    let mut removed = false;
    for (name, _) in files.iter().filter(|(_, bytes)| bytes.is_none()) {
        match remove_file(directory.join(name)) {
            Ok(()) => removed = true,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    if removed { sync_directory(directory) } else { Ok(()) }
}

fn load_directory<T: DeserializeOwned>(
    directory: &Path,
    kind: &str,
    id_of: impl Fn(&T) -> String,
) -> Result<Vec<T>, DataDirError> {
    let mut all = Vec::new();
    let entries = fs::read_dir(directory).map_err(|source| data_dir_error(directory, source.to_string()))?;
    for entry in entries {
        let path = entry.map_err(|source| data_dir_error(directory, source.to_string()))?.path();
        if is_temporary(&path) {
            remove_file(&path).map_err(|source| data_dir_error(&path, source.to_string()))?;
            continue;
        }
        let Some(name) = path.file_name().and_then(|name| name.to_str()).filter(|name| is_name(name)) else {
            tracing::warn!(target: "agent", path = %path.display(), "Ignoring a file that is not a registration");
            continue;
        };
        let stored: T = load_file(kind, &path).map_err(|error| data_dir_error(&path, error.to_string()))?;
        if name_of(&id_of(&stored)) != name {
            return Err(data_dir_error(&path, format!("not the file of the {kind} \"{}\" it holds", id_of(&stored))));
        }
        all.push(stored);
    }
    Ok(all)
}

fn load_file<T: DeserializeOwned>(kind: &str, path: &Path) -> io::Result<T> {
    let size = fs::metadata(path)?.len();
    if size > MAX_FILE_BYTES {
        return Err(corrupt(format!("corrupt: {size} bytes exceed the limit")));
    }
    decode(kind, &fs::read(path)?).map_err(corrupt)
}

fn corrupt(problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

fn name_of(key: &str) -> String {
    usher_syntax::hex(&Sha256::digest(fold_case(key).as_bytes()))
}

fn is_name(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn encode<T: Serialize>(kind: &str, stored: &T) -> io::Result<String> {
    let body = serde_json::to_string(stored)?;
    Ok(format!("usher {kind} {VERSION} {:08x}\n{body}", crc32fast::hash(body.as_bytes())))
}

fn decode<T: DeserializeOwned>(expected_kind: &str, bytes: &[u8]) -> Result<T, String> {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let head = parts.next().unwrap_or_default();
    let body = parts.next().unwrap_or_default();
    let head = std::str::from_utf8(head).map_err(|_| "corrupt: its first line is not text".to_owned())?;
    let fields: Vec<&str> = head.split(' ').collect();
    let &["usher", kind, version, checksum] = fields.as_slice() else {
        return Err("corrupt: its first line is invalid".to_owned());
    };
    if kind != expected_kind {
        return Err(format!("holds a {kind}, not a {expected_kind}"));
    }
    if version != VERSION.to_string() {
        return Err(format!("of version {version}, but this version of Usher supports {VERSION}"));
    }
    if checksum != format!("{:08x}", crc32fast::hash(body)) {
        return Err("corrupt: its checksum differs".to_owned());
    }
    serde_json::from_slice(body).map_err(|error| format!("corrupt: {error}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use usher_model::{ServiceDefinition, check::CheckSpec};
    use usher_platform::simulation::VolatileDisk;

    use super::*;

    fn service(id: &str) -> FileChange {
        let definition = ServiceDefinition { id: id.into(), name: "web".into(), ..ServiceDefinition::default() };
        FileChange::WriteService(id.into(), Box::new(StoredService { definition }))
    }

    fn check(id: &str) -> FileChange {
        let spec = CheckSpec { id: id.into(), name: "c".to_owned(), ..CheckSpec::default() };
        FileChange::WriteCheck(id.into(), Box::new(StoredCheck { spec, ..StoredCheck::default() }))
    }

    fn store() -> (tempfile::TempDir, RegistrationStore) {
        let directory = tempfile::tempdir().unwrap();
        let store = RegistrationStore::open(directory.path()).unwrap();
        (directory, store)
    }

    fn commit(store: &RegistrationStore, changes: Vec<FileChange>) -> io::Result<()> {
        store.commit(vec![changes])
    }

    fn ids(store: &RegistrationStore) -> (Vec<String>, Vec<String>) {
        let restored = RegistrationStore::load(store).unwrap();
        let mut services: Vec<_> = restored.services.into_iter().map(|it| it.definition.id.to_string()).collect();
        let mut checks: Vec<_> = restored.checks.into_iter().map(|it| it.spec.id.to_string()).collect();
        services.sort();
        checks.sort();
        (services, checks)
    }

    fn only_file(store: &RegistrationStore) -> PathBuf {
        fs::read_dir(&store.services).unwrap().next().unwrap().unwrap().path()
    }

    #[test]
    fn committed_changes_are_loaded() {
        let (_directory, store) = store();
        commit(&store, vec![service("a/b"), service("W2"), check("c1"), check("c2")]).unwrap();
        commit(&store, vec![FileChange::RemoveService("w2".into()), FileChange::RemoveCheck("c1".into())]).unwrap();
        commit(&store, vec![FileChange::RemoveService("never".into())]).unwrap();
        assert_eq!(ids(&store), (vec!["a/b".to_owned()], vec!["c2".to_owned()]));
    }

    /// A crashed process may not have synced the files that it renamed or removed.
    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, which reports the paths of synced files")]
    fn directories_are_synced_when_opened() {
        let disk = VolatileDisk::empty();
        for directory in ["services", "checks"].map(|name| disk.path().join(name)) {
            fs::create_dir(&directory).unwrap();
            fs::write(directory.join("renamed"), "").unwrap();
        }
        RegistrationStore::open(disk.path()).unwrap();
        assert_eq!(disk.unsynced(), Vec::<String>::new());
    }

    /// The ids of services and checks. A check belongs to the service of its first letter, and counts only with it.
    fn registered(disk: &VolatileDisk) -> String {
        let store = RegistrationStore::open(disk.path()).unwrap();
        let (services, mut checks) = ids(&store);
        checks.extend(store.load().unwrap().draining.iter().map(|mark| format!("{}-draining", mark.id)));
        checks.retain(|check| services.iter().any(|service| service.eq_ignore_ascii_case(&check[..1])));
        [services, checks].concat().join(" ")
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, which reports the paths of synced files")]
    fn each_operation_is_whole_or_absent_after_a_power_loss() {
        let remove_check = |id: &str| FileChange::RemoveCheck(id.into());
        let operations = [
            (vec![service("a"), check("a1"), check("a2")], "a a1 a2"),
            (vec![service("A"), check("a3"), remove_check("a1")], "A a2 a3"),
            // A journal that is repeated would bring this check back.
            (vec![remove_check("a3")], "A a2"),
            (vec![service("a")], "a a2"),
            (vec![check("a4"), check("a5")], "a a2 a4 a5"),
            (vec![remove_check("a4"), remove_check("a5")], "a a2"),
            (vec![FileChange::WriteDraining("a".into(), None)], "a a2 a-draining"),
            (
                vec![FileChange::RemoveService("a".into()), remove_check("a2"), FileChange::RemoveDraining("a".into())],
                "",
            ),
            (vec![service("a")], "a"),
        ];
        let disk = VolatileDisk::empty();
        let store = RegistrationStore::open(disk.path()).unwrap();
        let mut states = vec![String::new()];
        for (changes, state) in operations {
            commit(&store, changes).unwrap();
            disk.acknowledge();
            states.push(state.to_owned());
        }
        for loss in disk.power_losses() {
            let found = registered(&loss.disk);
            loss.assert_recovered(&found, &states);
            // The power fails again while the journal is repeated.
            if found == "A a2 a3" {
                loss.disk.power_losses().for_each(|again| assert_eq!(registered(&again.disk), found));
            }
        }
    }

    #[test]
    fn only_batches_that_a_crash_could_tear_have_a_journal() {
        let (_directory, store) = store();
        commit(&store, vec![service("a"), check("a1"), check("a2")]).unwrap();
        let [remove_service, remove_check] =
            [FileChange::RemoveService("a".into()), FileChange::RemoveCheck("a1".into())];
        let cases = [
            (vec![service("b"), check("b1")], false),
            (vec![service("a")], false),
            (vec![remove_service, remove_check.clone()], false),
            (vec![service("a"), check("b1")], true),
            (vec![service("b"), check("a1")], true),
            (vec![check("b1"), check("b2")], true),
            (vec![remove_check, FileChange::RemoveCheck("a2".into())], true),
        ];
        for (changes, expected) in cases {
            assert_eq!(store.needs_journal(&changes), expected, "{changes:?}");
        }
    }

    #[test]
    fn the_last_change_of_a_file_is_meant() {
        let (_directory, store) = store();
        commit(&store, vec![service("a"), FileChange::RemoveService("a".into())]).unwrap();
        commit(&store, vec![FileChange::RemoveCheck("c".into()), check("c")]).unwrap();
        assert_eq!(ids(&store), (vec![], vec!["c".to_owned()]));
    }

    #[test]
    fn a_damaged_file_is_refused_by_name_and_left_as_it_is() {
        let (_directory, store) = store();
        commit(&store, vec![service("a")]).unwrap();
        let path = only_file(&store);
        let whole = fs::read(&path).unwrap();
        let text = String::from_utf8(whole.clone()).unwrap();
        let mut flipped = whole.clone();
        *flipped.last_mut().unwrap() ^= 1;
        let cases: [(Vec<u8>, &str); 6] = [
            (Vec::new(), "first line is invalid"),
            (whole[..whole.len() - 1].to_vec(), "checksum differs"),
            (flipped, "checksum differs"),
            (b"{\"Service\":{}}".to_vec(), "first line is invalid"),
            (text.replace("service 1 ", "service 2 ").into_bytes(), "of version 2"),
            (text.replace("service 1 ", "check 1 ").into_bytes(), "holds a check"),
        ];
        for (bytes, expected) in cases {
            fs::write(&path, &bytes).unwrap();
            let error = RegistrationStore::load(&store).unwrap_err().to_string();
            assert!(error.contains(path.to_str().unwrap()) && error.contains(expected), "{error}");
            assert_eq!(fs::read(&path).unwrap(), bytes);
        }
    }

    #[test]
    fn a_file_under_another_name_is_refused() {
        let (_directory, store) = store();
        commit(&store, vec![service("a")]).unwrap();
        fs::rename(only_file(&store), store.services.join(name_of("b"))).unwrap();
        assert!(RegistrationStore::load(&store).unwrap_err().to_string().contains("not the file of the service \"a\""));
    }

    #[test]
    fn temporary_files_are_removed_and_foreign_ones_left() {
        let (_directory, store) = store();
        let half = store.services.join(format!("{}.tmp", name_of("a")));
        let other = store.services.join("notes.txt");
        fs::write(&half, "half").unwrap();
        fs::write(&other, "mine").unwrap();
        assert_eq!(ids(&store), (vec![], vec![]));
        assert!(!half.exists());
        assert_eq!(fs::read_to_string(&other).unwrap(), "mine");
    }

    /// The last step fails, when all new files are published.
    #[test]
    fn a_batch_that_cannot_be_finished_changes_nothing() {
        let (_directory, store) = store();
        commit(&store, vec![service("a"), check("c")]).unwrap();
        let before = |directory: &Path| {
            let files = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
            files.map(|path| (path.clone(), fs::read(path).ok())).collect::<BTreeMap<_, _>>()
        };
        let (services, checks) = (before(&store.services), before(&store.checks));
        let in_the_way = store.services.join(name_of("x"));
        fs::create_dir(&in_the_way).unwrap();
        let changed = FileChange::WriteCheck("c".into(), Box::default());
        let removed = FileChange::RemoveService("x".into());
        commit(&store, vec![check("d"), changed, service("a"), service("b"), removed]).unwrap_err();
        fs::remove_dir(&in_the_way).unwrap();
        assert_eq!((before(&store.services), before(&store.checks)), (services, checks));
    }

    #[test]
    fn a_batch_that_cannot_be_written_changes_nothing() {
        let (_directory, store) = store();
        commit(&store, vec![service("a"), check("c")]).unwrap();
        // A directory blocks the second temporary file, after the first one was written.
        fs::create_dir(store.services.join(format!("{}.tmp", name_of("b")))).unwrap();
        let refused = commit(&store, vec![check("d"), service("b"), FileChange::RemoveService("a".into())]);
        assert!(refused.is_err());
        fs::remove_dir(store.services.join(format!("{}.tmp", name_of("b")))).unwrap();
        assert_eq!(ids(&store), (vec!["a".to_owned()], vec!["c".to_owned()]));
        assert_eq!(fs::read_dir(&store.checks).unwrap().count(), 1);
    }

    #[test]
    fn every_spelling_of_an_id_has_the_same_file() {
        let (_directory, store) = store();
        commit(&store, vec![service("Web")]).unwrap();
        assert!(only_file(&store).ends_with("4b5e57f6eb2f42b9039b3d1e13929295f231749c510cbe341cd68036d9af97e2"));
        commit(&store, vec![FileChange::RemoveService("WEB".into())]).unwrap();
        assert_eq!(ids(&store), (vec![], vec![]));
    }
}
