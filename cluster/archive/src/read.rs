//! Reads an archive. All errors are found before anything is restored.

use std::{
    borrow::Cow,
    cell::Cell,
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Read},
    sync::Arc,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use flate2::bufread::GzDecoder;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use usher_catalog::{
    SnapshotRecord,
    acl::AclRecord,
    restore::{PIECE_BYTES, SnapshotPiece},
};
use usher_raft::{is_portable_state, read_portable_state};

use super::{
    ArchiveInfo, META, STATE, SUMS,
    consul::{self, ConsulRecord, SkippedRecords},
};

/// Maximum size in bytes of `meta.json`, of `SHA256SUMS`, and of the headers of a file.
const SMALL: u64 = 1024 * 1024;
/// Size of a tar header, and its magic with the offset (POSIX ustar, and GNU tar).
const TAR_BLOCK_BYTES: u64 = 512;
const TAR_MAGIC: &[u8] = b"ustar";
const TAR_MAGIC_OFFSET: usize = 257;
/// First bytes of gzip data (RFC 1952 section 2.3.1).
const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];

/// A file is not a valid archive. Texts are Consul's where it has them.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// The compressed data is invalid or cut off.
    #[error("failed to decompress snapshot: {0}")]
    Compression(io::Error),
    #[error("failed to read snapshot file: {0}")]
    File(io::Error),
    #[error("failed to read snapshot file: unexpected file {0:?} in snapshot")]
    Unexpected(String),
    #[error("failed to read snapshot file: {0} is missing")]
    Missing(&'static str),
    /// `meta.json` is invalid.
    #[error("failed to read snapshot metadata: {0}")]
    Meta(serde_json::Error),
    /// A checksum does not match.
    #[error("failed checking integrity of snapshot: hash check failed for {0:?}")]
    Changed(String),
    /// It is intact, but its state is neither Usher's nor Consul's.
    #[error("the format of this snapshot's state is unknown: it was not written by Usher or Consul")]
    Foreign,
}

/// Verifies the checksums of any program's archive, and returns its metadata.
pub fn inspect(file: &mut dyn Read) -> Result<ArchiveInfo, ArchiveError> {
    walk(file, |state, _| io::copy(state, &mut io::sink()).map(drop))
}

/// What a verified archive contains.
#[derive(Debug)]
pub struct CheckedArchive {
    pub info: ArchiveInfo,
    /// Consul's records that are unsupported.
    pub skipped: SkippedRecords,
    /// Whether it is of a cluster with access control.
    pub has_tokens: bool,
}

/// Verifies an archive before it is restored: checksums, and every record.
pub fn check(file: &mut dyn Read) -> Result<CheckedArchive, ArchiveError> {
    let mut has_tokens = false;
    let (info, skipped) = records(file, &mut |record, _| {
        has_tokens |= matches!(record, SnapshotRecord::Access(AclRecord::Token(_)));
        Ok(())
    })?;
    Ok(CheckedArchive { info, skipped, has_tokens })
}

/// Reads the records of a verified archive, as pieces of about [`PIECE_BYTES`]. Each record passes through `adapt`
/// first. An error of `each` ends it.
pub fn read_pieces(
    file: &mut dyn Read,
    adapt: impl Fn(&mut SnapshotRecord),
    mut each: impl FnMut(Arc<SnapshotPiece>) -> io::Result<()>,
) -> Result<(), ArchiveError> {
    let mut emit = |records: Vec<SnapshotRecord>| {
        SnapshotPiece::pack(records).map_err(io::Error::other).map(Arc::new).and_then(&mut each)
    };
    let mut pending = Vec::new();
    let mut bytes = 0;
    records(file, &mut |mut record, length| {
        adapt(&mut record);
        // A large record gets a piece of its own: together with others it could exceed the log's limit.
        let is_full = bytes > 0 && bytes + length > PIECE_BYTES as u64;
        let full = if is_full { std::mem::take(&mut pending) } else { Vec::new() };
        pending.push(record);
        bytes = if is_full { length } else { bytes + length };
        if full.is_empty() { Ok(()) } else { emit(full) }
    })?;
    if pending.is_empty() { Ok(()) } else { emit(pending).map_err(ArchiveError::File) }
}

