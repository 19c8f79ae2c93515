//! The DNS wire format: parses requests and writes responses, each only as far as this server needs it.
//!
//! ```text
//!   datagram ─► request (header, question, OPT) ─► … ─► record ─► writer (compression) ─► datagram
//! ```
//!
//! Parsing never panics: every length is checked, the number of compression pointers is limited, and malformed requests
//! become a verdict. Writing appends to the caller's buffer. Pure: knows nothing of the catalog or of sockets.
//!
//! | RFC | subject | support |
//! |---|---|---|
//! | 1035 4.1.1 | header | parsed and written; Z is always 0 in responses |
//! | 1035 4.1.4 | name compression | followed in questions; written for owners and for names in CNAME, NS, PTR and SOA |
//! | 2782, 9460 | targets of SRV, SVCB and HTTPS are not compressed | yes; later names may point into a target |
//! | 6891 | EDNS | see [`edns`] |
//! | 8945 | TSIG | parsed and written; `crate::tsig` verifies and signs |
//! | 4034 | DNSSEC | written as raw RDATA, which `dnssec` makes |

use usher_invariant::DebugUnwrap as _;

pub mod edns;
pub mod name;
pub mod qname;
pub mod record;
pub(crate) mod record_groups;
pub mod request;
pub(crate) mod suffix_table;
pub mod tsig;
pub mod writer;

/// Types of records and queries.
pub mod rtype {
    /// IPv4 address.
    pub const A: u16 = 1;
    /// Name server.
    pub const NS: u16 = 2;
    /// Alias.
    pub const CNAME: u16 = 5;
    /// Start of authority.
    pub const SOA: u16 = 6;
    /// Pointer, used for reverse names and DNS-SD.
    pub const PTR: u16 = 12;
    /// Host information. Replaces all records in minimal ANY responses (RFC 8482).
    pub const HINFO: u16 = 13;
    /// Mail exchange.
    pub const MX: u16 = 15;
    /// Text.
    pub const TXT: u16 = 16;
    /// Signature, replaced by RRSIG (RFC 2535).
    pub const SIG: u16 = 24;
    /// Public key, replaced by DNSKEY (RFC 2535).
    pub const KEY: u16 = 25;
    /// IPv6 address.
    pub const AAAA: u16 = 28;
    /// Next name, replaced by NSEC (RFC 2535).
    pub const NXT: u16 = 30;
    /// Location of a service (RFC 2782).
    pub const SRV: u16 = 33;
    /// Alias of a whole subtree (RFC 6672).
    pub const DNAME: u16 = 39;
    /// EDNS pseudo-record (RFC 6891).
    pub const OPT: u16 = 41;
    /// Delegation signer (RFC 4034).
    pub const DS: u16 = 43;
    /// Signature of an RRset (RFC 4034).
    pub const RRSIG: u16 = 46;
    /// Types at a name, and the next name (RFC 4034).
    pub const NSEC: u16 = 47;
    /// Public key of a zone (RFC 4034).
    pub const DNSKEY: u16 = 48;
    /// Fingerprint of an SSH server's key (RFC 4255).
    pub const SSHFP: u16 = 44;
    /// Certificate of a TLS server (RFC 6698).
    pub const TLSA: u16 = 52;
    /// DS records that the parent zone is to publish (RFC 7344).
    pub const CDS: u16 = 59;
    /// Keys that the parent zone's DS records are to be made of (RFC 7344).
    pub const CDNSKEY: u16 = 60;
    /// Service binding: location and protocols of a service (RFC 9460).
    pub const SVCB: u16 = 64;
    /// Service binding of a web server (RFC 9460).
    pub const HTTPS: u16 = 65;
    /// Marks a name that does not exist, in an NSEC record (RFC 9824).
    pub const NXNAME: u16 = 128;
    /// Signature of a message (RFC 8945).
    pub const TSIG: u16 = 250;
    /// Incremental zone transfer (queries only).
    pub const IXFR: u16 = 251;
    /// Zone transfer (queries only).
    pub const AXFR: u16 = 252;
    /// All types (queries only).
    pub const ANY: u16 = 255;
    /// Alias that is answered with its target's addresses. Not assigned by IANA: the number that hickory-proto gives it.
    pub const ANAME: u16 = 65305;
}

