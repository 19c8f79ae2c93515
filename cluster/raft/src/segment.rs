//! One segment file of the log: a header, then batches. Header and batches each begin at a sector boundary.
//!
//! ```text
//!   header:  length (2) │ record `SegmentHeader` │ padding to a whole sector
//!   batch:   checksum (4) │ length (4) │ sequence (8) │ records, each after its length (4) │ padding to whole sectors
//! ```
//!
//! Numbers are little endian; a batch's length is that of its records. Synced sectors are never written again, so a
//! torn write cannot damage acknowledged entries. Bytes after the last batch have no meaning: the checksum starts with
//! a random salt of the file, so neither the remains of a torn write nor bytes stored as a value pass for a batch.
//! Pure, except for creating and writing files.
//!
//! Small commits write zeros ahead of themselves, with which 32 clients write 1.25 times as fast on ext4 with a journal.
//! Zeroing whole files would delay the first start.

use std::{
    fs::File,
    io,
    ops::Range,
    path::{Path, PathBuf},
};

use usher_invariant::DebugUnwrap as _;
use usher_platform::{
    datadir::{free_space, sync_directory},
    error_codes,
    fs::{self, FileExt as _, IfExists, PRIVATE, allocate},
};

use super::{
    codec::{self, RecordKind, SegmentHeader as Head},
    disk_space::{DiskSpace, segment_bytes},
};

/// Bytes that a disk writes atomically.
pub(super) const SECTOR: usize = 512;
/// Bytes of a segment that are written for the first time together.
const ZEROED_BYTES: usize = 64 * 1024;
/// Disk space that the log leaves to the small files beside it.
const SPARE_BYTES: u64 = 2 * 1024 * 1024;
/// Name of the next segment until it is complete.
const UNFINISHED: &str = "unfinished";
/// Bytes of a batch before its records.
const BATCH_HEAD: usize = 16;

/// Encodes a record into one sector, after its length.
pub(super) fn encode_sector(record: &[u8]) -> io::Result<[u8; SECTOR]> {
    let mut sector = [0; SECTOR];
    let length = u16::try_from(record.len()).map_err(io::Error::other)?;
    let (head, body) = sector.split_at_mut(2);
    head.copy_from_slice(&length.to_le_bytes());
    body.get_mut(..record.len()).ok_or(io::ErrorKind::InvalidData)?.copy_from_slice(record);
    Ok(sector)
}

/// Decodes the record at the start of a sector, if its length is valid.
pub(super) fn decode_sector(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_first_chunk::<2>()?;
    rest.get(..usize::from(u16::from_le_bytes(*length)))
}

/// Buffer for one batch, reused so that its memory is allocated once.
#[derive(Default)]
pub(super) struct BatchBuffer(Vec<u8>);

impl BatchBuffer {
    /// Empties the buffer.
    pub(super) fn clear(&mut self) {
        self.0.clear();
        // Releases the memory of an unusually large batch.
        self.0.shrink_to(64 * 1024);
        self.0.resize(BATCH_HEAD, 0);
    }

    /// Appends a record and returns its offset in the batch.
    pub(super) fn push(&mut self, record: &[u8]) -> io::Result<usize> {
        let length = u32::try_from(record.len()).map_err(io::Error::other)?;
        self.0.extend_from_slice(&length.to_le_bytes());
        let offset = self.0.len();
        self.0.extend_from_slice(record);
        Ok(offset)
    }

    /// Completes the batch and returns its whole sectors.
    fn finish(&mut self, salt: u64, sequence: u64) -> io::Result<&[u8]> {
        let length = u32::try_from(self.0.len() - BATCH_HEAD).map_err(io::Error::other)?;
        let (head, records) = self.0.split_at_mut(BATCH_HEAD);
        let (checksum, covered) = head.split_at_mut(4);
        let (length_at, sequence_at) = covered.split_at_mut(4);
        length_at.copy_from_slice(&length.to_le_bytes());
        sequence_at.copy_from_slice(&sequence.to_le_bytes());
        checksum.copy_from_slice(&checksum_of(salt, covered, records).to_le_bytes());
        self.0.resize(self.0.len().next_multiple_of(SECTOR), 0);
        Ok(&self.0)
    }
}

