//! Compresses whole bodies with gzip (RFC 1952), which most HTTP clients accept by default.
//!
//! A new compressor initialises 300 KiB, which costs more than all else in a small request. So compressors are reused.

use std::io;

use flate2::{Compress, Compression, Crc, FlushCompress, Status};
use parking_lot::Mutex;

/// DEFLATE, without a name or a time, from an unknown system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// The first byte of a block that is the last one, and is not compressed (RFC 1951 section 3.2.4).
const LAST_STORED_BLOCK: u8 = 1;
/// Maximum number of compressors that are kept between bodies.
const MAX_IDLE_COMPRESSORS: usize = 8;

static IDLE_COMPRESSORS: Mutex<Vec<Compress>> = Mutex::new(Vec::new());

pub(crate) fn compress(plain: &[u8]) -> io::Result<Vec<u8>> {
    let mut packed = Vec::with_capacity(plain.len() / 4 + 64);
    packed.extend(HEADER);
    // Compression hardly shortens a body of up to 255 bytes.
    if let Ok(length) = u8::try_from(plain.len()) {
        packed.extend([LAST_STORED_BLOCK, length, 0, !length, 0xff]);
        packed.extend(plain);
    } else {
        deflate(plain, &mut packed)?;
    }
    let mut checksum = Crc::new();
    checksum.update(plain);
    packed.extend(checksum.sum().to_le_bytes());
    packed.extend(checksum.amount().to_le_bytes());
    Ok(packed)
}

fn deflate(plain: &[u8], packed: &mut Vec<u8>) -> io::Result<()> {
    let idle = IDLE_COMPRESSORS.lock().pop();
    let mut compressor = idle.unwrap_or_else(|| Compress::new(Compression::fast(), false));
    loop {
        let rest = plain.get(usize::try_from(compressor.total_in()).map_err(io::Error::other)?..).unwrap_or_default();
        if compressor.compress_vec(rest, packed, FlushCompress::Finish)? == Status::StreamEnd {
            break;
        }
        packed.reserve(packed.len());
    }
    compressor.reset();
    let mut idle = IDLE_COMPRESSORS.lock();
    if idle.len() < MAX_IDLE_COMPRESSORS {
        idle.push(compressor);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

    use super::*;

    #[test]
    fn each_body_is_restored_whatever_was_compressed_before() {
        let mut rng = SmallRng::seed_from_u64(1);
        for length in [0, 4, 255, 256, 5000, 300_000, 256, 1] {
            for highest_byte in [0, 3, 255] {
                let plain: Vec<u8> = (0..length).map(|_| rng.random_range(0..=highest_byte)).collect();
                let packed = compress(&plain).unwrap();
                let mut restored = Vec::new();
                flate2::read::GzDecoder::new(packed.as_slice()).read_to_end(&mut restored).unwrap();
                assert!(restored == plain, "{length} bytes up to {highest_byte}");
                assert!(length < 256 || highest_byte > 0 || packed.len() < length / 4, "{length}");
            }
        }
    }
}
