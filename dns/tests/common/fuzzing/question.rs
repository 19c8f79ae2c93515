//! Builds valid queries from any bytes: names inside and outside of the catalog, all types, and EDNS with options.

use usher_dns_core::{
    client::{DnsClient, DnsTransport},
    policy::CompatMode,
};

use super::reply::{ReplySummary, each_server};

/// Labels that names are built from. Others come from the input.
const LABELS: &[&str] = &[
    "web",
    "_web",
    "_tcp",
    "a",
    "b",
    "v1",
    "_and",
    "_or",
    "big",
    "six",
    "both",
    "sick",
    "dead",
    "ext",
    "toward",
    "ring",
    "one",
    "far",
    "odd",
    "wordy",
    "n01",
    "NODE",
    "d0",
    "node",
    "with",
    "dots",
    "svc",
    "service",
    "dc1",
    "dc2",
    "consul",
    "alt",
    "test",
    "addr",
    "0a000001",
    "20010db8000000000000000000000000",
    "ns",
    "hosted",
    "prefix*",
    "*",
    "0",
    "10",
    "4",
    "in-addr",
    "ip6",
    "arpa",
    "query",
    "connect",
    "virtual",
    "ingress",
    "example",
    "com",
];
/// Suffixes of names.
const SUFFIXES: &[&[&str]] = &[
    &["service", "consul"],
    &["node", "consul"],
    &["service", "dc1", "consul"],
    &["service", "alt", "test"],
    &["addr", "consul"],
    &["consul"],
    &["in-addr", "arpa"],
    &["ip6", "arpa"],
    &[],
];
const TYPES: &[u16] = &[1, 2, 5, 6, 12, 13, 16, 28, 33, 35, 43, 48, 64, 65, 255, 257];
const OPTIONS: &[u16] = &[3, 8, 10, 11, 12, 15, 65_001];
/// Options whose data can be malformed.
const FALLIBLE_OPTIONS: [u16; 2] = [8, 10];
/// Maximum length of a name in bytes, without the root label.
const MAX_NAME: usize = 254;

/// Reads the input from the front. At its end it returns zeros.
struct ByteSource<'b>(&'b [u8]);

impl ByteSource<'_> {
    fn one(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *first
    }

    fn word(&mut self) -> u16 {
        u16::from_be_bytes([self.one(), self.one()])
    }

    fn some(&mut self, count: usize) -> Vec<u8> {
        (0..count).map(|_| self.one()).collect()
    }

    fn of<T: Copy>(&mut self, from: &[T]) -> T {
        from[usize::from(self.one()) % from.len()]
    }
}

/// A query.
struct GeneratedQuery {
    packet: Vec<u8>,
    /// Whether it has no option that may be malformed.
    is_valid: bool,
}

fn make(bytes: &[u8]) -> GeneratedQuery {
    let mut bytes = ByteSource(bytes);
    let (flags, options_byte) = (bytes.one(), bytes.one());
    let edns = options_byte & 1 != 0;
    // RD is in the high byte, AD and CD are in the low one.
    let mut packet = vec![bytes.one(), bytes.one(), flags & 1, flags & 0x30, 0, 1, 0, 0, 0, 0, 0, u8::from(edns)];
    let name = name(&mut bytes, usize::from(options_byte >> 1 & 7));
    packet.extend_from_slice(&name);
    packet.push(0);
    let qtype = if options_byte & 0x10 != 0 { bytes.word() } else { bytes.of(TYPES) };
    packet.extend_from_slice(&qtype.to_be_bytes());
    packet.extend_from_slice(&[0, 1]);
    let mut is_valid = true;
    if edns {
        let size = bytes.word();
        let mut options = Vec::new();
        for _ in 0..options_byte >> 5 {
            let code = bytes.of(OPTIONS);
            is_valid &= !FALLIBLE_OPTIONS.contains(&code);
            let length = bytes.one() % 48;
            options.extend_from_slice(&code.to_be_bytes());
            options.extend_from_slice(&[0, length]);
            options.extend(bytes.some(length.into()));
        }
        packet.extend_from_slice(&[0, 0, 41]);
        packet.extend_from_slice(&size.to_be_bytes());
        packet.extend_from_slice(&[0, 0, flags & 0x80, 0]);
        packet.extend_from_slice(&u16::try_from(options.len()).unwrap().to_be_bytes());
        packet.extend_from_slice(&options);
    }
    GeneratedQuery { packet, is_valid }
}

/// The labels of a name.
fn name(bytes: &mut ByteSource<'_>, labels: usize) -> Vec<u8> {
    let mut name = Vec::new();
    let end = bytes.of(SUFFIXES);
    for _ in 0..labels {
        let selector = bytes.one();
        let label = match selector {
            0..192 => LABELS[usize::from(selector) % LABELS.len()].as_bytes().to_vec(),
            _ => bytes.some(usize::from(selector) - 191).into_iter().take(63).collect(),
        };
        push(&mut name, &label);
    }
    end.iter().for_each(|label| push(&mut name, label.as_bytes()));
    name
}

fn push(name: &mut Vec<u8>, label: &[u8]) {
    if name.len() + 1 + label.len() <= MAX_NAME {
        name.push(u8::try_from(label.len()).unwrap());
        name.extend_from_slice(label);
    }
}

/// The fuzz target.
pub fn run(bytes: &[u8]) {
    const FORMERR: u16 = 1;
    let GeneratedQuery { packet, is_valid } = make(bytes);
    each_server(|server| {
        let Some([stream, datagram]) = server.ask_all(&packet) else { panic!("no reply to {packet:02x?}") };
        if server.fixture.config.policy.compat == CompatMode::Rfc && is_valid {
            assert_ne!(stream.code, FORMERR, "{packet:02x?}");
        }
        for (transport, response) in [(DnsTransport::Tcp, &stream), (DnsTransport::Udp, &datagram)] {
            let Some(other) = server.ask_another(&packet, &DnsClient::by(transport)) else { panic!("no other reply") };
            compare(response, &other, transport, &packet);
        }
    });
}

/// Compares responses from two responders. They may select different instances, but of the same kind and number.
/// Aliases may lead to chains of different length, so the number of records that fit differs.
/// Over UDP, weights decide how many addresses there are beyond the first.
fn compare(one: &ReplySummary, other: &ReplySummary, transport: DnsTransport, packet: &[u8]) {
    assert_eq!((one.code, one.authoritative), (other.code, other.authoritative), "{packet:02x?}");
    if !one.truncated && !other.truncated && !one.aliased && !other.aliased {
        let query = hickory_proto::op::Message::from_vec(packet);
        let is_for_addresses = query.is_ok_and(|query| query.queries.iter().any(|it| it.query_type().is_ip_addr()));
        let is_sample = is_for_addresses && transport == DnsTransport::Udp;
        let counts = |it: &ReplySummary| (if is_sample { it.counts[0].min(1) } else { it.counts[0] }, it.counts[1]);
        assert_eq!(counts(one), counts(other), "{packet:02x?}");
    }
}