/// Passes every record of an archive to `each` without conversion. An error of `each` ends it.
pub fn dump(
    file: &mut dyn Read,
    each: &mut dyn FnMut(DumpedRecord<'_>) -> io::Result<()>,
) -> Result<ArchiveInfo, ArchiveError> {
    states(file, |format, state, length| match format {
        StateFormat::Ours => read_portable_state(state, length, &mut |record, record_length| {
            each(DumpedRecord::ours(&record, record_length))
        })
        .map(drop),
        StateFormat::Consul => consul::dump(state, |record| each(DumpedRecord::of_consul(record))),
    })
}

/// Passes every record of an archive, with its length in bytes, to `each`. An error of `each` ends it.
fn records(
    file: &mut dyn Read,
    each: &mut dyn FnMut(SnapshotRecord, u64) -> io::Result<()>,
) -> Result<(ArchiveInfo, SkippedRecords), ArchiveError> {
    let mut skipped = SkippedRecords::default();
    let info = states(file, |format, state, length| match format {
        StateFormat::Ours => read_portable_state(state, length, each).map(drop),
        StateFormat::Consul => consul::read(state, &mut *each).map(|found| skipped = found),
    })?;
    Ok((info, skipped))
}

/// The program that wrote the state.
#[derive(Clone, Copy)]
enum StateFormat {
    Ours,
    Consul,
}

/// Reads an archive whose state has a known format.
fn states(
    file: &mut dyn Read,
    mut read_state: impl FnMut(StateFormat, &mut dyn Read, u64) -> io::Result<()>,
) -> Result<ArchiveInfo, ArchiveError> {
    let mut is_foreign = false;
    let info = walk(file, |state, length| {
        let mut state = BufReader::new(state);
        let beginning = state.fill_buf()?;
        if is_portable_state(beginning) {
            read_state(StateFormat::Ours, &mut state, length)
        } else if beginning.starts_with(consul::BEGINNING) {
            read_state(StateFormat::Consul, &mut state, length)
        } else {
            // The checksums decide later whether this is a valid archive at all.
            is_foreign = true;
            io::copy(&mut state, &mut io::sink()).map(drop)
        }
    })?;
    if is_foreign { Err(ArchiveError::Foreign) } else { Ok(info) }
}

/// Reads an archive once. `take_state` has to read the whole state.
fn walk(
    file: &mut dyn Read,
    mut take_state: impl FnMut(&mut dyn Read, u64) -> io::Result<()>,
) -> Result<ArchiveInfo, ArchiveError> {
    let header_bytes_left = Cell::new(Some(SMALL));
    let mut archive = tar::Archive::new(HeaderLimit { input: decompress(file)?, left: &header_bytes_left });
    let mut info = None;
    let mut sums = None;
    let mut found = BTreeMap::new();
    for entry in archive.entries().map_err(ArchiveError::File)? {
        let mut entry = entry.map_err(ArchiveError::File)?;
        header_bytes_left.set(None);
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let length = entry.size();
        let mut hashing = HashingReader { input: &mut entry, sum: Sha256::new() };
        match name.as_str() {
            META => {
                let text = read_small(&mut hashing)?;
                info = Some(serde_json::from_slice(&text).map_err(ArchiveError::Meta)?);
            }
            STATE => take_state(&mut hashing, length).map_err(ArchiveError::File)?,
            SUMS => sums = Some(String::from_utf8_lossy_owned(read_small(&mut hashing)?)),
            _ => return Err(ArchiveError::Unexpected(name)),
        }
        if found.contains_key(&name) {
            return Err(ArchiveError::Unexpected(name));
        }
        let sum: String = usher_syntax::hex(&hashing.sum.finalize());
        found.insert(name, sum);
        header_bytes_left.set(Some(SMALL));
    }
    // Reads to the end of the gzip data, which verifies its own checksum.
    io::copy(&mut archive.into_inner().input, &mut io::sink()).map_err(ArchiveError::Compression)?;
    let info = info.ok_or(ArchiveError::Missing(META))?;
    compare(&found, &sums.ok_or(ArchiveError::Missing(SUMS))?)?;
    Ok(info)
}

/// The tar data of a file. Browsers and backup programs remove the compression, or add one of their own.
fn decompress(file: &mut dyn Read) -> Result<Box<dyn Read + '_>, ArchiveError> {
    let mut once = remove_compression(Box::new(file))?;
    let mut head = Vec::new();
    (&mut once).take(GZIP_MAGIC.len() as u64).read_to_end(&mut head).map_err(ArchiveError::Compression)?;
    let is_packed_twice = head == GZIP_MAGIC;
    let whole = Box::new(io::Cursor::new(head).chain(once));
    if is_packed_twice { remove_compression(whole) } else { Ok(whole) }
}

