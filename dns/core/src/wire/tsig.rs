//! Parses and writes TSIG records (RFC 8945 section 4.2). [`crate::tsig`] verifies and signs.

use std::ops::Range;

use usher_invariant::DebugUnwrap as _;

use super::{qname::QName, read_u16, rtype, write_u16};

/// Class ANY, the class of TSIG records.
const ANY: u16 = 255;
/// Bytes of type, class, TTL and RDATA length.
const FIXED: usize = 10;
/// Bytes of RDATA after the algorithm's name, without MAC and other data: time, fudge, MAC size, original id, error,
/// and the length of other data.
const REST: usize = 16;

/// Error codes of TSIG records (RFC 8945 section 3).
pub mod error {
    /// No error.
    pub const NONE: u16 = 0;
    /// The signature is invalid.
    pub const BADSIG: u16 = 16;
    /// No key with this name and algorithm is known.
    pub const BADKEY: u16 = 17;
    /// The time signed is too far from the server's clock.
    pub const BADTIME: u16 = 18;
}

/// A parsed TSIG record. The MAC stays in the packet.
#[derive(Clone)]
pub struct TsigRecord {
    /// The record's offset in the packet.
    at: usize,
    key: QName,
    algorithm: QName,
    /// Time signed, and fudge: the allowed difference between clocks in seconds.
    time: [u8; 8],
    /// The MAC's range in the packet.
    mac: Range<usize>,
    id: u16,
    /// The range of everything after the original id: error, length of other data, other data.
    rest: Range<usize>,
}

impl TsigRecord {
    /// Parses the record from `at` to `end`. `None` if it violates section 4.2.
    pub(super) fn read(packet: &[u8], at: usize, end: usize) -> Option<Self> {
        let mut key = QName::default();
        let mut algorithm = QName::default();
        let fixed = key.read(packet, at)?;
        if read_u16(packet, fixed + 2)? != ANY || packet.get(fixed + 4..fixed + 8)? != [0; 4] {
            return None;
        }
        let after_algorithm = algorithm.read(packet, fixed + FIXED)?;
        let time = *packet.get(after_algorithm..end)?.first_chunk::<8>()?;
        let mac = after_algorithm + 10..after_algorithm + 10 + usize::from(read_u16(packet, after_algorithm + 8)?);
        let rest = mac.end + 2..end;
        let other = usize::from(read_u16(packet, mac.end + 4)?);
        let id = read_u16(packet, mac.end)?;
        (mac.end + 6 + other == end).then_some(Self { at, key, algorithm, time, mac, id, rest })
    }

    /// The labels of the key's name.
    pub fn key(&self) -> &[u8] {
        self.key.wire()
    }

    /// The labels of the algorithm's name.
    pub fn algorithm(&self) -> &[u8] {
        self.algorithm.wire()
    }

    /// The time signed in seconds since 1970, and the fudge in seconds.
    pub fn time(&self) -> (u64, u64) {
        let [time @ .., fudge_high, fudge_low] = self.time;
        let seconds = time.iter().fold(0, |seconds, byte| seconds << 8 | u64::from(*byte));
        (seconds, u64::from(u16::from_be_bytes([fudge_high, fudge_low])))
    }

    /// A copy with another time signed.
    pub fn at_time(&self, seconds: u64) -> Self {
        let mut other = self.clone();
        // The lower 48 bits.
        other.time.iter_mut().zip(seconds.to_be_bytes().into_iter().skip(2)).for_each(|(slot, byte)| *slot = byte);
        other
    }

    /// A copy for a response with the message id `id`. The signature is over that id, so the record has to name it: a
    /// forwarder may have changed that of the request.
    pub fn with_id(&self, id: u16) -> Self {
        Self { id, ..self.clone() }
    }

