//! Changes of the names in a directory, which are durable once it is synced. Stored files change their names only through
//! here, so that tests can cut the power before each step (`simulation::VolatileDisk`).

use std::{fs, io, path::Path};

use super::system;

/// Creates a directory that only its owner can open. It must not exist, and its parent must.
pub fn create_owner_only_directory(path: &Path) -> io::Result<()> {
    mark_crash_point(path);
    system::create_owner_only_directory(path)
}

/// Renames a file or directory, replacing a file at `to`.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    mark_crash_point(to.as_ref());
    system::rename(from, to)
}

pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    mark_crash_point(path.as_ref());
    fs::remove_file(path)
}

/// Removes a directory with its content.
pub fn remove_directory(path: &Path) -> io::Result<()> {
    mark_crash_point(path);
    fs::remove_dir_all(path)
}

/// Lets a test cut the power before `path` changes.
pub(super) fn mark_crash_point(#[cfg_attr(not(feature = "simulation"), expect(unused_variables))] path: &Path) {
    #[cfg(feature = "simulation")]
    crate::simulation::mark_crash_point(path);
}
