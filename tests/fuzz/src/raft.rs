//! The target for Raft's log, snapshots and messages. It writes their frames and checksums itself.

use std::fs;

use serde_json::json;
use usher_catalog::CatalogState;
use usher_raft::fuzzing as product;

use crate::{
    archives,
    catalog::{self, encoded},
    input::parts,
};

const SECTOR: usize = 512;
const SNAPSHOT_TRAILER: u8 = 8;
const SEGMENT_HEADER: u8 = 10;

/// After the first byte parts, each the kind and the body of a record. That byte says what they are:
///
/// - `l`: a log, with a commit for each. `L`: the same, but the last part follows the commits as it is.
/// - `s`: a snapshot, without its trailer. `S`: the same in an archive, which is restored.
/// - `a`: a request to append entries. Anything else: other messages.
pub(crate) fn raft(input: &[u8]) {
    let Some((&form, input)) = input.split_first() else { return };
    let mut parts: Vec<&[u8]> = parts(input).collect();
    let tail = parts.pop_if(|_| form == b'L').unwrap_or_default();
    let records = parts.into_iter().filter_map(<[u8]>::split_first).map(|(kind, body)| record(*kind, body));
    match form {
        b'l' | b'L' => open_log(&[&segment(records), tail].concat()),
        b's' => open_snapshot(&snapshot(records)),
        b'S' => archives::restore(&archives::archive(&snapshot(records))),
        b'a' => {
            let framed = records.flat_map(|record| [&length(&record).to_be_bytes()[..], &record].concat());
            product::append_request(&framed.collect::<Vec<u8>>());
        }
        _ => records.for_each(|record| product::message(&record)),
    }
}

fn length(bytes: &[u8]) -> u32 {
    bytes.len().try_into().unwrap()
}

fn record(kind: u8, body: &[u8]) -> Vec<u8> {
    let covered = [&[kind, 1], body].concat();
    [&covered[..], &crc32fast::hash(&covered).to_le_bytes()].concat()
}

fn framed(record: &[u8]) -> Vec<u8> {
    [&length(record).to_le_bytes(), record].concat()
}

/// Segment 0 with the salt 0.
fn segment(records: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let header = record(SEGMENT_HEADER, &encoded(&json!({"number": 0, "salt": 0, "length": SECTOR})));
    let mut file = [&length(&header).to_le_bytes()[..2], &header].concat();
    file.resize(SECTOR, 0);
    for (sequence, record) in (1_u64..).zip(records) {
        let records = framed(&record);
        let covered = [&length(&records).to_le_bytes()[..], &sequence.to_le_bytes(), &records].concat();
        file.extend(crc32fast::hash(&[&[0; 8], &covered[..]].concat()).to_le_bytes());
        file.extend(covered);
        file.resize(file.len().next_multiple_of(SECTOR), 0);
    }
    file
}

fn open_log(segment: &[u8]) {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("0000000000000000"), segment).unwrap();
    catalog::apply(product::logged_commands(directory.path()).unwrap_or_default());
}

/// The first record is the header.
fn snapshot(records: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let frames: Vec<Vec<u8>> = records.map(|record| framed(&record)).collect();
    let file = [&b"USHRSNAP\x01\0\0\0"[..], &frames.concat()].concat();
    let trailer = json!({"records": frames.len().saturating_sub(1), "checksum": crc32fast::hash(&file)});
    [file, framed(&record(SNAPSHOT_TRAILER, &encoded(&trailer)))].concat()
}

fn open_snapshot(file: &[u8]) {
    let mut records = Vec::new();
    let read = usher_raft::read_portable_state(&mut &*file, file.len() as u64, &mut |record, _| {
        records.push(record);
        Ok(())
    });
    if read.is_ok()
        && let Ok(state) = CatalogState::from_records(records)
    {
        catalog::check_snapshot(&state);
    }
}