    /// The MAC. `packet` is the one the record was parsed from.
    pub fn mac<'p>(&self, packet: &'p [u8]) -> &'p [u8] {
        packet.get(self.mac.clone()).debug_unwrap()
    }

    /// The packet without its TSIG record. `as_signed` restores the original id, which differs if a forwarder has
    /// changed it.
    pub fn unsigned(&self, packet: &[u8], as_signed: bool) -> Vec<u8> {
        let mut unsigned = packet.get(..self.at).debug_unwrap().to_vec();
        let records = read_u16(&unsigned, 10).debug_unwrap().saturating_sub(1);
        write_u16(&mut unsigned, 10, records);
        if as_signed {
            write_u16(&mut unsigned, 0, self.id);
        }
        unsigned
    }

    /// Appends the signed fields of the request's record (section 4.3.3).
    pub fn write_request_variables(&self, packet: &[u8], out: &mut Vec<u8>) {
        let rest = packet.get(self.rest.clone()).debug_unwrap();
        self.write_variables(rest, out);
    }

    /// Appends the signed fields of a response's record.
    pub fn write_reply_variables(&self, error: u16, other: &[u8], out: &mut Vec<u8>) {
        let length = u16::try_from(other.len()).debug_unwrap();
        self.write_variables(&[&error.to_be_bytes()[..], &length.to_be_bytes(), other].concat(), out);
    }

    /// Appends the fields signed in every message but the first of a response with several (section 5.3.1).
    pub fn write_timers(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.time);
    }

    fn write_variables(&self, rest: &[u8], out: &mut Vec<u8>) {
        let name = |out: &mut Vec<u8>, name: &QName| {
            out.extend(name.wire().iter().map(u8::to_ascii_lowercase));
            out.push(0);
        };
        name(out, &self.key);
        words(out, &[ANY, 0, 0]);
        name(out, &self.algorithm);
        out.extend_from_slice(&self.time);
        out.extend_from_slice(rest);
    }

    /// Bytes that [`TsigRecord::write`] appends with a MAC of `mac` bytes and without other data.
    pub fn encoded_len(&self, mac: usize) -> usize {
        self.key.wire().len() + 1 + FIXED + self.algorithm.wire().len() + 1 + REST + mac
    }

    /// Appends the response's record.
    pub fn write(&self, mac: &[u8], error: u16, other: &[u8], out: &mut Vec<u8>) {
        let length = |bytes: usize| u16::try_from(bytes).debug_unwrap();
        let data = self.algorithm.wire().len() + 1 + REST + mac.len() + other.len();
        out.extend_from_slice(self.key.wire());
        out.push(0);
        words(out, &[rtype::TSIG, ANY, 0, 0, length(data)]);
        out.extend_from_slice(self.algorithm.wire());
        out.push(0);
        out.extend_from_slice(&self.time);
        words(out, &[length(mac.len())]);
        out.extend_from_slice(mac);
        words(out, &[self.id, error, length(other.len())]);
        out.extend_from_slice(other);
    }
}

fn words(out: &mut Vec<u8>, words: &[u16]) {
    words.iter().for_each(|word| out.extend_from_slice(&word.to_be_bytes()));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record with this MAC and other data.
    fn record(class: u8, ttl: u8, mac: &[u8], other: &[u8]) -> Vec<u8> {
        let length = |bytes: &[u8]| u8::try_from(bytes.len()).unwrap();
        let data = [
            &b"\x0bhmac-sha256\0\0\x01\x02\x03\x04\x05\x01\x2c\0"[..],
            &[length(mac)],
            mac,
            &[0xab, 0xcd, 0, 0, 0, length(other)],
            other,
        ]
        .concat();
        [&b"\x03key\0\0\xfa\0"[..], &[class, 0, 0, 0, ttl, 0, length(&data)], &data].concat()
    }

    #[test]
    fn a_record_is_parsed_and_answered_with_badkey() {
        let signed = record(255, 0, &[7; 32], &[1, 2]);
        let tsig = TsigRecord::read(&signed, 0, signed.len()).unwrap();
        let mut unknown = Vec::new();
        tsig.write(&[], error::BADKEY, &[], &mut unknown);
        let mut expected = record(255, 0, &[], &[]);
        let code = expected.len() - 3;
        expected[code] = 17;
        assert_eq!(unknown, expected);
        assert_eq!(tsig.encoded_len(0), unknown.len());
    }

    #[test]
    fn malformed_records_are_refused() {
        let read = |record: &[u8]| TsigRecord::read(record, 0, record.len()).is_some();
        assert!(read(&record(255, 0, &[], &[])));
        assert!(!read(&record(1, 0, &[], &[])), "its class is ANY");
        assert!(!read(&record(255, 1, &[], &[])), "its TTL is 0");
        let whole = record(255, 0, &[7; 4], &[]);
        assert!((0..whole.len()).all(|length| !read(&whole[..length])));
        assert!(!read(&[whole, vec![0]].concat()), "bytes behind it");
    }
}
