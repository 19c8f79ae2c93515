//! Syncs of files and directories. All of the product's go through here, which clippy enforces, so that tests can cut the
//! power at each (`simulation::VolatileDisk`).
//!
//! On macOS the standard library uses `F_FULLFSYNC`, which network shares refuse: these get an `fsync`.

#![allow(clippy::disallowed_methods, reason = "the one place for them")]

use std::{fs::File, io};

use crate::system::IS_LINUX;

/// Writes the content and the metadata of a file to its disk.
pub fn sync_all(file: &File) -> io::Result<()> {
    sync_with(File::sync_all, file)
}

/// Like [`sync_all`], but may omit metadata that is not needed to read the content.
pub fn sync_data(file: &File) -> io::Result<()> {
    sync_with(File::sync_data, file)
}

fn sync_with(sync: fn(&File) -> io::Result<()>, file: &File) -> io::Result<()> {
    #[cfg(feature = "simulation")]
    if crate::simulation::simulate_sync(file) {
        return Ok(());
    }
    sync(file).or_else(|error| if IS_LINUX { Err(error) } else { fall_back(file, error) })
}

/// No other error is retried: a second sync can succeed although the first has lost data.
#[cfg(unix)]
fn fall_back(file: &File, error: io::Error) -> io::Result<()> {
    if error.raw_os_error() == Some(libc::ENOTSUP) { Ok(rustix::fs::fsync(file)?) } else { Err(error) }
}

#[cfg(windows)]
fn fall_back(_: &File, error: io::Error) -> io::Result<()> {
    Err(error)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsupported_sync_is_replaced() {
        let file = tempfile::tempfile().unwrap();
        let after = |code| fall_back(&file, io::Error::from_raw_os_error(code)).map_err(|error| error.raw_os_error());
        assert_eq!(after(libc::ENOTSUP), Ok(()));
        assert_eq!(after(libc::EIO), Err(Some(libc::EIO)));
    }

    /// Only the kernel knows that a pipe cannot be synced.
    #[test]
    fn a_sync_reaches_the_kernel_and_reports_its_error() {
        let pipe = File::from(std::os::fd::OwnedFd::from(io::pipe().unwrap().1));
        assert!(sync_all(&pipe).is_err());
        assert!(sync_data(&pipe).is_err());
    }
}
