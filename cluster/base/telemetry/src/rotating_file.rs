//! A log file that is rotated by size and age.
//!
//! `log_file = "/var/log/usher/"` writes `/var/log/usher/usher.log`, `"/var/log/a.txt"` that file. Rotated files have
//! the time in nanoseconds in their names: `usher-1795342828123456789.log`. The time is an argument.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{self, Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use usher_platform::fs::{FileExt as _, IfExists, create, set_mode};

/// Permissions of a log file.
const LOG_MODE: u32 = 0o640;
/// Names tried for a rotated file before giving up; each is one nanosecond later.
const NAME_ATTEMPTS: u128 = 1_000;

/// Pause after a rotation has failed. Lines are appended to the current file meanwhile.
const ROTATION_RETRY: Duration = Duration::from_secs(60);

/// Path and rotation of the log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRotation {
    /// The path as configured: a file, or a directory (ending in `/`).
    pub path: String,
    /// Bytes after which the file is rotated; 0 for no limit.
    pub max_bytes: u64,
    pub max_age: Duration,
    /// Number of rotated files to keep; 0 for all, negative for none.
    pub max_files: i64,
}

/// An open log file.
#[derive(Debug)]
pub(crate) struct RotatingFile {
    rotation: LogRotation,
    mode: u32,
    file: File,
    written: u64,
    /// Creation time of the file.
    begun: SystemTime,
    /// Time of the last rotation, if it failed.
    failed_rotation: Option<SystemTime>,
    /// The last line may be incomplete.
    is_torn: bool,
}

impl RotatingFile {
    /// Opens the file. Its previous content stays.
    pub(crate) fn open(rotation: LogRotation, now: SystemTime) -> io::Result<Self> {
        Self::open_with_mode(rotation, LOG_MODE, now)
    }

    /// Like [`Self::open`], with other permissions. A file that exists gets them, too.
    pub(crate) fn open_private(rotation: LogRotation, mode: u32, now: SystemTime) -> io::Result<Self> {
        let opened = Self::open_with_mode(rotation, mode, now)?;
        if opened.file.metadata()?.is_file() {
            let (directory, name, ..) = opened.rotation.file_names();
            set_mode(&directory.join(name), mode)?;
        }
        Ok(opened)
    }

    fn open_with_mode(rotation: LogRotation, mode: u32, now: SystemTime) -> io::Result<Self> {
        let file = rotation.open(mode)?;
        let metadata = file.metadata()?;
        let written = metadata.len();
        // Not every file system records the creation time.
        let begun = metadata.created().ok().filter(|created| written > 0 && *created < now).unwrap_or(now);
        let mut last = *b"\n";
        if let Some(at) = written.checked_sub(1) {
            file.read_exact_at(&mut last, at)?;
        }
        Ok(Self { rotation, mode, file, written, begun, failed_rotation: None, is_torn: last != *b"\n" })
    }

    /// Writes a line, after a rotation if one is due. An error does not prevent writing the next line.
    pub(crate) fn write_line(&mut self, line: &str, now: SystemTime) -> io::Result<()> {
        let too_large = self.rotation.max_bytes > 0 && self.written >= self.rotation.max_bytes;
        let too_old = now.duration_since(self.begun).is_ok_and(|age| age >= self.rotation.max_age);
        let has_just_failed = |at| now.duration_since(at).is_ok_and(|ago| ago < ROTATION_RETRY);
        if (too_large || too_old) && !self.failed_rotation.is_some_and(has_just_failed) {
            let rotated = self.rotate(now);
            if let Err(error) = &rotated
                && self.failed_rotation.is_none()
            {
                let path = &self.rotation.path;
                tracing::error!(target: "agent", path, %error, "Cannot rotate a log file: it keeps growing");
            }
            self.failed_rotation = rotated.is_err().then_some(now);
        }
        let line = format!("{}{line}\n", if self.is_torn { "\n" } else { "" });
        self.is_torn = true;
        self.file.write_all(line.as_bytes())?;
        self.is_torn = false;
        self.written += line.len() as u64;
        Ok(())
    }

    fn rotate(&mut self, now: SystemTime) -> io::Result<()> {
        self.rotation.archive_current(now)?;
        self.file = self.rotation.open(self.mode)?;
        self.written = 0;
        self.begun = now;
        self.is_torn = false;
        self.rotation.prune()
    }
}

impl LogRotation {
    /// Returns the directory, the name of the current file, and the prefix and suffix of rotated files.
    fn file_names(&self) -> (PathBuf, String, String, String) {
        let (directory, name) = self.path.split_at(self.path.rfind(path::is_separator).map_or(0, |at| at + 1));
        let directory = if directory.is_empty() { "." } else { directory };
        let name = if name.is_empty() { "usher.log" } else { name };
        let (stem, extension) = match name.rsplit_once('.') {
            Some((stem, extension)) if !stem.is_empty() => (stem, extension),
            _ => (name, "log"),
        };
        (PathBuf::from(directory), name.to_owned(), format!("{stem}-"), format!(".{extension}"))
    }

    fn open(&self, mode: u32) -> io::Result<File> {
        let (directory, name, ..) = self.file_names();
        fs::create_dir_all(&directory)?;
        create(&directory.join(name), IfExists::Append, mode)
    }

