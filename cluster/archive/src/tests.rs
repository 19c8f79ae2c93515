//! Archives that are written and read again, and invalid files.

use std::{
    io::{self, Write},
    sync::Arc,
    time::SystemTime,
};

use flate2::{Compression, write::GzEncoder};
use sha2::{Digest, Sha256};
use usher_catalog::{
    CatalogState, ChangeSet,
    command::Command,
    kv::{KvOperation, KvVerb},
    restore::{RestoreStep, SnapshotPiece},
};

use super::*;

fn state(keys: u64) -> CatalogState {
    let mut state = CatalogState::default();
    for index in 1..=keys {
        let key = format!("key/{index}");
        let value = vec![u8::try_from(index % 251).unwrap(); 100];
        let operation = KvOperation { verb: KvVerb::Set, key, value, ..KvOperation::default() };
        state.apply(index, Command::Key(operation), &mut ChangeSet::default()).unwrap();
    }
    state.set_applied_index(keys);
    state
}

fn archive(state: &CatalogState) -> Vec<u8> {
    Archive::new(state, Vec::new(), 3, SystemTime::UNIX_EPOCH).write(Vec::new()).unwrap()
}

/// An archive with these files.
fn packed(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut output = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (name, content) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        output.append_data(&mut header, name, *content).unwrap();
    }
    output.into_inner().unwrap().finish().unwrap()
}

/// A valid archive around the state of another program.
fn foreign(state: &[u8]) -> Vec<u8> {
    let meta = br#"{"Version":1,"ID":"2-15-1","Index":15,"Term":2}"#;
    let sum = |bytes: &[u8]| Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let sums = format!("{}  meta.json\n{}  state.bin\n", sum(meta), sum(state));
    packed(&[("meta.json", meta), ("state.bin", state), ("SHA256SUMS", sums.as_bytes())])
}

#[test]
fn an_archive_comes_back_in_pieces() {
    let source = state(20_000);
    let bytes = archive(&source);
    let CheckedArchive { info, skipped, .. } = check(&mut &*bytes).unwrap();
    assert!(skipped.is_empty());
    assert_eq!((info.index, info.term, info.version, info.id.as_str()), (20_000, 3, 1000, "3-20000-0"));
    assert_eq!(inspect(&mut &*bytes).unwrap(), info);
    let mut pieces: Vec<Arc<SnapshotPiece>> = Vec::new();
    read_pieces(
        &mut &*bytes,
        |_| (),
        |piece| {
            pieces.push(piece);
            Ok(())
        },
    )
    .unwrap();
    assert!(pieces.len() > 2, "{}", pieces.len());
    let restore = uuid::Uuid::from_u128(1);
    let (count, checksum) = (pieces.len() as u64, pieces.iter().fold(0, |sum, piece| piece.extend_checksum(sum)));
    let mut steps = vec![RestoreStep::Begin { restore }];
    steps.extend((0..).zip(pieces).map(|(number, piece)| RestoreStep::Piece { restore, number, piece }));
    steps.push(RestoreStep::Finish {
        restore,
        pieces: count,
        checksum,
        index: info.index,
        keeps_members: false,
        wants_notes: false,
    });
    let mut target = CatalogState::default();
    for (entry, step) in (1..).zip(steps) {
        target.apply(entry, Command::Restore(step), &mut ChangeSet::default()).unwrap();
    }
    assert!(target.portable() == source.portable());
}

#[test]
fn an_error_of_the_callback_ends_reading() {
    let ended = read_pieces(&mut &*archive(&state(10)), |_| (), |_| Err(io::Error::other("enough")));
    assert_eq!(ended.unwrap_err().to_string(), "failed to read snapshot file: enough");
}

#[test]
fn invalid_archives_are_refused_with_the_reason() {
    let good = archive(&state(10));
    let other_sum = b"0000  meta.json\n0000  state.bin\n";
    for (bytes, expected) in [
        (Vec::new(), "failed to decompress snapshot: "),
        (b"junk".to_vec(), "failed to decompress snapshot: "),
        (b"this is a longer text that is no archive".to_vec(), "failed to decompress snapshot: "),
        (good[..good.len() / 2].to_vec(), "failed to read snapshot file: "),
        (good[..good.len() - 4].to_vec(), "failed to decompress snapshot: "),
        (packed(&[("passwords", b"x")]), "failed to read snapshot file: unexpected file \"passwords\" in snapshot"),
        (packed(&[]), "failed to read snapshot file: meta.json is missing"),
        (packed(&[("meta.json", b"{}")]), "failed to read snapshot file: SHA256SUMS is missing"),
        (packed(&[("meta.json", b"{")]), "failed to read snapshot metadata: "),
        (packed(&[("meta.json", b"{}"), ("meta.json", b"{}")]), "failed to read snapshot file: unexpected file"),
        (
            packed(&[("meta.json", b"{}"), ("state.bin", b""), ("SHA256SUMS", other_sum)]),
            "failed checking integrity of snapshot: hash check failed for \"meta.json\"",
        ),
        (foreign(b"\x81\xa9LastIndex\x0f\x00"), "failed to read snapshot file: the state is damaged: "),
        (
            packed(&[(&"a/".repeat(600_000), b"")]),
            "failed to read snapshot file: a file has more than 1048576 bytes of",
        ),
        (foreign(b"something else"), "the format of this snapshot's state is unknown"),
        (foreign(b"USHRSNAP\x01\0\0\0"), "failed to read snapshot file: the state ends too early: it was truncated"),
        (foreign(b"USHRSNAP\x09\0\0\0"), "failed to read snapshot file: the state has format 9"),
    ] {
        let error = check(&mut &*bytes).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{expected}: {error}");
    }
    assert_eq!(
        inspect(&mut &*foreign(b"\x81\xa9LastIndex\x0f\x00")).unwrap().index,
        15,
        "Consul's are looked at all the same"
    );
}

#[test]
fn an_archive_that_was_packed_again_is_read() {
    let once = archive(&state(3));
    let mut twice = Vec::new();
    io::copy(&mut flate2::read::GzEncoder::new(&*once, flate2::Compression::fast()), &mut twice).unwrap();
    assert_eq!(inspect(&mut &*twice).unwrap().index, inspect(&mut &*once).unwrap().index);
}

#[test]
fn any_changed_byte_is_detected() {
    let good = archive(&state(3));
    let unpacked = |bytes: &[u8]| {
        let mut unpacked = Vec::new();
        io::copy(&mut flate2::read::GzDecoder::new(bytes), &mut unpacked).unwrap();
        unpacked
    };
    // Some bytes of the gzip header do not matter: time, system, level.
    for position in 10..good.len() {
        let mut changed = good.clone();
        changed[position] ^= 0x10;
        // Different compressed bytes may have the same content.
        let is_same = || unpacked(&changed) == unpacked(&good);
        assert!(check(&mut &*changed).is_err() || is_same(), "byte {position} of {}", good.len());
    }
}

#[test]
fn a_slow_writer_gets_the_same_bytes() {
    /// Takes one byte per write.
    struct Slow(Vec<u8>);
    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.extend(bytes.first());
            Ok(bytes.len().min(1))
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let state = state(50);
    let slow = Archive::new(&state, Vec::new(), 3, SystemTime::UNIX_EPOCH).write(Slow(Vec::new())).unwrap();
    assert_eq!(slow.0, archive(&state));
}
