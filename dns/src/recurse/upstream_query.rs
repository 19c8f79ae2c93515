//! Builds the queries for recursors, and the keys under which answers are cached.
//!
//! | client's request | query to the recursor | cached |
//! |---|---|---|
//! | one question, with or without plain EDNS | the question, with RD, AD, CD and DO of the client, and our own payload size | yes |
//! | also options for the next server only (cookie, keepalive, padding) | the same, without these options (RFC 7873, 7828, 7830) | yes |
//! | anything else: other options, a signature, another opcode, a meta type | the request unchanged | no |
//!
//! Cached answers are complete and valid for every client. They are truncated for each client when they are sent. Pure.

use usher_dns_core::wire::{HEADER, IN, flag, qname::QName, read_u16, rtype};

use super::record_frames::{FrameSection, parse_frames};

/// The UDP payload size sent to recursors for clients with EDNS: it avoids fragments (RFC 9715).
const UDP_SIZE: u16 = 1232;
/// Flags of a query that change the answer.
const ASKING: u16 = flag::RD | flag::AD | flag::CD;
/// Flag in [`CacheKey::flags`]: the query has EDNS.
const EDNS: u16 = 0x4000;
/// Flag in [`CacheKey::flags`]: DNSSEC records are wanted. The same bit as in an OPT record (RFC 3225).
const DO: u16 = 0x8000;
/// Options for the next server only: cookie, keepalive, padding.
const HOP_BY_HOP: [u16; 3] = [10, 11, 12];
/// Types from here up to [`rtype::ANY`] are meta types, not data (RFC 6895 section 3.1).
const NO_DATA: u16 = 128;

/// The cache key of an answer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct CacheKey {
    /// Labels, lower case.
    name: Box<[u8]>,
    qtype: u16,
    class: u16,
    flags: u16,
}

impl CacheKey {
    /// Its heap size in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.name.len()
    }

    /// The query's type.
    pub(super) fn qtype(&self) -> u16 {
        self.qtype
    }
}

/// A query to recursors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UpstreamQuery {
    /// The cache key; `None` if the answer must not be cached.
    pub(super) cache_key: Option<CacheKey>,
    /// The message, with an id of 0.
    pub(super) message: Vec<u8>,
}

impl UpstreamQuery {
    /// The query for a client's request, which must have been parsed successfully before.
    pub(super) fn from_client(packet: &[u8]) -> Option<Self> {
        let mut name = QName::default();
        let name_end = name.read(packet, HEADER)?;
        let flags = read_u16(packet, 2)?;
        let type_and_class = read_u16(packet, name_end).zip(read_u16(packet, name_end + 2));
        if let Some(((qtype, class), edns)) = type_and_class.zip(plain_edns_flags(packet, flags, type_and_class)) {
            return Some(Self::new(name.wire(), qtype, class, flags & ASKING | edns));
        }
        let mut query = packet.to_vec();
        query.get_mut(..2)?.fill(0);
        Some(Self { cache_key: None, message: query })
    }

    /// A query for the addresses of a host name (labels), without EDNS as in Consul.
    pub(super) fn for_host(name: &[u8], qtype: u16) -> Self {
        Self::new(name, qtype, IN, flag::RD)
    }

    /// A TXT query for a loop probe's name (labels).
    pub(super) fn for_probe(name: &[u8]) -> Self {
        Self::new(name, rtype::TXT, IN, flag::RD)
    }

    fn new(name: &[u8], qtype: u16, class: u16, flags: u16) -> Self {
        let edns = flags & EDNS != 0;
        let mut message = vec![0, 0];
        message.extend_from_slice(&(flags & ASKING).to_be_bytes());
        message.extend_from_slice(&[0, 1, 0, 0, 0, 0, 0, u8::from(edns)]);
        message.extend_from_slice(name);
        message.push(0);
        message.extend_from_slice(&qtype.to_be_bytes());
        message.extend_from_slice(&class.to_be_bytes());
        if edns {
            message.push(0);
            for word in [rtype::OPT, UDP_SIZE, 0, flags & DO, 0] {
                message.extend_from_slice(&word.to_be_bytes());
            }
        }
        let name = name.to_ascii_lowercase().into_boxed_slice();
        Self { cache_key: Some(CacheKey { name, qtype, class, flags }), message }
    }

    /// The key that is equal for equal queries in flight: the message, ignoring the name's case.
    pub(super) fn inflight_key(&self) -> Box<[u8]> {
        let mut bytes = self.message.clone();
        let mut at = HEADER;
        // Length bytes are below 64 and unaffected. Names end at a compression pointer.
        while let Some(length) = bytes.get(at).copied().filter(|length| (1..64).contains(length)) {
            let end = at + 1 + usize::from(length);
            if let Some(label) = bytes.get_mut(at..end) {
                label.make_ascii_lowercase();
            }
            at = end;
        }
        bytes.into_boxed_slice()
    }
}

/// The flags that represent the request's EDNS; `None` if the request is not an ordinary query.
fn plain_edns_flags(packet: &[u8], flags: u16, type_and_class: Option<(u16, u16)>) -> Option<u16> {
    let (qtype, class) = type_and_class?;
    let is_data = (1..NO_DATA).contains(&qtype) && qtype != rtype::OPT || qtype >= rtype::ANY;
    let counts = [6, 8].map(|at| read_u16(packet, at));
    if flags & flag::OPCODE != 0 || !is_data || class == 0 || counts != [Some(0); 2] {
        return None;
    }
    match parse_frames(packet)?.as_slice() {
        [] => Some(0),
        [opt] if opt.section == FrameSection::Additional && opt.rtype == rtype::OPT => {
            let [_, version, flags @ ..] = opt.ttl_field.to_be_bytes();
            let has_plain_options = version == 0 && are_hop_by_hop(packet.get(opt.data.clone())?)?;
            has_plain_options.then_some(EDNS | u16::from_be_bytes(flags) & DO)
        }
        _ => None,
    }
}

