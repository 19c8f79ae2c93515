//! Calls for files in place of Linux's own.

use std::{fs, io, path::Path};

use super::names::{mark_crash_point, remove_file, rename};

#[cfg(not(linux))]
pub enum DirectoryWatch {}

#[cfg(not(linux))]
impl DirectoryWatch {
    pub fn open() -> io::Result<Self> {
        Err(crate::system::unavailable("watching a directory"))
    }

    pub fn add(&self, _directory: &Path) -> io::Result<()> {
        match *self {}
    }

    pub async fn next(&self) -> io::Result<()> {
        match *self {}
    }
}

#[cfg(not(linux))]
pub enum FileLease {}

#[cfg(not(linux))]
impl FileLease {
    pub fn has_writer(_: &std::fs::File) -> bool {
        false
    }

    pub fn try_acquire(_file: &fs::File) -> io::Result<Self> {
        Err(crate::system::unavailable("a lease on a file"))
    }
}

/// Swaps two files; `path` is never missing meanwhile. `Unsupported` if the file system has no hard links. A crash may
/// leave a third file, whose name ends as that of `temporary` does.
pub(crate) fn exchange(temporary: &Path, path: &Path) -> io::Result<()> {
    let old = temporary.with_extension("old").with_added_extension(temporary.extension().unwrap_or_default());
    let _missing = remove_file(&old);
    mark_crash_point(&old);
    match fs::hard_link(path, &old) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(io::ErrorKind::Unsupported.into()),
        linked => linked?,
    }
    rename(temporary, path).inspect_err(|_| drop(remove_file(&old)))?;
    rename(&old, temporary).inspect_err(|_| drop(rename(&old, path)))
}

/// The sync does all the work.
#[cfg(not(linux))]
pub(crate) fn start_write_back(_: &fs::File) {}
