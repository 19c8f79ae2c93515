//! The target for Consul's snapshots and data directories, and for the archives that Usher's snapshots share with them.

use std::{fs, sync::Arc};

use sha2::{Digest as _, Sha256};
use tar::{Builder, Header};
use usher_catalog::restore::SnapshotPiece;

use crate::{catalog, input::first_parts};

const BLOCK: usize = 512;

/// The first byte says what follows:
///
/// - `d`: the files of a service, a check and that check's state in a data directory, as parts.
/// - `t`: a tar file, whose headers get their checksums. `f`: any file.
/// - Anything else: the state in a snapshot.
pub(crate) fn consul(input: &[u8]) {
    match input {
        [b'd', files @ ..] => import(first_parts(files)),
        [b't', file @ ..] => restore(&with_header_checksums(file)),
        [b'f', file @ ..] => restore(file),
        [_, state @ ..] => restore(&archive(state)),
        [] => {}
    }
}

fn import([service, check, state]: [&[u8]; 3]) {
    let data_dir = tempfile::tempdir().unwrap();
    for (directory, content) in [("services", service), ("checks", check), ("checks/state", state)] {
        let directory = data_dir.path().join(directory);
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("one"), content).unwrap();
    }
    let _ = usher_archive::resolve_data_dir(data_dir.path(), false).map_err(|error| error.to_string());
}

fn with_header_checksums(file: &[u8]) -> Vec<u8> {
    let mut file = file.to_vec();
    for block in file.as_chunks_mut::<BLOCK>().0.iter_mut().filter(|block| block[257..].starts_with(b"ustar")) {
        let mut header = Header::from_byte_slice(&block[..]).clone();
        header.set_cksum();
        *block = *header.as_bytes();
    }
    file
}

/// An intact archive with this state. Without compression, which readers do not demand.
pub(crate) fn archive(state: &[u8]) -> Vec<u8> {
    let meta = br#"{"Index":100}"#.as_slice();
    let sum = |content: &[u8]| usher_syntax::hex(&Sha256::digest(content));
    let sums = format!("{}  meta.json\n{}  state.bin\n", sum(meta), sum(state));
    let mut builder = Builder::new(Vec::new());
    for (name, content) in [("meta.json", meta), ("state.bin", state), ("SHA256SUMS", sums.as_bytes())] {
        let mut header = Header::new_ustar();
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, name, content).unwrap();
    }
    builder.into_inner().unwrap()
}

/// Decodes an archive as `usher snapshot decode` does, and restores it.
pub(crate) fn restore(file: &[u8]) {
    let dumped = usher_archive::dump(&mut &*file, &mut |record| {
        let _ = (record.kind(), record.key(), record.json());
        Ok(())
    });
    let Ok(info) = dumped else { return };
    catalog::restore(archive_pieces(file).expect("what can be decoded can be packed"), info.index);
}

/// The pieces in which an archive is restored.
fn archive_pieces(mut file: &[u8]) -> Option<Vec<Arc<SnapshotPiece>>> {
    let mut pieces = Vec::new();
    let each = |piece| {
        pieces.push(piece);
        Ok(())
    };
    usher_archive::read_pieces(&mut file, |_| (), each).ok()?;
    Some(pieces)
}
