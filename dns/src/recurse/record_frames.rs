//! Finds the records of a message with their types and TTLs, so that TTLs can be changed in place.
//!
//! Messages are cached and passed on as received. Parsing and encoding them would lose what the parser does not know:
//! new types and options, the case of names, and compression. So only the fixed fields of each record are parsed. Pure,
//! and safe for any input.

use std::ops::Range;

use usher_dns_core::wire::{HEADER, read_u16, rtype, skip_name};

/// Maximum number of records in a message: 65,535 bytes have no room for more with 11 bytes each.
const MAX_RECORDS: usize = 5958;
/// The largest valid TTL. Larger ones count as 0 (RFC 2181 section 8).
const MAX_TTL: u32 = i32::MAX as u32;

/// A section with records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameSection {
    Answer,
    Authority,
    Additional,
}

/// The fixed fields of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RecordFrame {
    pub(super) start: usize,
    pub(super) section: FrameSection,
    pub(super) rtype: u16,
    /// In an OPT record, the UDP payload size.
    pub(super) class: u16,
    ttl_at: usize,
    /// The TTL field. An OPT record has flags there.
    pub(super) ttl_field: u32,
    pub(super) data: Range<usize>,
}

impl RecordFrame {
    /// The TTL in seconds; `None` for an OPT record.
    pub(super) fn ttl(&self) -> Option<u32> {
        let seconds = if self.ttl_field > MAX_TTL { 0 } else { self.ttl_field };
        (self.rtype != rtype::OPT).then_some(seconds)
    }

    /// The offset of the TTL, if the record has one.
    pub(super) fn ttl_at(&self) -> Option<u16> {
        u16::try_from(self.ttl_at).ok().filter(|_| self.rtype != rtype::OPT)
    }
}

/// The frames of all records; `None` if the message ends before its last record.
pub(super) fn parse_frames(message: &[u8]) -> Option<Vec<RecordFrame>> {
    let mut at = HEADER;
    for _ in 0..read_u16(message, 4)? {
        at = skip_name(message, at)?.checked_add(4)?;
    }
    let mut frames = Vec::new();
    for (section, count_at) in [(FrameSection::Answer, 6), (FrameSection::Authority, 8), (FrameSection::Additional, 10)]
    {
        for _ in 0..read_u16(message, count_at)? {
            let fixed = skip_name(message, at)?;
            let start = fixed.checked_add(10)?;
            let end = start.checked_add(usize::from(read_u16(message, fixed + 8)?))?;
            message.get(start..end)?;
            let rtype = read_u16(message, fixed)?;
            let class = read_u16(message, fixed + 2)?;
            let ttl_field = read_u32(message, fixed + 4)?;
            frames.push(RecordFrame {
                start: at,
                section,
                rtype,
                class,
                ttl_at: fixed + 4,
                ttl_field,
                data: start..end,
            });
            if frames.len() > MAX_RECORDS {
                return None;
            }
            at = end;
        }
    }
    Some(frames)
}

/// The 32-bit number at offset `at`.
pub(super) fn read_u32(message: &[u8], at: usize) -> Option<u32> {
    Some(u32::from(read_u16(message, at)?) << 16 | u32::from(read_u16(message, at.checked_add(2)?)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: &[u8] = b"\0\0\x81\x80\0\x01\0\x02\0\x01\0\x01\x03www\x03com\0\0\x01\0\x01\
        \xc0\x0c\0\x05\0\x01\0\0\x01\x2c\0\x02\xc0\x10\
        \x03com\0\0\x01\0\x01\xff\0\0\0\0\x04\x01\x02\x03\x04\
        \xc0\x10\xff\x01\0\x01\0\0\0\x09\0\0\
        \0\0\x29\x04\xd0\0\0\x80\0\0\0";

    #[test]
    fn all_records_are_found() {
        let found: Vec<_> = parse_frames(MESSAGE)
            .unwrap()
            .into_iter()
            .map(|frame| (frame.section, frame.rtype, frame.ttl(), frame.ttl_at(), frame.data.len()))
            .collect();
        let want = [
            (FrameSection::Answer, 5, Some(300), Some(31), 2),
            (FrameSection::Answer, 1, Some(0), Some(48), 4),
            (FrameSection::Authority, 0xff01, Some(9), Some(64), 0),
            (FrameSection::Additional, 41, None, None, 0),
        ];
        assert_eq!(found, want);
    }

    #[test]
    fn incomplete_messages_are_refused() {
        for length in 0..MESSAGE.len() {
            assert_eq!(parse_frames(&MESSAGE[..length]), None, "{length}");
        }
    }
}
