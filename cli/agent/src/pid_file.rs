//! File that holds the agent's process ID while it runs.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// A larger file is not replaced.
const MAX_BYTES: u64 = 16;

/// A written pid file. It is removed on drop.
#[derive(Debug)]
pub(crate) struct PidFile(PathBuf);

impl PidFile {
    /// Writes this process's ID to `path`, replacing the file of a killed agent.
    pub(crate) fn write(path: &Path) -> io::Result<Self> {
        if path.is_dir() {
            return Err(io::Error::from(io::ErrorKind::IsADirectory));
        }
        if fs::metadata(path).is_ok_and(|known| known.len() > MAX_BYTES) {
            return Err(io::Error::other("it exists and has other content than a process ID"));
        }
        fs::write(path, std::process::id().to_string())?;
        Ok(Self(path.to_owned()))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // The file may be gone already.
        let _gone = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("usher.pid");
        let file = PidFile::write(&path).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), std::process::id().to_string());
        drop(file);
        assert!(!path.exists());
        assert!(PidFile::write(directory.path()).is_err());
        fs::write(&path, "data_dir = \"/var/lib/usher\"").unwrap();
        assert!(PidFile::write(&path).is_err() && path.exists());
    }
}
