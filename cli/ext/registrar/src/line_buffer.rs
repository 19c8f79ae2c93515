//! Splits a stream of events into its lines. Pure.

use bytes::{Bytes, BytesMut};

/// Maximum length of a line in bytes. The largest objects of Kubernetes take a tenth of it.
const MAX_LINE_BYTES: usize = 16 << 20;

#[derive(Debug, thiserror::Error)]
#[error("an event is larger than {MAX_LINE_BYTES} bytes")]
pub(super) struct LineTooLong;

#[derive(Default)]
pub(super) struct LineBuffer {
    bytes: BytesMut,
    /// Length of the beginning that is known to have no line end.
    scanned: usize,
}

impl LineBuffer {
    /// Adds input, after all complete lines were taken.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<(), LineTooLong> {
        self.bytes.extend_from_slice(bytes);
        if self.scanned > MAX_LINE_BYTES { Err(LineTooLong) } else { Ok(()) }
    }

    /// Takes the next complete line that is not blank.
    pub(super) fn next_line(&mut self) -> Option<Bytes> {
        while let Some(offset) = self.bytes.iter().skip(self.scanned).position(|byte| *byte == b'\n') {
            let line = self.bytes.split_to(std::mem::take(&mut self.scanned) + offset + 1);
            if !line.trim_ascii().is_empty() {
                return Some(line.freeze());
            }
        }
        self.scanned = self.bytes.len();
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_whole_whatever_the_pieces() {
        for size in 1..12 {
            let mut buffer = LineBuffer::default();
            let mut lines = Vec::new();
            for piece in b"one\n\r\ntwo\nthr".chunks(size) {
                buffer.push(piece).unwrap();
                lines.extend(std::iter::from_fn(|| buffer.next_line()));
            }
            assert_eq!(lines, ["one\n", "two\n"], "{size}");
        }
    }
}