/// Whether all options are for the next server only; `None` if they are malformed.
fn are_hop_by_hop(data: &[u8]) -> Option<bool> {
    let mut at = 0;
    while at < data.len() {
        if !HOP_BY_HOP.contains(&read_u16(data, at)?) {
            return Some(false);
        }
        at = at + 4 + usize::from(read_u16(data, at + 2)?);
    }
    Some(at == data.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(flags: u16, additional: u16, name: &[u8], rest: &[u8]) -> Vec<u8> {
        let mut packet = vec![0xab, 0xcd];
        for word in [flags, 1, 0, 0, additional] {
            packet.extend(word.to_be_bytes());
        }
        [packet, name.to_vec(), rest.to_vec()].concat()
    }

    const NAME: &[u8] = b"\x03wWw\x03cOm\0";
    const A: &[u8] = b"\0\x01\0\x01";

    fn opt(ttl: [u8; 4], options: &[u8]) -> Vec<u8> {
        let length = u16::try_from(options.len()).unwrap().to_be_bytes();
        [&[0, 0, 41, 16, 0][..], &ttl, &length, options].concat()
    }

    fn of(packet: &[u8]) -> UpstreamQuery {
        UpstreamQuery::from_client(packet).unwrap()
    }

    #[test]
    fn ordinary_queries_are_normalized() {
        let bare = of(&packet(0x0100, 0, NAME, A));
        assert_eq!(bare.message, b"\0\0\x01\0\0\x01\0\0\0\0\0\0\x03wWw\x03cOm\0\0\x01\0\x01");
        assert_eq!(
            bare.cache_key,
            of(&packet(0x0100, 0, b"\x03www\x03com\0", A)).cache_key,
            "whatever the letters' case"
        );
        let with = |ttl, options: &[u8]| of(&packet(0x0120, 1, NAME, &[A, &opt(ttl, options)].concat()));
        let edns = with([0; 4], b"");
        assert!(edns.message.ends_with(b"\0\x01\0\x01\0\0\x29\x04\xd0\0\0\0\0\0\0"), "{edns:02x?}");
        assert_eq!(edns, with([0; 4], b"\0\x0a\0\x02\xaa\xbb\0\x0c\0\0"), "a cookie is the client's and ours");
        let signed = with([0, 0, 0x80, 0], b"");
        assert!(signed.message.ends_with(b"\0\0\x80\0\0\0"));
        let keys = [
            bare.cache_key,
            edns.cache_key,
            signed.cache_key,
            of(&packet(0x0110, 0, NAME, A)).cache_key,
            of(&packet(0, 0, NAME, A)).cache_key,
        ];
        for (at, key) in keys.iter().enumerate() {
            assert!(key.is_some() && !keys[..at].contains(key), "{at}: a question of its own");
        }
    }

    #[test]
    fn other_requests_are_forwarded_unchanged() {
        let subnet = opt([0; 4], b"\0\x08\0\x07\0\x01\x18\0\x0a\x01\x02");
        let cases: &[(&str, Vec<u8>)] = &[
            ("a client's subnet", packet(0x0100, 1, NAME, &[A, &subnet].concat())),
            ("an identity asked for", packet(0x0100, 1, NAME, &[A, &opt([0; 4], b"\0\x03\0\0")].concat())),
            ("EDNS version 1", packet(0x0100, 1, NAME, &[A, &opt([0, 1, 0, 0], b"")].concat())),
            ("a signature", packet(0x0100, 1, NAME, &[A, b"\0\0\xfa\0\xff\0\0\0\0\0\0"].concat())),
            ("NOTIFY", packet(0x2000, 0, NAME, A)),
            ("IXFR", packet(0x0100, 0, NAME, b"\0\xfb\0\x01")),
            ("no class", packet(0x0100, 0, NAME, b"\0\x01")),
            ("an OPT announced, not there", packet(0x0100, 1, NAME, A)),
        ];
        for (case, packet) in cases {
            let query = of(packet);
            assert_eq!((query.cache_key, &query.message[2..]), (None, &packet[2..]), "{case}");
        }
        assert!(of(&packet(0x0100, 0, NAME, b"\0\xff\0\x01")).cache_key.is_some(), "ANY is data");
        assert!(of(&packet(0x0100, 0, NAME, b"\x01\x01\0\x01")).cache_key.is_some(), "CAA is data");
    }

    #[test]
    fn inflight_keys_ignore_case() {
        let one = of(&packet(0x0100, 0, NAME, A)).inflight_key();
        assert_eq!(one, of(&packet(0x0100, 0, b"\x03WWW\x03com\0", A)).inflight_key());
        assert_ne!(one, of(&packet(0x0100, 0, b"\x03WWW\x03net\0", A)).inflight_key());
        let rest = [A, &opt([0; 4], b"\0\x08\0\x04\0\0\0\0")].concat();
        assert_eq!(
            of(&packet(0x0100, 1, NAME, &rest)).inflight_key(),
            of(&packet(0x0100, 1, b"\x03www\x03COM\0", &rest)).inflight_key(),
        );
    }
}
