//! Files: private ones, durable renames, allocated space, offsets, and the usage of a disk.
//!
//! Permissions are Unix modes. On Windows a mode that denies others reading becomes an access list with the user, the
//! administrators and the system; any other mode leaves the file to its directory's list.
//!
//! A sync is `fsync` on Linux, `F_FULLFSYNC` on macOS, `FlushFileBuffers` on Windows.

mod disk_usage;
mod fallback;
mod names;
#[cfg(any(windows, test))]
mod retry;
mod sync;

use std::{fs::File, io, path::Path};

pub(crate) use self::system::{open_directory, restrict_to_owner};
pub use self::{
    disk_usage::DiskUsage,
    names::{create_owner_only_directory, remove_directory, remove_file, rename},
    sync::{sync_all, sync_data},
    system::{FileExt, allocate, allocated_bytes, disk_usage, file_identity, set_mode, set_owner},
};

cfg_select! {
    linux => {
        mod linux;
        pub use self::linux::{DirectoryWatch, FileLease};
        pub(crate) use self::linux::{exchange, start_write_back};
    }
    _ => {
        pub use self::fallback::{DirectoryWatch, FileLease};
        pub(crate) use self::fallback::{exchange, start_write_back};
    }
}
cfg_select! {
    unix => {
        mod unix;
        use self::unix as system;
    }
    windows => {
        mod windows;
        use self::windows as system;
    }
}

/// The mode of a file that only its owner can read.
pub const PRIVATE: u32 = 0o600;

/// The treatment of a file that exists already. It keeps its permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfExists {
    Fail,
    Truncate,
    Keep,
    Append,
}

/// Opens a file for reading and writing. A new one has `mode` from its first moment.
pub fn create(path: &Path, if_exists: IfExists, mode: u32) -> io::Result<File> {
    names::mark_crash_point(path);
    let mut options = File::options();
    options.read(true).create(true).create_new(if_exists == IfExists::Fail).truncate(if_exists == IfExists::Truncate);
    options.write(if_exists != IfExists::Append).append(if_exists == IfExists::Append);
    system::open(&mut options, path, if_exists == IfExists::Fail, mode)
}

/// Opens a file for reading. If it is a FIFO or a device, neither this call nor a read waits.
pub fn open_without_waiting(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::custom_flags(&mut options, libc::O_NONBLOCK | libc::O_NOCTTY);
    options.read(true).open(path)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_that_exists_is_refused_emptied_kept_or_continued() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x");
        let written = |if_exists| {
            fs::write(&path, "old").unwrap();
            io::Write::write_all(&mut create(&path, if_exists, PRIVATE)?, b"N")?;
            fs::read_to_string(&path)
        };
        assert_eq!(written(IfExists::Fail).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        let texts = [IfExists::Truncate, IfExists::Keep, IfExists::Append].map(|it| written(it).unwrap());
        assert_eq!(texts, ["N", "Nld", "oldN"]);
        create(&directory.path().join("new"), IfExists::Fail, PRIVATE).unwrap();
    }

    #[test]
    fn an_allocated_file_is_written_at_offsets() {
        let directory = tempfile::tempdir().unwrap();
        let file = create(&directory.path().join("x"), IfExists::Fail, PRIVATE).unwrap();
        allocate(&file, 1 << 20).unwrap();
        file.write_all_at(b"late", 4096).unwrap();
        file.write_all_at(b"early", 0).unwrap();
        let mut read = [1; 6];
        file.read_exact_at(&mut read, 4095).unwrap();
        assert_eq!((&read, file.metadata().unwrap().len()), (b"\0late\0", 1 << 20));
        assert_eq!(file.read_exact_at(&mut read, (1 << 20) - 1).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        let usage = disk_usage(directory.path()).unwrap();
        assert!(usage.used >= 1 << 20 && (1..usage.total).contains(&usage.free), "{usage:?}");
    }

    #[test]
    fn files_are_exchanged_and_replaced_while_they_are_open() {
        let directory = tempfile::tempdir().unwrap();
        let [new, path] = ["x.tmp", "x"].map(|name| directory.path().join(name));
        let texts = || [&new, &path].map(|path| fs::read_to_string(path).unwrap_or_default());
        fs::write(&new, "new").unwrap();
        assert_eq!(exchange(&new, &path).unwrap_err().kind(), io::ErrorKind::NotFound);
        fs::write(&path, "old").unwrap();
        exchange(&new, &path).unwrap();
        assert_eq!((texts(), fs::read_dir(directory.path()).unwrap().count()), (["old", "new"].map(String::from), 2));
        let _open = File::open(&new).unwrap();
        rename(&new, &path).unwrap();
        assert_eq!(texts(), ["", "old"]);
    }
}
