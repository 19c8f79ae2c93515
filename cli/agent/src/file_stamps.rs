//! Detects whether files have changed since they were read.

use std::{fs, path::PathBuf, time::SystemTime};

/// Files with their stamps. `None` stands for a file that cannot be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileStamps(Vec<(PathBuf, Option<Written>)>);

/// Modification time, size in bytes and identity.
type Written = (SystemTime, u64, u64);

impl FileStamps {
    /// Current stamps of the files. Reads from the disk.
    pub(crate) fn read(paths: impl IntoIterator<Item = PathBuf>) -> Self {
        let stamp = |path: PathBuf| {
            let metadata = fs::metadata(&path).ok();
            let written =
                metadata.and_then(|it| Some((it.modified().ok()?, it.len(), usher_platform::fs::file_identity(&it))));
            (path, written)
        };
        Self(paths.into_iter().map(stamp).collect())
    }
}
