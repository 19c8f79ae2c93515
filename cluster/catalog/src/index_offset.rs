//! Maps log indexes to the indexes clients see. They are equal until a snapshot is restored. The indexes in a snapshot are
//! those of another log, and later ones must be above them and above all indexes that clients of this cluster have seen.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The offset, with the last restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IndexOffset {
    /// Added to the index of a log entry.
    #[serde(rename = "ahead")]
    pub(super) offset: u64,
    /// Client index of the last restore; 0 for never.
    #[serde(rename = "restored")]
    pub(super) last_restore_index: u64,
    #[serde(rename = "by")]
    pub(super) last_restore_id: Option<Uuid>,
}

impl IndexOffset {
    /// The index that clients see for a log entry.
    pub(super) fn client_index(&self, entry: u64) -> u64 {
        entry.saturating_add(self.offset)
    }

    /// The offset after `entry` restored a catalog whose last index was `index`.
    pub(super) fn after_restore(&self, entry: u64, index: u64, restore: Uuid) -> Self {
        let restored = self.client_index(entry).max(index.saturating_add(1));
        Self { offset: restored.saturating_sub(entry), last_restore_index: restored, last_restore_id: Some(restore) }
    }
}
