//! Writes an archive.

use std::{
    io::{self, BufWriter, Write},
    time::SystemTime,
};

use flate2::{Compression, write::GzEncoder};
use serde::Serialize;
use sha2::{Digest, Sha256};
use tar::Header;
use usher_catalog::CatalogState;
use usher_platform::clock;
use usher_raft::{RaftPeer, write_portable_state};

use super::{ArchiveInfo, META, STATE, SUMS};

/// Version of Usher's state format: far above any that Consul's servers know.
const VERSION: u64 = 1000;
/// Block size of tar files.
const BLOCK: usize = 512;
/// Bytes passed to the encoder at once.
const WRITTEN: usize = 64 * 1024;

/// A version of the catalog, to be written as an archive.
pub struct Archive {
    state: CatalogState,
    servers: Vec<RaftPeer>,
    term: u64,
    taken: SystemTime,
}

/// Content of `meta.json`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct MetaFile<'a> {
    #[serde(flatten)]
    info: ArchiveInfo,
    /// Only for Consul's clients.
    peers: Option<&'a str>,
    configuration: MetaConfiguration<'a>,
    configuration_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct MetaConfiguration<'a> {
    servers: Vec<MetaServer<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct MetaServer<'a> {
    suffrage: u8,
    #[serde(rename = "ID")]
    id: &'a str,
    address: &'a str,
}

impl<'a> From<&'a RaftPeer> for MetaServer<'a> {
    fn from(peer: &'a RaftPeer) -> Self {
        Self { suffrage: u8::from(!peer.voter), id: &peer.node_id, address: &peer.address }
    }
}

impl Archive {
    /// An archive of `state`. `servers` and `term` are written, but not used in a restore.
    pub fn new(state: &CatalogState, servers: Vec<RaftPeer>, term: u64, taken: SystemTime) -> Self {
        Self { state: state.clone(), servers, term, taken }
    }

    /// Index of the last change in it.
    pub fn index(&self) -> u64 {
        self.state.client_index()
    }

    /// A checksum that is the same for archives with the same data, whatever their indexes and coordinates, and the bytes
    /// of that data.
    pub fn measure(&self) -> io::Result<(u32, u64)> {
        let mut hashing = HashingWriter { output: LengthCounter(0), sum: Sha256::new() };
        write_portable_state(&mut hashing, 0, 0, &self.state.portable().without_coordinates())?;
        let [a, b, c, d, ..]: [u8; 32] = hashing.sum.finalize().into();
        Ok((u32::from_be_bytes([a, b, c, d]), hashing.output.0))
    }

    /// Writes the archive. The state is serialised twice, first only to learn its length.
    pub fn write<W: Write>(&self, output: W) -> io::Result<W> {
        let state = self.state.portable();
        let index = self.index();
        let mut counter = LengthCounter(0);
        write_portable_state(&mut counter, self.term, index, &state)?;
        let LengthCounter(size) = counter;
        let meta = serde_json::to_vec(&self.meta(index, size))?;
        let seconds = self.since_1970().as_secs();

        // Records are small, and a write to the encoder costs the same for a few bytes as for a whole buffer.
        let mut output = BufWriter::with_capacity(WRITTEN, GzEncoder::new(output, Compression::fast()));
        let mut sums = String::new();
        for (name, length) in [(META, meta.len() as u64), (STATE, size)] {
            write_tar_header(&mut output, name, length, seconds)?;
            let mut hashing = HashingWriter { output: &mut output, sum: Sha256::new() };
            match name {
                META => hashing.write_all(&meta)?,
                _ => write_portable_state(&mut hashing, self.term, index, &state)?,
            }
            let sum = hashing.sum.finalize();
            sums.push_str(&usher_syntax::hex(sum.as_ref()));
            sums.push_str(&format!("  {name}\n"));
            pad_tar_block(&mut output, length)?;
        }
        write_tar_header(&mut output, SUMS, sums.len() as u64, seconds)?;
        output.write_all(sums.as_bytes())?;
        pad_tar_block(&mut output, sums.len() as u64)?;
        // Two empty blocks mark the end; Consul's clients refuse more.
        output.write_all(&[0; 2 * BLOCK])?;
        output.into_inner().map_err(io::IntoInnerError::into_error)?.finish()
    }

    fn since_1970(&self) -> std::time::Duration {
        clock::since_1970(self.taken)
    }

    fn meta(&self, index: u64, size: u64) -> MetaFile<'_> {
        let id = format!("{}-{index}-{}", self.term, self.since_1970().as_millis());
        MetaFile {
            info: ArchiveInfo { version: VERSION, id, index, term: self.term, size },
            peers: None,
            configuration: MetaConfiguration { servers: self.servers.iter().map(MetaServer::from).collect() },
            configuration_index: 0,
        }
    }
}

/// Writes the tar header of a file.
fn write_tar_header(output: &mut impl Write, name: &str, length: u64, seconds: u64) -> io::Result<()> {
    let mut header = Header::new_ustar();
    header.set_path(name)?;
    header.set_mode(0o600);
    header.set_mtime(seconds);
    header.set_size(length);
    header.set_cksum();
    output.write_all(header.as_bytes())
}

/// Fills the last block of a file with zeros.
fn pad_tar_block(output: &mut impl Write, length: u64) -> io::Result<()> {
    let over = usize::try_from(length % BLOCK as u64).unwrap_or_default();
    let missing = if over == 0 { 0 } else { BLOCK - over };
    output.write_all([0; BLOCK].get(..missing).unwrap_or_default())
}

/// Counts the bytes written.
struct LengthCounter(u64);

impl Write for LengthCounter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Hashes the bytes written.
struct HashingWriter<W> {
    output: W,
    sum: Sha256,
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.output.write(bytes)?;
        self.sum.update(bytes.get(..written).unwrap_or_default());
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}