/// Response codes.
pub mod rcode {
    /// No error.
    pub const NOERROR: u8 = 0;
    /// The request is malformed.
    pub const FORMERR: u8 = 1;
    /// The server failed to answer.
    pub const SERVFAIL: u8 = 2;
    /// The name does not exist.
    pub const NXDOMAIN: u8 = 3;
    /// The opcode is not supported.
    pub const NOTIMP: u8 = 4;
    /// The server refuses to answer.
    pub const REFUSED: u8 = 5;
    /// Update: a name exists that should not.
    pub const YXDOMAIN: u8 = 6;
    /// Update: an RRset exists that should not.
    pub const YXRRSET: u8 = 7;
    /// Update: an RRset does not exist that should.
    pub const NXRRSET: u8 = 8;
    /// Not authoritative for the zone, or an invalid TSIG signature.
    pub const NOTAUTH: u8 = 9;
    /// Update: a name is not in the zone.
    pub const NOTZONE: u8 = 10;
    /// The EDNS version is not supported. The high bits are in the OPT record.
    pub const BADVERS: u8 = 16;
    /// The server cookie is invalid or has expired. The high bits are in the OPT record.
    pub const BADCOOKIE: u8 = 23;
}

/// Flags in the header's second word.
pub mod flag {
    /// Response.
    pub const QR: u16 = 0x8000;
    /// Mask of the opcode.
    pub const OPCODE: u16 = 0x7800;
    /// Authoritative answer.
    pub const AA: u16 = 0x0400;
    /// Truncated.
    pub const TC: u16 = 0x0200;
    /// Recursion desired.
    pub const RD: u16 = 0x0100;
    /// Recursion available.
    pub const RA: u16 = 0x0080;
    /// Authentic data.
    pub const AD: u16 = 0x0020;
    /// Checking disabled.
    pub const CD: u16 = 0x0010;
}

/// Class IN.
pub const IN: u16 = 1;
/// Bytes of the header.
pub const HEADER: usize = 12;
/// Maximum length of a name in bytes, including the root label (RFC 1035 2.3.4).
pub const MAX_NAME: usize = 255;
/// Maximum length of a label in bytes (RFC 1035 2.3.4).
pub const MAX_LABEL: usize = 63;

/// Adds one to ARCOUNT, for a record that is appended to a complete message.
pub fn count_additional_record(message: &mut [u8]) {
    write_u16(message, HEADER - 2, read_u16(message, HEADER - 2).debug_unwrap().saturating_add(1));
}

/// Overwrites a number that the message has at offset `at`.
#[inline]
pub fn write_u16(message: &mut [u8], at: usize, value: u16) {
    *message.get_mut(at..).and_then(<[u8]>::first_chunk_mut).debug_unwrap_or(&mut [0; 2]) = value.to_be_bytes();
}

/// The 16-bit number at offset `at`.
pub fn read_u16(packet: &[u8], at: usize) -> Option<u16> {
    match packet.get(at..at.checked_add(2)?)? {
        [high, low] => Some(u16::from_be_bytes([*high, *low])),
        _ => None,
    }
}

/// The offset after the name at `at`.
pub fn skip_name(packet: &[u8], at: usize) -> Option<usize> {
    let mut at = at;
    loop {
        let head = usize::from(*packet.get(at)?);
        match head & 0xc0 {
            0x00 if head == 0 => return Some(at + 1),
            0x00 => at += 1 + head,
            0xc0 => return packet.get(at + 1).map(|_| at + 2),
            _ => return None,
        }
    }
}
