//! Format of a snapshot.
//!
//! ```text
//!   "USHRSNAP" │ format (4) │ header │ one record for each piece of the catalog … │ trailer (count, checksum) │ end
//!   each of them: length (4, little endian) │ record as in `codec`
//! ```
//!
//! Reading checks every record, the checksum of the whole and that nothing follows the trailer.

use std::{
    fs::File,
    io::{self, BufReader, Read, Write},
    path::Path,
};

use usher_catalog::{CatalogState, SnapshotRecord};

use super::{
    codec::{self, CodecError, RecordKind, SnapshotHeader, SnapshotTrailer},
    types::{SnapshotMeta, log_id},
};

pub(super) const MAGIC: &[u8; 8] = b"USHRSNAP";
const FORMAT: u32 = 1;
/// Memory for a record before its bytes are read: in an archive, the length of the whole is only a claim, too.
const MAX_RESERVED_BYTES: usize = 64 * 1024;
/// The largest record that is read, in bytes: eight times the largest command. Compression could make gigabytes of a
/// small archive.
pub const MAX_SNAPSHOT_RECORD_BYTES: u64 = 64 * 1024 * 1024;

/// Reason a file is not a valid snapshot.
pub(super) enum SnapshotReadError {
    Io(io::Error),
    Damaged(String),
}

impl SnapshotReadError {
    pub(super) fn of(self, path: &Path) -> io::Error {
        match self {
            Self::Io(error) => io::Error::new(error.kind(), format!("{}: {error}", path.display())),
            Self::Damaged(reason) => {
                io::Error::new(io::ErrorKind::InvalidData, format!("{}: {reason}", path.display()))
            }
        }
    }
}

impl From<io::Error> for SnapshotReadError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Damaged("ends too early: it was truncated".to_owned()),
            _ => Self::Io(error),
        }
    }
}

impl From<CodecError> for SnapshotReadError {
    fn from(error: CodecError) -> Self {
        Self::Damaged(format!("is damaged: {error}"))
    }
}

/// Encodes a snapshot as in a file.
pub(super) fn to_bytes(meta: &SnapshotMeta, state: &CatalogState) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    write_to(&mut bytes, meta, state)?;
    Ok(bytes)
}

/// Decodes a snapshot from the bytes of a file. It must match `meta`.
pub(super) fn from_bytes(meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<CatalogState> {
    let damaged = |reason: String| io::Error::new(io::ErrorKind::InvalidData, format!("the snapshot {reason}"));
    match SnapshotReader::new(bytes, bytes.len() as u64).and_then(read_whole) {
        Ok((found, state)) if found == *meta => Ok(state),
        Ok(_) => Err(damaged("is not the one that was announced".to_owned())),
        Err(SnapshotReadError::Damaged(reason)) => Err(damaged(reason)),
        Err(SnapshotReadError::Io(error)) => Err(error),
    }
}

/// Writes a state without the data of this cluster's Raft log, for snapshots that users keep. `term` and `index` are
/// those of its last change. Not generic: the caller's crate would compile the encoder again, optimised for size.
pub fn write_portable_state(output: &mut dyn Write, term: u64, index: u64, state: &CatalogState) -> io::Result<()> {
    write_to(output, &SnapshotMeta { last_log_id: Some(log_id(term, index)), ..SnapshotMeta::default() }, state)
}

/// Reads `length` bytes written by [`write_portable_state`]. Calls `each` with every record and its size in bytes.
/// Returns the index.
pub fn read_portable_state(
    input: &mut dyn Read,
    length: u64,
    each: &mut dyn FnMut(SnapshotRecord, u64) -> io::Result<()>,
) -> io::Result<u64> {
    let damaged = |error| match error {
        SnapshotReadError::Io(error) => error,
        SnapshotReadError::Damaged(reason) => io::Error::new(io::ErrorKind::InvalidData, format!("the state {reason}")),
    };
    let mut input = SnapshotReader::new(input, length).map_err(damaged)?;
    let meta = input.header().map_err(damaged)?;
    let mut records = SnapshotRecords::new(input);
    loop {
        let before = records.input.left;
        let Some(record) = records.next() else { break };
        each(record, before.saturating_sub(records.input.left))?;
    }
    records.end().map_err(damaged)?;
    Ok(meta.last_log_id.map_or(0, |last| last.index))
}

/// Whether the bytes begin like a state written by [`write_portable_state`].
pub fn is_portable_state(beginning: &[u8]) -> bool {
    beginning.starts_with(MAGIC)
}

pub(super) fn write_to(output: &mut dyn Write, meta: &SnapshotMeta, state: &CatalogState) -> io::Result<()> {
    let mut out = SnapshotWriter { file: output, checksum: crc32fast::Hasher::new() };
    out.write(MAGIC)?;
    out.write(&FORMAT.to_le_bytes())?;
    out.frame(&codec::encode(RecordKind::SnapshotHeader, &SnapshotHeader::new(meta))?)?;
    let mut records = 0;
    for record in state.records() {
        out.frame(&codec::encode(RecordKind::SnapshotRecord, &record)?)?;
        records += 1;
    }
    let trailer = SnapshotTrailer { records, checksum: out.checksum.clone().finalize() };
    out.frame(&codec::encode(RecordKind::SnapshotTrailer, &trailer)?)
}

/// Writer of a snapshot, with the checksum of the bytes written so far.
struct SnapshotWriter<'a> {
    file: &'a mut dyn Write,
    checksum: crc32fast::Hasher,
}

