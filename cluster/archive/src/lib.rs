//! Snapshot archives: the catalog as a file in Consul's format, which Consul's clients can verify, and back.
//!
//! ```text
//!   CatalogState ─► Archive::write ─► gzip( tar( meta.json, state.bin, SHA256SUMS ) ) ─► the caller
//!   file ─► check (every checksum, every record) ─► pieces ─► commands of the log ─► catalog
//! ```
//!
//! `state.bin` has the format of Raft's own snapshots; Consul's format can be read, too (`consul`). Neither direction
//! holds the whole archive in memory: writing reads from an immutable version of the catalog, restoring from the file.
//! All calls block.
//!
//! [`BackupDirectory`] has the archives that a server keeps of itself.
//!
//! `meta.json` has a version that Consul's servers refuse: they would crash on a state that they cannot read.

#![forbid(unsafe_code)]

mod backup_directory;
mod backup_names;
mod consul;
mod read;
#[cfg(test)]
mod tests;
mod write;

use serde::{Deserialize, Serialize};

pub use self::{
    backup_directory::{BackupDirectory, BackupError},
    consul::{SkippedRecords, resolve_data_dir},
    read::{ArchiveError, CheckedArchive, DumpedRecord, check, dump, inspect, read_pieces},
    write::Archive,
};

const META: &str = "meta.json";
const STATE: &str = "state.bin";
const SUMS: &str = "SHA256SUMS";

/// Metadata of an archive, in Consul's format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ArchiveInfo {
    /// Format version of the state. Usher's is one that Consul's servers refuse, as they would crash on its state.
    pub version: u64,
    /// Term, index and time.
    #[serde(rename = "ID")]
    pub id: String,
    /// Index of the last change, as clients see it.
    pub index: u64,
    /// Raft term in which the snapshot was taken.
    pub term: u64,
    /// Bytes of the state.
    pub size: u64,
}
