//! Encodes records of a snapshot for the log: named MessagePack, which is repetitive, compressed with DEFLATE.

use std::{
    fmt,
    io::{BufWriter, Read},
    sync::Arc,
};

use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use usher_model::msgpack;

use super::SnapshotRecord;

/// Approximate size of the records in a piece, in bytes. The command stays moderate, and is applied within milliseconds.
pub const PIECE_BYTES: usize = 1024 * 1024;
/// Maximum size of the records in a piece, in bytes. A single record may have several megabytes.
const MAX_UNPACKED_BYTES: u64 = 16 * 1024 * 1024;
/// Bytes passed to the encoder at once.
const WRITE_BUFFER_BYTES: usize = 64 * 1024;

/// Some records of a snapshot.
#[derive(Clone)]
pub struct SnapshotPiece {
    packed: Arc<[u8]>,
    records: Vec<SnapshotRecord>,
}

/// The records cannot be encoded, or the bytes are not a valid piece.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a chunk of a snapshot cannot be parsed by this version: {0}")]
pub struct SnapshotPieceError(String);

impl SnapshotPiece {
    /// Encodes records.
    pub fn pack(records: Vec<SnapshotRecord>) -> Result<Self, SnapshotPieceError> {
        let failed = |error: &dyn fmt::Display| SnapshotPieceError(error.to_string());
        // Every write to the encoder has a high fixed cost, and records are written a few bytes at a time.
        let mut writer =
            BufWriter::with_capacity(WRITE_BUFFER_BYTES, DeflateEncoder::new(Vec::new(), Compression::fast()));
        msgpack::encode(&mut writer, &records).map_err(|error| failed(&error))?;
        let packed = writer.into_inner().map_err(|error| failed(&error))?.finish().map_err(|error| failed(&error))?;
        Ok(Self { packed: packed.into(), records })
    }

    /// Decodes the output of [`SnapshotPiece::pack`].
    pub(crate) fn unpack(packed: Arc<[u8]>) -> Result<Self, SnapshotPieceError> {
        let mut unpacked = Vec::new();
        let read = DeflateDecoder::new(&*packed).take(MAX_UNPACKED_BYTES).read_to_end(&mut unpacked);
        read.map_err(|error| SnapshotPieceError(error.to_string()))?;
        let records = msgpack::decode(&unpacked).map_err(|error| SnapshotPieceError(error.to_string()))?;
        Ok(Self { packed, records })
    }

    /// Extends the checksum of the previous pieces by this one.
    pub fn extend_checksum(&self, checksum: u32) -> u32 {
        let mut hasher = crc32fast::Hasher::new_with_initial(checksum);
        hasher.update(&self.packed);
        hasher.finalize()
    }

    pub(crate) fn records(&self) -> &[SnapshotRecord] {
        &self.records
    }

    pub(super) fn packed(&self) -> &Arc<[u8]> {
        &self.packed
    }
}

impl PartialEq for SnapshotPiece {
    fn eq(&self, other: &Self) -> bool {
        self.packed == other.packed
    }
}

impl Eq for SnapshotPiece {}

impl fmt::Debug for SnapshotPiece {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SnapshotPiece({} records, {} bytes)", self.records.len(), self.packed.len())
    }
}

impl Serialize for SnapshotPiece {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        usher_model::binary::serialize(&self.packed, serializer)
    }
}

/// Decodes the records as well: a server that does not know one of them must not accept the log entry.
impl<'de> Deserialize<'de> for SnapshotPiece {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let packed: Vec<u8> = usher_model::binary::deserialize(deserializer)?;
        Self::unpack(packed.into()).map_err(de::Error::custom)
    }
}
