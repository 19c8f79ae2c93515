//! An exclusive lock on a file, which is free as soon as it is dropped.

use std::fs::{File, TryLockError};

/// The lock of a file, held by this process.
///
/// Closing the file would not be enough to release it: a child process that another thread is starting shares all open files
/// until its `exec`.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Locks `file` without waiting.
    pub fn try_acquire(file: &File) -> Result<Self, TryLockError> {
        let file = file.try_clone().map_err(TryLockError::Error)?;
        file.try_lock()?;
        Ok(Self(file))
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        if let Err(error) = self.0.unlock() {
            tracing::debug!(%error, "a lock is released only when its file is closed");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_dropped_lock_is_free_while_its_file_is_still_open() {
        let named = tempfile::NamedTempFile::new().unwrap();
        let other = named.reopen().unwrap();
        let lock = FileLock::try_acquire(named.as_file()).unwrap();
        assert_matches!(FileLock::try_acquire(&other), Err(TryLockError::WouldBlock));
        drop(lock);
        FileLock::try_acquire(&other).unwrap();
    }
}