fn checksum_of(salt: u64, head: &[u8], records: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&salt.to_le_bytes());
    hasher.update(head);
    hasher.update(records);
    hasher.finalize()
}

/// A batch read from a segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SegmentBatch<'a> {
    pub(super) sequence: u64,
    start: usize,
    records: &'a [u8],
}

impl<'a> SegmentBatch<'a> {
    /// Reads the batch at offset `start`, if a complete one is there.
    fn at(bytes: &'a [u8], start: usize, salt: u64) -> Option<Self> {
        let (head, rest) = bytes.get(start..)?.split_first_chunk::<BATCH_HEAD>()?;
        let (checksum, covered) = head.split_first_chunk::<4>()?;
        let (length, sequence) = covered.split_first_chunk::<4>()?;
        let records = rest.get(..usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
        let is_whole = !records.is_empty() && u32::from_le_bytes(*checksum) == checksum_of(salt, covered, records);
        let sequence = u64::from_le_bytes(sequence.try_into().ok()?);
        is_whole.then_some(Self { sequence, start: start + BATCH_HEAD, records })
    }

    /// Its records with their offsets in the file; `None` for a record that is longer than the rest of the batch.
    pub(super) fn records(&self) -> impl Iterator<Item = Option<(usize, &'a [u8])>> {
        let mut offset = self.start;
        let mut rest = self.records;
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let next = rest.split_first_chunk::<4>().and_then(|(length, tail)| {
                let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
                let (record, tail) = tail.split_at_checked(length)?;
                let found = (offset + 4, record);
                (offset, rest) = (offset + 4 + length, tail);
                Some(found)
            });
            if next.is_none() {
                rest = &[];
            }
            Some(next)
        })
    }

    /// Offset of the next batch.
    fn end(&self) -> usize {
        (self.start + self.records.len()).next_multiple_of(SECTOR)
    }
}

/// Content of a segment.
#[derive(Debug)]
pub(super) struct ParsedSegment<'a> {
    pub(super) head: Head,
    pub(super) batches: Vec<SegmentBatch<'a>>,
    /// Offset at which the next batch is written.
    pub(super) end: usize,
    /// Sequence of the first batch after a gap. The gap held synced batches that are damaged.
    pub(super) batch_after_gap: Option<u64>,
}

/// The last batches of a segment, which may not be synced, with their offset.
#[derive(Debug, Default)]
pub(super) struct UnsyncedBatches {
    start: usize,
    bytes: Vec<u8>,
}

impl ParsedSegment<'_> {
    /// The batches after that sequence, cut from the file's `bytes`.
    pub(super) fn batches_after(&self, sequence: u64, bytes: &[u8]) -> UnsyncedBatches {
        let first = self.batches.iter().find(|batch| batch.sequence > sequence);
        let start = first.map_or(self.end, |batch| batch.start - BATCH_HEAD);
        UnsyncedBatches { start, bytes: bytes.get(start..self.end).debug_unwrap().to_vec() }
    }
}

/// Parses a whole segment.
pub(super) fn parse(bytes: &[u8]) -> Result<ParsedSegment<'_>, &'static str> {
    let head = decode_sector(bytes).and_then(|record| codec::decode::<Head>(RecordKind::SegmentHeader, record).ok());
    let head = head.ok_or("its header is damaged")?;
    if u64::try_from(bytes.len()).is_ok_and(|length| length < head.length) {
        return Err("it is shorter than before: it was truncated");
    }
    let mut batches = Vec::new();
    let mut end = SECTOR;
    while let Some(batch) = SegmentBatch::at(bytes, end, head.salt) {
        end = batch.end();
        batches.push(batch);
    }
    let beyond = (end..bytes.len()).step_by(SECTOR).find_map(|start| SegmentBatch::at(bytes, start, head.salt));
    Ok(ParsedSegment { batch_after_gap: beyond.map(|batch| batch.sequence), head, batches, end })
}

