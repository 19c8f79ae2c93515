//! The directory `backups` of a server.
//!
//! A backup is written under another name, and synced as it grows: the Raft log's own syncs may have to wait for it. It is
//! given up if it would take the space that the server needs.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use usher_platform::{
    datadir::{create_file, create_private_directory, free_space, remove_durably, sync_directory},
    fs::{rename, sync_all, sync_data},
};

use super::{
    Archive,
    backup_names::{self, BackupName, utc},
};

const UNFINISHED: &str = "unfinished";
const MIB: u64 = 1024 * 1024;
/// Space that stays free for the Raft log, besides that for Raft's next snapshot.
const RESERVE_BYTES: u64 = 256 * MIB;
/// Bytes between two syncs.
const SYNC_BYTES: u64 = MIB;

/// A backup was not written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write a backup to {}: {source}", directory.display())]
pub struct BackupError {
    directory: PathBuf,
    source: io::Error,
}

/// The backups of one server. Only one may be written at a time.
#[derive(Debug)]
pub struct BackupDirectory {
    path: PathBuf,
}

impl BackupDirectory {
    pub fn in_data_dir(data_dir: &Path) -> Self {
        Self { path: data_dir.join("backups") }
    }

    /// Writes a backup, unless the newest one is younger than `interval`, or has the same data. Returns the time until the
    /// next one is due.
    pub fn save_if_due(
        &mut self,
        archive: &Archive,
        interval: Duration,
        now: SystemTime,
    ) -> Result<Duration, BackupError> {
        let newest = self.list(now).map_err(|source| self.error(source))?.into_iter().find(|name| name.is_scheduled);
        let age = newest.and_then(|newest| Duration::try_from(utc(now).duration_since(newest.time)).ok());
        if let Some(age) = age.filter(|age| *age < interval) {
            return Ok(interval.saturating_sub(age));
        }
        let (checksum, size) = archive.measure().map_err(|source| self.error(source))?;
        if newest.is_none_or(|newest| newest.checksum != checksum) {
            let name = BackupName { is_scheduled: true, time: utc(now), checksum };
            self.save(archive, name, size, now).map_err(|source| self.error(source))?;
        }
        Ok(interval)
    }

    /// Writes the state that a restore is about to replace. Returns the absolute path of its file.
    pub fn save_before_restore(&mut self, archive: &Archive, now: SystemTime) -> Result<PathBuf, BackupError> {
        let saved = archive.measure().and_then(|(checksum, size)| {
            self.save(archive, BackupName { is_scheduled: false, time: utc(now), checksum }, size, now)
        });
        saved.and_then(std::path::absolute).map_err(|source| self.error(source))
    }

    fn save(&self, archive: &Archive, name: BackupName, state_bytes: u64, now: SystemTime) -> io::Result<PathBuf> {
        create_private_directory(&self.path)?;
        let (unfinished, path) = (self.path.join(UNFINISHED), self.path.join(name.to_string()));
        let file = create_file(&unfinished)?;
        let output = SparingWriter { file, directory: &self.path, reserve: RESERVE_BYTES + state_bytes, allowed: 0 };
        let written = archive.write(output).and_then(|output| sync_all(&output.file));
        if let Err(error) = written.and_then(|()| rename(&unfinished, &path)) {
            return remove_durably(&unfinished).and(Err(error));
        }
        sync_directory(&self.path)?;
        for surplus in backup_names::find_surplus(&self.list(now)?) {
            remove_durably(&self.path.join(surplus.to_string()))?;
        }
        Ok(path)
    }

    /// The backups, the newest first.
    fn list(&self, now: SystemTime) -> io::Result<Vec<BackupName>> {
        let mut names = Vec::new();
        if self.path.try_exists()? {
            for entry in fs::read_dir(&self.path)? {
                names.extend(entry?.file_name().to_str().and_then(BackupName::parse));
            }
        }
        backup_names::sort(&mut names, utc(now));
        Ok(names)
    }

    fn error(&self, source: io::Error) -> BackupError {
        BackupError { directory: self.path.clone(), source }
    }
}

/// Syncs its file in steps, and leaves `reserve` bytes of the disk free.
struct SparingWriter<'a> {
    file: File,
    directory: &'a Path,
    reserve: u64,
    /// Bytes until the next step.
    allowed: u64,
}

impl Write for SparingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.allowed == 0 {
            sync_data(&self.file)?;
            if free_space(self.directory)?.is_some_and(|free| free < self.reserve + SYNC_BYTES) {
                let reason = format!("{} MiB of its disk have to stay free", self.reserve / MIB);
                return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
            }
            self.allowed = SYNC_BYTES;
        }
        let written = self.file.write(bytes)?;
        self.allowed = self.allowed.saturating_sub(written as u64);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use usher_catalog::{
        CatalogState, ChangeSet, CoordinateEntry,
        command::{Command, Registration},
    };

    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    #[test]
    fn a_backup_is_due_after_its_interval_if_the_data_has_changed() {
        let data_dir = tempfile::tempdir().unwrap();
        let mut directory = BackupDirectory::in_data_dir(data_dir.path());
        let mut state = CatalogState::default();
        let register = |node: &str| {
            Command::Register(Registration {
                node: node.into(),
                address: "192.0.2.1".into(),
                ..Registration::default()
            })
        };
        let locate = CoordinateEntry { node: "a".into(), segment: String::new(), coordinate: Default::default() };
        for (minutes, command, due_in, count) in [
            (1, register("a"), 60, 1),
            (21, register("a"), 40, 1),
            (61, Command::UpdateCoordinates(vec![locate]), 60, 1),
            (121, register("b"), 60, 2),
            (131, register("c"), 50, 2),
            (181, Command::mark_revision(), 60, 3),
            (241, Command::mark_revision(), 60, 3),
        ] {
            state.apply(minutes, command, &mut ChangeSet::default()).unwrap();
            state.set_applied_index(minutes);
            let now = SystemTime::UNIX_EPOCH + Duration::from_mins(minutes);
            let next = directory.save_if_due(&Archive::new(&state, Vec::new(), minutes, now), HOUR, now).unwrap();
            assert_eq!((next, directory.list(now).unwrap().len()), (Duration::from_mins(due_in), count), "{minutes}");
        }
    }
}
