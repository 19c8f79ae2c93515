//! The pieces of a catalog that is being restored.

use std::{any::Any, fmt, sync::Arc};

use imbl::Vector;
use parking_lot::Mutex;
use uuid::Uuid;

/// Progress of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreProgress {
    /// Id of the restore.
    pub restore: Uuid,
    pub pieces: u64,
}

/// The pieces received so far. A clone is cheap. `crate::snapshot` makes a catalog of them.
#[derive(Clone)]
pub(crate) struct StagedRestore {
    restore: Uuid,
    packed_pieces: Vector<Arc<[u8]>>,
    checksum: u32,
    /// The catalog built from the pieces, so that the last step has little left to do. Only the newest version has it;
    /// continuing from an older one decodes the pieces again.
    builder: Arc<Mutex<Option<Box<dyn Any + Send>>>>,
}

impl StagedRestore {
    /// A restore without pieces.
    pub(crate) fn new(restore: Uuid) -> Self {
        Self { restore, packed_pieces: Vector::new(), checksum: 0, builder: Arc::default() }
    }

    pub(crate) fn id(&self) -> Uuid {
        self.restore
    }

    pub(crate) fn is(&self, restore: Uuid) -> bool {
        self.restore == restore
    }

    pub(crate) fn progress(&self) -> RestoreProgress {
        RestoreProgress { restore: self.restore, pieces: self.piece_count() }
    }

    /// Checksum of all pieces.
    pub(crate) fn checksum(&self) -> u32 {
        self.checksum
    }

    /// The encoded pieces, in order.
    pub(crate) fn packed_pieces(&self) -> impl ExactSizeIterator<Item = &Arc<[u8]>> {
        self.packed_pieces.iter()
    }

    pub(crate) fn piece_count(&self) -> u64 {
        self.packed_pieces.len() as u64
    }

    /// Takes what was built from all pieces, if this version still has it.
    pub(crate) fn take_builder<T: Any>(&self) -> Option<T> {
        self.builder.lock().take()?.downcast().ok().map(|builder| *builder)
    }

    /// Appends an encoded piece. `checksum` is that of all pieces, and `builder` what was built from them.
    pub(crate) fn push(&mut self, packed: Arc<[u8]>, checksum: u32, builder: impl Any + Send) {
        self.packed_pieces.push_back(packed);
        self.checksum = checksum;
        self.builder = Arc::new(Mutex::new(Some(Box::new(builder))));
    }
}

impl PartialEq for StagedRestore {
    fn eq(&self, other: &Self) -> bool {
        (self.restore, self.checksum) == (other.restore, other.checksum) && self.packed_pieces == other.packed_pieces
    }
}

impl fmt::Debug for StagedRestore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "StagedRestore({}, {} pieces)", self.restore, self.packed_pieces.len())
    }
}