/// The segment that is written to.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) file: File,
    salt: u64,
    end: usize,
    length: usize,
}

impl Segment {
    /// Continues a parsed segment after its last batch.
    pub(super) fn reopened(file: File, read: &ParsedSegment<'_>) -> Self {
        let ParsedSegment { head, end, .. } = read;
        let length = usize::try_from(head.length).unwrap_or(usize::MAX);
        Self { number: head.number, file, salt: head.salt, end: *end, length }
    }

    /// Turns the preallocated `file` into segment `number`, starting with this batch. The file is renamed when
    /// everything is synced, so a segment with a number is complete.
    pub(super) fn create(
        directory: &Path,
        file: File,
        number: u64,
        (buffer, sequence): (&mut BatchBuffer, u64),
        space: &DiskSpace,
    ) -> io::Result<(Self, usize)> {
        let salt = rand::random();
        let batch = buffer.finish(salt, sequence)?;
        let length = segment_bytes().max(SECTOR + batch.len());
        let head =
            encode_sector(&codec::encode(RecordKind::SegmentHeader, &Head { number, salt, length: length as u64 })?)?;
        space.retry_while_full(|| {
            if length > segment_bytes() {
                allocate(&file, length as u64)?;
            }
            file.write_all_at(&head, 0)?;
            file.write_all_at(batch, SECTOR as u64)?;
            fs::sync_all(&file)
        })?;
        space.retry_while_full(|| fs::rename(directory.join(UNFINISHED), path(directory, number)))?;
        space.retry_while_full(|| sync_directory(directory))?;
        Ok((Self { number, file, salt, end: SECTOR + batch.len(), length }, SECTOR))
    }

    /// Renames the directory of a log with this one segment. Its file is closed meanwhile, as Windows demands.
    pub(super) fn rename_directory(self, from: &Path, to: &Path) -> io::Result<Self> {
        let Self { number, file, salt, end, length } = self;
        drop(file);
        fs::rename(from, to)?;
        let file = File::options().read(true).write(true).open(path(to, number))?;
        Ok(Self { number, file, salt, end, length })
    }

    /// Bytes of records that still fit.
    pub(super) fn bytes_left(&self) -> usize {
        self.length.saturating_sub(self.end + BATCH_HEAD)
    }

    /// Writes batches again that were read but perhaps never synced: after a failed sync the page cache may show data
    /// that the disk does not have. The bytes are the same, so an interrupted write does no harm.
    pub(super) fn rewrite_unsynced(&self, unsynced: &UnsyncedBatches) -> io::Result<()> {
        self.file.write_all_at(&unsynced.bytes, unsynced.start as u64)?;
        fs::sync_all(&self.file)
    }

    /// Writes and syncs a batch. Returns its offset.
    pub(super) fn append(&mut self, buffer: &mut BatchBuffer, sequence: u64, space: &DiskSpace) -> io::Result<usize> {
        let batch = buffer.finish(self.salt, sequence)?;
        let start = self.end;
        let end = start + batch.len();
        let zeros = vec![0; zeros_after(start..end, self.length)];
        space.retry_while_full(|| {
            self.file.write_all_at(batch, start as u64)?;
            self.file.write_all_at(&zeros, end as u64)?;
            fs::sync_data(&self.file)
        })?;
        self.end = end;
        Ok(start)
    }
}

/// Number of zeros to write after a batch, in a segment of that length.
///
/// The first write to an allocated block changes the file's metadata, which the sync must write, too. So a small batch that
/// begins a stretch of [`ZEROED_BYTES`] fills all of it, and the next ones only overwrite.
fn zeros_after(batch: Range<usize>, length: usize) -> usize {
    let begins_stretch = batch.end > batch.start.next_multiple_of(ZEROED_BYTES);
    if !begins_stretch || batch.len() >= ZEROED_BYTES {
        return 0;
    }
    batch.end.next_multiple_of(ZEROED_BYTES).min(length).saturating_sub(batch.end)
}

