//! A batch of registration files in one file, written before the files are changed. After a crash in between, the next
//! start repeats the batch, so that a registration of several files counts as a whole or not at all.
//!
//! Batches that are safe in the order in which their files are changed have none: new services, and removals.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use usher_platform::datadir::{remove_durably, write_atomically};

/// Name of the file in the data directory.
const FILE: &str = "registrations.journal";

/// New contents of files by name. `None` removes a file.
pub(crate) type FileContents = BTreeMap<String, Option<String>>;

/// Changes of the files in `services/`, `checks/` and `draining/`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FileBatch {
    pub(crate) services: FileContents,
    pub(crate) checks: FileContents,
    #[serde(skip_serializing_if = "FileContents::is_empty")]
    pub(crate) draining: FileContents,
}

/// Place of the journal.
#[derive(Clone, Debug)]
pub(crate) struct Journal {
    path: PathBuf,
}

impl Journal {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self { path: data_dir.join(FILE) }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes a batch. From now on a crash does not lose it.
    pub(crate) fn write(&self, encoded_batch: &str) -> io::Result<()> {
        write_atomically(&self.path, encoded_batch.as_bytes())
    }

    /// Whether a batch was begun and perhaps not finished.
    pub(crate) fn exists(&self) -> io::Result<bool> {
        self.path.try_exists()
    }

    /// Removes the batch, which is done or undone. A later start must not repeat it over newer files.
    pub(crate) fn remove(&self) -> io::Result<()> {
        remove_durably(&self.path)
    }
}
