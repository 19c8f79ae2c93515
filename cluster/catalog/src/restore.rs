//! Replaces the catalog by that of a snapshot. This goes through the log, so it happens on every server or on none.
//!
//! ```text
//!   Begin ─► Piece, Piece, … ─► staged: the new catalog, built beside the current one ─► Finish ─► replaces the current one
//!                                  └─ dropped by Abandon or another Begin
//! ```
//!
//! Every step can be repeated, so a client that does not know the outcome of one sends it again. Raft snapshots contain the
//! staged pieces as they were received.
//!
//! Afterwards an offset is added to the log's indexes: those that clients see must never decrease, and Raft's cannot jump
//! ahead.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use super::{
    snapshot::{PIECE_BYTES, SnapshotPiece, SnapshotPieceError},
    staged_restore::RestoreProgress,
};

/// One step of a restore. `restore` is its id, which keeps concurrent restores apart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Begins a restore, and drops any other one that is staged.
    Begin {
        /// Id of the restore.
        restore: Uuid,
    },
    Piece {
        /// Id of the restore.
        restore: Uuid,
        /// Number of pieces before this one.
        number: u64,
        piece: Arc<SnapshotPiece>,
    },
    /// Replaces the catalog by the staged one.
    Finish {
        /// Id of the restore.
        restore: Uuid,
        /// Expected number of pieces.
        pieces: u64,
        /// Expected checksum of all pieces ([`SnapshotPiece::extend_checksum`]).
        checksum: u32,
        /// Client index of the catalog when the snapshot was taken.
        index: u64,
        /// Whether a secured cluster keeps its own tokens, hosts and tickets. The leader sets it; old logs lack it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keeps_members: bool,
        /// Whether the caller reads notes in the outcome.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        wants_notes: bool,
    },
    /// Drops the staged catalog.
    Abandon {
        /// Id of the restore.
        restore: Uuid,
    },
}