/// Unpacks gzip data. A plain tar file is taken as it is.
fn remove_compression<'f>(mut file: Box<dyn Read + 'f>) -> Result<Box<dyn Read + 'f>, ArchiveError> {
    let mut head = Vec::new();
    (&mut file).take(TAR_BLOCK_BYTES).read_to_end(&mut head).map_err(ArchiveError::Compression)?;
    let has_tar_magic = head.get(TAR_MAGIC_OFFSET..).is_some_and(|rest| rest.starts_with(TAR_MAGIC));
    let is_tar = has_tar_magic && !head.starts_with(GZIP_MAGIC);
    let whole = BufReader::new(io::Cursor::new(head).chain(file));
    if is_tar {
        return Ok(Box::new(whole));
    }
    let mut unpacked = GzDecoder::new(whole);
    // Read here, so that a file without gzip data gets the error for that.
    if unpacked.header().is_none() {
        let read = unpacked.read(&mut []).map(drop);
        read.and(Err(io::ErrorKind::UnexpectedEof.into())).map_err(ArchiveError::Compression)?;
    }
    Ok(Box::new(unpacked))
}

/// Compares the computed checksums with those in `SHA256SUMS`.
fn compare(computed: &BTreeMap<String, String>, expected: &str) -> Result<(), ArchiveError> {
    let expected: BTreeMap<&str, &str> =
        expected.lines().filter_map(|line| line.split_once("  ")).map(|(sum, name)| (name, sum)).collect();
    for name in [META, STATE] {
        match (computed.get(name), expected.get(name)) {
            (None, _) => return Err(ArchiveError::Missing(name)),
            (Some(computed), Some(expected)) if computed == expected => {}
            _ => return Err(ArchiveError::Changed(name.to_owned())),
        }
    }
    Ok(())
}

fn read_small(input: &mut impl Read) -> Result<Vec<u8>, ArchiveError> {
    let mut bytes = Vec::new();
    input.take(SMALL).read_to_end(&mut bytes).map_err(ArchiveError::File)?;
    Ok(bytes)
}

/// Limits the bytes between two files of a tar archive. `tar` holds long names and extended headers in memory, whatever
/// their size.
struct HeaderLimit<'a, R> {
    input: R,
    /// `None` within a file.
    left: &'a Cell<Option<u64>>,
}

impl<R: Read> Read for HeaderLimit<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        if let Some(left) = self.left.get() {
            let too_long = || io::Error::other(format!("a file has more than {SMALL} bytes of headers"));
            self.left.set(Some(left.checked_sub(read as u64).ok_or_else(too_long)?));
        }
        Ok(read)
    }
}

/// Hashes the bytes read.
struct HashingReader<R> {
    input: R,
    sum: Sha256,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        self.sum.update(buffer.get(..read).unwrap_or_default());
        Ok(read)
    }
}

/// One record as it is in the file.
pub struct DumpedRecord<'a> {
    /// Bytes in the file.
    pub length: u64,
    source: RecordSource<'a>,
}

enum RecordSource<'a> {
    Ours(&'a SnapshotRecord),
    Consul(&'a ConsulRecord),
}

impl<'a> DumpedRecord<'a> {
    fn ours(record: &'a SnapshotRecord, length: u64) -> Self {
        Self { length, source: RecordSource::Ours(record) }
    }

    fn of_consul(record: &'a ConsulRecord) -> Self {
        Self { length: record.length, source: RecordSource::Consul(record) }
    }

    /// Name of its type.
    pub fn kind(&self) -> Cow<'static, str> {
        match self.source {
            RecordSource::Ours(record) => record.type_name().into(),
            RecordSource::Consul(record) => record.name().into(),
        }
    }

    /// The key, if this is a key-value pair.
    pub fn key(&self) -> Option<Cow<'a, str>> {
        match self.source {
            RecordSource::Ours(SnapshotRecord::Key(pair)) => Some((&*pair.key).into()),
            RecordSource::Ours(_) => None,
            RecordSource::Consul(record) => record.key(),
        }
    }

    /// The whole record.
    pub fn json(&self) -> Value {
        match self.source {
            RecordSource::Ours(record) => {
                // Serde writes an enum as an object with one field, named after the variant.
                let outer = serde_json::to_value(record).unwrap_or_default();
                let mut inner = match outer {
                    Value::Object(fields) => fields.into_iter().next().map_or_default(|(_, inner)| inner),
                    other => other,
                };
                if let SnapshotRecord::Key(pair) = record
                    && let Some(value) = inner.get_mut("value")
                {
                    *value = json!(STANDARD.encode(&pair.value));
                }
                inner
            }
            RecordSource::Consul(record) => record.json(),
        }
    }
}
