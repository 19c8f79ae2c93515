//! A small text file in which an agent remembers one value for its next start, and which it can do without.

use std::{
    fmt::Display,
    fs, io,
    path::{Path, PathBuf},
    str::FromStr,
};

use super::{StagedFile, read_optional, remove_durably, write_atomically};
use crate::blocking;

/// Without a data directory it is always missing, and writes succeed without effect.
#[derive(Clone, Debug)]
pub struct StateFile {
    path: Option<PathBuf>,
    is_synced: bool,
}

impl StateFile {
    /// A file whose changes outlast a loss of power.
    pub fn synced(data_dir: Option<&Path>, name: &str) -> Self {
        Self { path: data_dir.map(|data_dir| data_dir.join(name)), is_synced: true }
    }

    /// A file whose changes outlast only the process.
    pub fn unsynced(data_dir: Option<&Path>, name: &str) -> Self {
        Self { is_synced: false, ..Self::synced(data_dir, name) }
    }

    /// A file that cannot be read or parsed is logged, and counts as missing.
    pub async fn read<T: FromStr<Err: Display> + Send + 'static>(&self) -> Option<T> {
        let path = self.path.clone()?;
        blocking::run(move || read_optional(&path)).await.ok()?
    }

    /// Like [`Self::read`], on the calling thread.
    pub fn read_blocking<T: FromStr<Err: Display>>(&self) -> Option<T> {
        read_optional(self.path.as_ref()?)
    }

    /// Replaces the content atomically, or removes the file. The change goes on if the future is dropped.
    pub async fn set(&self, content: Option<String>) -> io::Result<()> {
        let Self { path: Some(path), is_synced } = self.clone() else { return Ok(()) };
        let change = move || match content {
            Some(text) if is_synced => write_atomically(&path, text.as_bytes()),
            Some(text) => StagedFile::write_unsynced(&path, text.as_bytes())?.publish(),
            None if is_synced => remove_durably(&path),
            None if path.try_exists()? => fs::remove_file(&path),
            None => Ok(()),
        };
        blocking::run(change).await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_value_is_kept_until_it_is_removed_or_damaged() {
        let directory = tempfile::tempdir().unwrap();
        for file in [StateFile::synced, StateFile::unsynced].map(|new| new(Some(directory.path()), "state")) {
            for (content, expected) in
                [(None, None), (Some("7"), Some(7)), (Some("x"), None), (Some("8"), Some(8)), (None, None)]
            {
                file.set(content.map(str::to_owned)).await.unwrap();
                assert_eq!(file.read::<u8>().await, expected);
            }
        }
    }
}