    /// Renames the current file to that of a rotated one. Does nothing if it was removed, or is not a regular file
    /// (`/dev/stdout`).
    fn archive_current(&self, now: SystemTime) -> io::Result<()> {
        let (directory, name, before, after) = self.file_names();
        let written = directory.join(name);
        if !fs::symlink_metadata(&written).is_ok_and(|it| it.is_file()) {
            return Ok(());
        }
        let stamp = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let names = (0..NAME_ATTEMPTS).map(|attempt| directory.join(format!("{before}{}{after}", stamp + attempt)));
        let free = names.into_iter().find(|path| !path.exists()).ok_or(io::ErrorKind::AlreadyExists)?;
        fs::rename(written, free)
    }

    /// Removes the oldest rotated files beyond `max_files`.
    fn prune(&self) -> io::Result<()> {
        let keep = match self.max_files {
            0 => return Ok(()),
            ..0 => 0,
            some => usize::try_from(some).unwrap_or(usize::MAX),
        };
        let (directory, _, before, after) = self.file_names();
        let mut stamped: Vec<(u128, PathBuf)> = Vec::new();
        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            if let Some(stamp) = stamp_of(&path, &before, &after) {
                stamped.push((stamp, path));
            }
        }
        stamped.sort_unstable();
        let excess = stamped.len().saturating_sub(keep);
        for (_, path) in stamped.into_iter().take(excess) {
            fs::remove_file(path)?;
        }
        Ok(())
    }
}

fn stamp_of(path: &Path, before: &str, after: &str) -> Option<u128> {
    path.file_name()?.to_str()?.strip_circumfix(before, after)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rotation(path: String) -> LogRotation {
        LogRotation { path, max_bytes: 10, max_age: Duration::from_secs(60), max_files: 2 }
    }

    fn names(directory: &Path) -> Vec<String> {
        let mut names: Vec<String> =
            fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn names_by_path() {
        for (path, directory, name, before, after) in [
            ("/var/log/", "/var/log", "usher.log", "usher-", ".log"),
            ("/var/log/a", "/var/log", "a", "a-", ".log"),
            ("/var/log/a.b.txt", "/var/log", "a.b.txt", "a.b-", ".txt"),
            ("a.log", ".", "a.log", "a-", ".log"),
            ("/a.log", "/", "a.log", "a-", ".log"),
        ] {
            let expected = (directory.into(), name.into(), before.into(), after.into());
            assert_eq!(rotation(path.into()).file_names(), expected, "{path}");
        }
    }

    #[test]
    fn a_new_file_when_too_large_or_too_old_and_old_ones_go() {
        let directory = tempfile::tempdir().unwrap();
        let path = format!("{}/logs/", directory.path().display());
        let mut file = RotatingFile::open(rotation(path), at(1)).unwrap();
        let logs = directory.path().join("logs");
        file.write_line("0123456789", at(2)).unwrap();
        assert_eq!(names(&logs), ["usher.log"]);
        file.write_line("too large", at(3)).unwrap();
        assert_eq!(names(&logs), ["usher-3000000000.log", "usher.log"]);
        file.write_line("too old", at(63)).unwrap();
        file.write_line("x", at(123)).unwrap();
        assert_eq!(names(&logs), ["usher-123000000000.log", "usher-63000000000.log", "usher.log"]);
        let text = |name: &str| fs::read_to_string(logs.join(name)).unwrap();
        assert_eq!((text("usher-63000000000.log"), text("usher.log")), ("too large\n".into(), "x\n".into()));
    }

    #[test]
    #[cfg(unix)]
    fn the_next_process_goes_on_where_the_last_one_ended() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.txt");
        let open = |at| RotatingFile::open(rotation(path.display().to_string()), at).unwrap();
        open(at(1)).write_line("one", at(1)).unwrap();
        fs::write(&path, "one\ntw").unwrap();
        let mut file = open(at(2));
        file.write_line("three", at(2)).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "one\ntw\nthree\n");
        // Other programs may remove the file, too.
        fs::remove_file(&path).unwrap();
        file.write_line("four", at(3)).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "four\n");
        let link = directory.path().join("link");
        std::os::unix::fs::symlink(&path, &link).unwrap();
        let mut linked = RotatingFile::open(rotation(link.display().to_string()), at(4)).unwrap();
        linked.write_line("0123456789", at(4)).unwrap();
        linked.write_line("five", at(5)).unwrap();
        assert_eq!(names(directory.path()), ["a.txt", "link"]);
    }

    #[test]
    fn writing_goes_on_if_the_file_cannot_be_renamed() {
        let directory = tempfile::tempdir().unwrap();
        // With a timestamp the name is too long.
        let path = directory.path().join("a".repeat(250));
        let mut file = RotatingFile::open(rotation(path.display().to_string()), at(1)).unwrap();
        for second in [2, 3, 100] {
            file.write_line("0123456789", at(second)).unwrap();
        }
        assert_eq!(fs::read_to_string(&path).unwrap().lines().count(), 3);
    }

    #[test]
    #[cfg(unix)]
    fn reopening_keeps_the_age_of_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.log");
        fs::write(&path, "old\n").unwrap();
        let later = SystemTime::now() + Duration::from_secs(61);
        RotatingFile::open(rotation(path.display().to_string()), later).unwrap().write_line("new", later).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "new\n");
    }

    #[test]
    fn a_path_that_cannot_be_made_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        fs::write(&file, "").unwrap();
        assert!(RotatingFile::open(rotation(format!("{}/x/", file.display())), at(1)).is_err());
    }
}
