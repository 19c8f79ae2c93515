//! Entry points that fuzz private modules, for `tests/fuzz`.

use std::{path::Path, sync::Arc};

use usher_catalog::restore::SnapshotPiece;

use crate::archive;
pub use crate::rpc::fuzzing::{RpcEffect, message as rpc_message};

/// The pieces in which an archive is restored.
pub fn archive_pieces(mut file: &[u8]) -> Option<Vec<Arc<SnapshotPiece>>> {
    let mut pieces = Vec::new();
    let each = |piece| {
        pieces.push(piece);
        Ok(())
    };
    archive::read_pieces(&mut file, |_| (), each).ok()?;
    Some(pieces)
}

/// Imports the data directory of a Consul agent.
pub fn import_data_dir(path: &Path) -> Result<(), String> {
    archive::resolve_data_dir(path, false).map(drop).map_err(|error| error.to_string())
}