impl SnapshotWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.update(bytes);
        self.file.write_all(bytes)
    }

    fn frame(&mut self, record: &[u8]) -> io::Result<()> {
        let length = u32::try_from(record.len()).map_err(io::Error::other)?;
        self.write(&length.to_le_bytes())?;
        self.write(record)
    }
}

pub(super) fn read_meta(path: &Path) -> Result<SnapshotMeta, SnapshotReadError> {
    let mut input = SnapshotReader::open(path)?;
    input.header()
}

pub(super) fn read(path: &Path) -> Result<(SnapshotMeta, CatalogState), SnapshotReadError> {
    read_whole(SnapshotReader::open(path)?)
}

fn read_whole<R: Read>(mut input: SnapshotReader<R>) -> Result<(SnapshotMeta, CatalogState), SnapshotReadError> {
    let meta = input.header()?;
    let mut records = SnapshotRecords::new(input);
    let state = CatalogState::from_records(&mut records);
    // Damaged bytes are reported before the inconsistencies that follow from them.
    if let Some(error) = records.error.take() {
        return Err(error);
    }
    let state = state.map_err(|error| SnapshotReadError::Damaged(format!("is damaged: {error}")))?;
    records.end()?;
    Ok((meta, state))
}

/// Reader of a snapshot, with the checksum of the bytes read so far.
struct SnapshotReader<R> {
    file: R,
    /// Bytes left in the file. A longer length in the file is an error.
    left: u64,
    checksum: crc32fast::Hasher,
}

impl SnapshotReader<BufReader<File>> {
    fn open(path: &Path) -> Result<Self, SnapshotReadError> {
        let file = File::open(path)?;
        let left = file.metadata()?.len();
        Self::new(BufReader::new(file), left)
    }
}

impl<R: Read> SnapshotReader<R> {
    fn new(file: R, left: u64) -> Result<Self, SnapshotReadError> {
        let mut input = Self { file, left, checksum: crc32fast::Hasher::new() };
        if input.take(MAGIC.len())? != MAGIC {
            return Err(SnapshotReadError::Damaged("is not an Usher snapshot".to_owned()));
        }
        let format = input.number()?;
        if format != FORMAT {
            return Err(SnapshotReadError::Damaged(format!(
                "has format {format}, but this version supports {FORMAT}; was it written by a newer one?"
            )));
        }
        Ok(input)
    }

    fn header(&mut self) -> Result<SnapshotMeta, SnapshotReadError> {
        let record = self.frame()?;
        Ok(codec::decode::<SnapshotHeader>(RecordKind::SnapshotHeader, &record)?.into_meta()?)
    }

    fn take(&mut self, length: usize) -> Result<Vec<u8>, SnapshotReadError> {
        self.left = self.left.checked_sub(length as u64).ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
        let mut bytes = Vec::with_capacity(length.min(MAX_RESERVED_BYTES));
        if (&mut self.file).take(length as u64).read_to_end(&mut bytes)? < length {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        self.checksum.update(&bytes);
        Ok(bytes)
    }

    fn number(&mut self) -> Result<u32, SnapshotReadError> {
        let bytes = self.take(4)?;
        let bytes = bytes.first_chunk::<4>().ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
        Ok(u32::from_le_bytes(*bytes))
    }

    fn frame(&mut self) -> Result<Vec<u8>, SnapshotReadError> {
        let length = self.number()?;
        if (MAX_SNAPSHOT_RECORD_BYTES + 1..=self.left).contains(&length.into()) {
            return Err(SnapshotReadError::Damaged(format!("is damaged: it has a record of {length} bytes")));
        }
        self.take(length as usize)
    }
}

/// Iterator over a snapshot's catalog records, up to the trailer or the first error.
struct SnapshotRecords<R> {
    input: SnapshotReader<R>,
    read: u64,
    trailer: Option<(SnapshotTrailer, u32)>,
    error: Option<SnapshotReadError>,
}

impl<R: Read> SnapshotRecords<R> {
    fn new(input: SnapshotReader<R>) -> Self {
        Self { input, read: 0, trailer: None, error: None }
    }

    /// Checks that every record was read and that nothing follows the trailer.
    fn end(self) -> Result<(), SnapshotReadError> {
        let Self { mut input, read, trailer, error } = self;
        if let Some(error) = error {
            return Err(error);
        }
        let Some((trailer, checksum)) = trailer else {
            return Err(SnapshotReadError::Damaged("has no end".to_owned()));
        };
        if trailer.records != read || trailer.checksum != checksum {
            return Err(SnapshotReadError::Damaged("is damaged: its parts do not match".to_owned()));
        }
        if input.left != 0 || input.file.read(&mut [0])? != 0 {
            return Err(SnapshotReadError::Damaged("is damaged: there is data after its end".to_owned()));
        }
        Ok(())
    }

    fn advance(&mut self) -> Result<Option<SnapshotRecord>, SnapshotReadError> {
        let checksum = self.input.checksum.clone();
        let bytes = self.input.frame()?;
        if bytes.first() == Some(&(RecordKind::SnapshotTrailer as u8)) {
            self.trailer = Some((codec::decode(RecordKind::SnapshotTrailer, &bytes)?, checksum.finalize()));
            return Ok(None);
        }
        let record = codec::decode(RecordKind::SnapshotRecord, &bytes)?;
        self.read += 1;
        Ok(Some(record))
    }
}

impl<R: Read> Iterator for SnapshotRecords<R> {
    type Item = SnapshotRecord;

    fn next(&mut self) -> Option<SnapshotRecord> {
        if self.trailer.is_some() || self.error.is_some() {
            return None;
        }
        self.advance().unwrap_or_else(|error| {
            self.error = Some(error);
            None
        })
    }
}
