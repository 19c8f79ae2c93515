//! Renames and removals. Each is durable once its directory is synced. Stored files change their names only through here, so
//! that tests can cut the power before each step (`simulation::VolatileDisk`).

use std::{fs, io, path::Path};

use super::system;

/// Renames a file or directory, replacing a file at `to`.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    mark_crash_point(to.as_ref());
    system::rename(from, to)
}

pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    mark_crash_point(path.as_ref());
    fs::remove_file(path)
}

/// Lets a test cut the power before `path` changes.
pub(super) fn mark_crash_point(#[cfg_attr(not(feature = "simulation"), expect(unused_variables))] path: &Path) {
    #[cfg(feature = "simulation")]
    crate::simulation::mark_crash_point(path);
}
