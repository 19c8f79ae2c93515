//! Syncs of files. On macOS the standard library uses `F_FULLFSYNC`, which network shares refuse: these get an `fsync`.

use std::{fs::File, io};

use crate::system::IS_LINUX;

/// Writes the content and the metadata of a file to its disk.
pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all().or_else(|error| if IS_LINUX { Err(error) } else { fall_back(file, error) })
}

/// Like [`sync_all`], but may omit metadata that is not needed to read the content.
pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data().or_else(|error| if IS_LINUX { Err(error) } else { fall_back(file, error) })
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
}