/// Creates the next segment in `directory` with its disk space allocated. An existing unfinished file is reused with the
/// space it has.
pub(super) fn preallocate(directory: &Path) -> io::Result<File> {
    let path = directory.join(UNFINISHED);
    let file = fs::create(&path, IfExists::Keep, PRIVATE)?;
    let metadata = file.metadata()?;
    if metadata.len() > segment_bytes() as u64 {
        file.set_len(segment_bytes() as u64)?;
    }
    let missing = (segment_bytes() as u64).saturating_sub(fs::allocated_bytes(&metadata));
    // Checked first, since a file system may allocate all free space before it reports an error.
    if free_space(directory)?.is_some_and(|free| !has_room(free, missing)) {
        return Err(error_codes::disk_full());
    }
    allocate(&file, segment_bytes() as u64)?;
    fs::sync_all(&file)?;
    Ok(file)
}

/// Whether `needed` of the `free` bytes of a disk may be allocated.
fn has_room(free: u64, needed: u64) -> bool {
    needed == 0 || free >= needed + SPARE_BYTES
}

/// Path of segment `number`.
pub(super) fn path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:016x}"))
}

/// Number of the segment with that file name.
pub(super) fn number(name: &str) -> Option<u64> {
    u64::from_str_radix(name, 16).ok().filter(|number| format!("{number:016x}") == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_fill_each_stretch_once_and_stay_within_the_file() {
        // In KiB, in a file of 200.
        for (start, end, zeros) in
            [(60, 64, 0), (64, 65, 63), (63, 66, 62), (65, 70, 0), (1, 130, 0), (191, 193, 7), (191, 200, 0)]
        {
            assert_eq!(zeros_after(start << 10..end << 10, 200 << 10), zeros << 10, "{start} to {end}");
        }
    }

    #[test]
    fn a_segment_leaves_two_mebibytes_to_other_files() {
        assert_eq!([0, (10 << 20) - 1, 10 << 20].map(|free| has_room(free, 8 << 20)), [false, false, true]);
        assert!(has_room(0, 0), "a segment that is allocated already is used on a full disk");
    }

    /// A crash can leave one that was extended for a large batch.
    #[test]
    fn an_unfinished_segment_of_any_length_gets_that_of_a_new_one() {
        let directory = tempfile::tempdir().unwrap();
        let expected = segment_bytes() as u64;
        for length in [1, expected + 1] {
            File::create(directory.path().join(UNFINISHED)).unwrap().set_len(length).unwrap();
            assert_eq!(preallocate(directory.path()).unwrap().metadata().unwrap().len(), expected);
        }
    }

    /// A torn write of synced sectors could damage acknowledged entries.
    #[test]
    fn only_batches_after_the_mark_are_written_again() {
        let directory = tempfile::tempdir().unwrap();
        let space = DiskSpace::of(directory.path().to_owned());
        let batch = || {
            let mut buffer = BatchBuffer::default();
            buffer.clear();
            buffer.push(b"record").unwrap();
            buffer
        };
        let file = preallocate(directory.path()).unwrap();
        let (mut segment, _) = Segment::create(directory.path(), file, 0, (&mut batch(), 5), &space).unwrap();
        segment.append(&mut batch(), 6, &space).unwrap();
        let bytes = std::fs::read(path(directory.path(), 0)).unwrap();
        for (mark, first_sector, sectors) in [(4, 1, 2), (5, 2, 1), (6, 3, 0)] {
            let unsynced = parse(&bytes).unwrap().batches_after(mark, &bytes);
            assert_eq!((unsynced.start, unsynced.bytes.len()), (first_sector * SECTOR, sectors * SECTOR));
        }
    }
}
