//! The record types: one table of their names, their numbers, the fields of their RDATA in a zone file, and what the
//! server makes records of them from. Pure.
//!
//! | who reads the table | for |
//! |---|---|
//! | `zone_file` | records and bitmaps of types |
//! | `answer::metadata` | records from the metadata of services and nodes |
//! | `dnssec::denial` | the types that an NSEC record must not deny |
//! | `zone_transfer` | the records in a copy of a zone |
//! | `explain`, `counters`, the log | names |
//!
//! CONTRIBUTING.md says how to add a type. Constants for types that the code treats specially are in [`rtype`].

use std::{fmt, str::from_utf8};

use usher_invariant::DebugUnwrap as _;

use crate::wire::rtype;

/// A field of RDATA in a zone file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Field {
    /// An 8-bit number.
    U8,
    /// A 16-bit number.
    U16,
    /// A 32-bit number.
    U32,
    /// Seconds, or a duration with units.
    Duration,
    /// The time of a signature: `20260131235959`, or seconds since 1970.
    Time,
    /// An 8-bit number, or a word that stands for one.
    Keyword8(&'static [(&'static str, u8)]),
    /// A 16-bit number, or a word that stands for one.
    Keyword16(&'static [(&'static str, u16)]),
    Type,
    /// The record types that are left, as a bitmap (RFC 4034 section 4.1.2).
    Types,
    Name,
    /// An IPv4 address.
    Ipv4,
    /// An IPv6 address.
    Ipv6,
    /// A text of up to 255 bytes.
    Text,
    /// All texts that are left, at least one.
    Texts,
    /// One text of any length (URI and CAA).
    LongText,
    /// The property tag of CAA (RFC 8659 section 4.1).
    Tag,
    /// The hexadecimal digits that are left.
    Hex,
    /// A length and hexadecimal digits, `-` for none (RFC 5155 section 3.3).
    Salt,
    /// A length and a hash in base32 (RFC 5155 section 3.3).
    Hash,
    /// The base64 text that is left.
    Base64,
    /// Bytes in groups of hexadecimal digits, of that many bytes, that a character separates: how many groups.
    Groups(u8, char, usize),
    /// The gateway and the key of IPSECKEY (RFC 4025).
    Gateway,
    /// Prefixes of addresses (RFC 3123).
    Prefixes,
    /// A place on Earth (RFC 1876).
    Location,
    /// Parameters of SVCB and HTTPS (RFC 9460).
    ServiceParams,
}

/// Source of a type's records, beside zone files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordSource {
    /// Nothing: only zone files have them.
    ZoneFile,
    /// Nodes and instances of the catalog, as for A and SRV. Any name may have such records.
    Catalog,
    /// The values of this metadata key, at the names of services and nodes.
    Metadata(&'static str),
    /// The values of this metadata key, at the ports of services and nodes, as `_443._tcp.web.service` (TLSA).
    PortMetadata(&'static str),
    /// The settings and keys of a zone, at its apex.
    Apex,
}

/// A record type.
#[derive(Debug)]
pub(crate) struct TypeEntry {
    pub(crate) name: &'static str,
    pub(crate) code: u16,
    /// Empty if records of this type have only the form `\# LENGTH HEX` in zone files.
    pub(crate) fields: &'static [Field],
    pub(crate) source: RecordSource,
}

impl TypeEntry {
    const fn made_from(self, source: RecordSource) -> Self {
        Self { source, ..self }
    }

    /// The metadata key that records of this type are made from.
    pub(crate) fn metadata_key(&self) -> Option<&'static str> {
        match self.source {
            RecordSource::Metadata(key) | RecordSource::PortMetadata(key) => Some(key),
            RecordSource::ZoneFile | RecordSource::Catalog | RecordSource::Apex => None,
        }
    }

    /// Whether names of the catalog may have records of this type.
    pub(crate) fn is_at_catalog_names(&self) -> bool {
        self.source == RecordSource::Catalog || self.metadata_key().is_some()
    }
}

const ALGORITHMS: Field = Field::Keyword8(&[
    ("RSAMD5", 1),
    ("DH", 2),
    ("DSA", 3),
    ("RSASHA1", 5),
    ("DSA-NSEC3-SHA1", 6),
    ("NSEC3DSA", 6),
    ("RSASHA1-NSEC3-SHA1", 7),
    ("NSEC3RSASHA1", 7),
    ("RSASHA256", 8),
    ("RSASHA512", 10),
    ("ECCGOST", 12),
    ("ECDSAP256SHA256", 13),
    ("ECDSAP384SHA384", 14),
    ("ED25519", 15),
    ("ED448", 16),
    ("INDIRECT", 252),
    ("PRIVATEDNS", 253),
    ("PRIVATEOID", 254),
]);
const DIGESTS: Field = Field::Keyword8(&[("SHA-1", 1), ("SHA-256", 2), ("GOST", 3), ("SHA-384", 4)]);
const CERTIFICATES: Field = Field::Keyword16(&[
    ("PKIX", 1),
    ("SPKI", 2),
    ("PGP", 3),
    ("IPKIX", 4),
    ("ISPKI", 5),
    ("IPGP", 6),
    ("ACPKIX", 7),
    ("IACPKIX", 8),
    ("URI", 253),
    ("OID", 254),
]);

const fn entry(name: &'static str, code: u16, fields: &'static [Field]) -> TypeEntry {
    TypeEntry { name, code, fields, source: RecordSource::ZoneFile }
}

/// The most frequent first.
pub(crate) static TYPES: &[TypeEntry] = {
    use Field::{
        Base64, Duration, Gateway, Groups, Hash, Hex, Ipv4, Ipv6, Location, LongText, Name, Prefixes, Salt,
        ServiceParams, Tag, Text, Texts, Time, Type, Types, U8, U16, U32,
    };
    use RecordSource::{Apex, Catalog, Metadata, PortMetadata};
    &[
        entry("A", rtype::A, &[Ipv4]).made_from(Catalog),
        entry("PTR", rtype::PTR, &[Name]).made_from(Catalog),
        entry("CNAME", rtype::CNAME, &[Name]),
        entry("AAAA", rtype::AAAA, &[Ipv6]).made_from(Catalog),
        entry("TXT", 16, &[Texts]).made_from(Catalog),
        entry("MX", rtype::MX, &[U16, Name]),
        entry("NS", rtype::NS, &[Name]).made_from(Apex),
        entry("SRV", rtype::SRV, &[U16, U16, U16, Name]).made_from(Catalog),
        entry("SOA", rtype::SOA, &[Name, Name, U32, Duration, Duration, Duration, Duration]).made_from(Apex),
        entry("RRSIG", rtype::RRSIG, &[Type, ALGORITHMS, U8, Duration, Time, Time, U16, Name, Base64]),
        entry("NSEC", rtype::NSEC, &[Name, Types]),
        entry("NSEC3", 50, &[U8, U8, U16, Salt, Hash, Types]),
        entry("HTTPS", rtype::HTTPS, &[U16, Name, ServiceParams]).made_from(Catalog),
        entry("SVCB", rtype::SVCB, &[U16, Name, ServiceParams]).made_from(Catalog),
        entry("CAA", 257, &[U8, Tag, LongText]),
        entry("TLSA", 52, &[U8, U8, U8, Hex]).made_from(PortMetadata("dns-tlsa")),
        entry("SSHFP", 44, &[U8, U8, Hex]).made_from(Metadata("dns-sshfp")),
        entry("DS", rtype::DS, &[U16, ALGORITHMS, DIGESTS, Hex]),
        entry("DNSKEY", 48, &[U16, U8, ALGORITHMS, Base64]).made_from(Apex),
        entry("NAPTR", 35, &[U16, U16, Text, Text, Text, Name]),
        entry("LOC", 29, &[Location]),
        entry("URI", 256, &[U16, U16, LongText]),
        entry("DNAME", rtype::DNAME, &[Name]),
        entry("SPF", 99, &[Texts]),
        entry("HINFO", 13, &[Text, Text]),
        entry("RP", 17, &[Name, Name]),
        entry("NSEC3PARAM", 51, &[U8, U8, U16, Salt]),
        entry("CDS", 59, &[U16, ALGORITHMS, DIGESTS, Hex]).made_from(Apex),
        entry("CDNSKEY", 60, &[U16, U8, ALGORITHMS, Base64]).made_from(Apex),
        entry("CSYNC", 62, &[U32, U16, Types]),
        entry("ZONEMD", 63, &[U32, U8, U8, Hex]),
        entry("SMIMEA", 53, &[U8, U8, U8, Hex]),
        entry("OPENPGPKEY", 61, &[Base64]),
        entry("CERT", 37, &[CERTIFICATES, U16, ALGORITHMS, Base64]),
        entry("DHCID", 49, &[Base64]),
        entry("IPSECKEY", 45, &[U8, Gateway]),
        entry("APL", 42, &[Prefixes]),
        entry("ANAME", rtype::ANAME, &[Name]),
        entry("AFSDB", 18, &[U16, Name]),
        entry("KX", 36, &[U16, Name]),
        entry("RT", 21, &[U16, Name]),
        entry("PX", 26, &[U16, Name, Name]),
        entry("MINFO", 14, &[Name, Name]),
        entry("MD", 3, &[Name]),
        entry("MF", 4, &[Name]),
        entry("MB", 7, &[Name]),
        entry("MG", 8, &[Name]),
        entry("MR", 9, &[Name]),
        entry("X25", 19, &[Text]),
        entry("ISDN", 20, &[Texts]),
        entry("GPOS", 27, &[Text, Text, Text]),
        entry("KEY", rtype::KEY, &[U16, U8, ALGORITHMS, Base64]),
        entry("SIG", rtype::SIG, &[Type, ALGORITHMS, U8, Duration, Time, Time, U16, Name, Base64]),
        entry("NID", 104, &[U16, Groups(2, ':', 4)]),
        entry("L32", 105, &[U16, Ipv4]),
        entry("L64", 106, &[U16, Groups(2, ':', 4)]),
        entry("LP", 107, &[U16, Name]),
        entry("EUI48", 108, &[Groups(1, '-', 6)]),
        entry("EUI64", 109, &[Groups(1, '-', 8)]),
        entry("AVC", 258, &[Texts]),
        entry("RESINFO", 261, &[Texts]),
        entry("WALLET", 262, &[Texts]),
        entry("TA", 32768, &[U16, ALGORITHMS, DIGESTS, Hex]),
        entry("DLV", 32769, &[U16, ALGORITHMS, DIGESTS, Hex]),
        // Their text is not read, but bitmaps of types name them.
        entry("WKS", 11, &[]),
        entry("NSAP", 22, &[]),
        entry("NSAP-PTR", 23, &[]),
        entry("NXT", rtype::NXT, &[]),
        entry("EID", 31, &[]),
        entry("NIMLOC", 32, &[]),
        entry("ATMA", 34, &[]),
        entry("A6", 38, &[]),
        entry("SINK", 40, &[]),
        entry("HIP", 55, &[]),
        entry("NINFO", 56, &[]),
        entry("RKEY", 57, &[]),
        entry("TALINK", 58, &[]),
        entry("UINFO", 100, &[]),
        entry("UID", 101, &[]),
        entry("GID", 102, &[]),
        entry("UNSPEC", 103, &[]),
        entry("NXNAME", 128, &[]),
        entry("DOA", 259, &[]),
        entry("AMTRELAY", 260, &[]),
    ]
};

/// The type with this name.
pub(crate) fn by_name(name: &[u8]) -> Option<&'static TypeEntry> {
    TYPES.iter().find(|entry| entry.name.as_bytes().eq_ignore_ascii_case(name))
}

/// The type with this number.
pub(crate) fn by_code(code: u16) -> Option<&'static TypeEntry> {
    TYPES.iter().find(|entry| entry.code == code)
}

/// The number in `TYPE257`, if the text has this form (RFC 3597 section 5).
pub(crate) fn numbered(text: &[u8]) -> Option<u16> {
    let (prefix, number) = text.split_at_checked(4)?;
    let is_number = prefix.eq_ignore_ascii_case(b"TYPE") && number.iter().all(u8::is_ascii_digit);
    from_utf8(number).ok().filter(|_| is_number)?.parse().ok()
}

/// The number of a type by its name or as `TYPE257`.
pub(crate) fn code_of(text: &[u8]) -> Option<u16> {
    by_name(text).map(|entry| entry.code).or_else(|| numbered(text))
}

/// Types that only queries have.
const QUERY_TYPES: [(&str, u16); 3] = [("ANY", rtype::ANY), ("AXFR", rtype::AXFR), ("IXFR", rtype::IXFR)];

/// The number of a type that a query may have.
pub(crate) fn qtype_of(text: &[u8]) -> Option<u16> {
    let special = QUERY_TYPES.into_iter().find(|(name, _)| name.as_bytes().eq_ignore_ascii_case(text));
    special.map(|(_, code)| code).or_else(|| code_of(text))
}

/// The name of a type that a query may have.
pub fn name_of(code: u16) -> Option<&'static str> {
    let special = QUERY_TYPES.into_iter().find(|(_, special)| *special == code).map(|(name, _)| name);
    special.or_else(|| by_code(code).map(|entry| entry.name))
}

/// Shows a type by its name, or as `TYPE65280`.
pub(crate) struct TypeName(pub(crate) u16);

impl fmt::Display for TypeName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match name_of(self.0) {
            Some(name) => out.write_str(name),
            None => write!(out, "TYPE{}", self.0),
        }
    }
}

/// Appends a bitmap of types: for each block of 256 that has any its number, its length and its bits (RFC 4034 section
/// 4.1.2).
pub(crate) fn add_type_bitmap(types: impl Iterator<Item = u16> + Clone, out: &mut Vec<u8>) {
    let mut next_block = Some(0);
    while let Some(block) = next_block.take() {
        let mut bits = [0_u8; 32];
        for code in types.clone() {
            let [high, low] = code.to_be_bytes();
            if high > block {
                next_block = Some(next_block.map_or(high, |next| high.min(next)));
            } else if let Some(byte) = bits.get_mut(usize::from(low / 8)).filter(|_| high == block) {
                *byte |= 0x80 >> (low % 8);
            }
        }
        let length = bits.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        if length > 0 {
            out.extend([block, u8::try_from(length).debug_unwrap()]);
            out.extend(bits.iter().take(length));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_are_there_once() {
        for (at, entry) in TYPES.iter().enumerate() {
            let is_same = |other: &&TypeEntry| other.code == entry.code || other.name == entry.name;
            assert!(!TYPES.iter().take(at).any(|other| is_same(&other)), "{}", entry.name);
            assert_eq!(code_of(TypeName(entry.code).to_string().as_bytes()), Some(entry.code));
        }
        assert_eq!((TypeName(65280).to_string(), code_of(b"type65280")), ("TYPE65280".into(), Some(65280)));
    }

    /// Their RDATA is signed as it is sent. Names in it would have to be in lower case (RFC 4034 section 6.2).
    #[test]
    fn types_from_metadata_have_no_names_and_are_in_the_manual() {
        let manual = include_str!("../../../docs/dns-extensions.md");
        for entry in TYPES {
            let Some(key) = entry.metadata_key() else { continue };
            assert!(!entry.fields.iter().any(|field| matches!(field, Field::Name | Field::Gateway)), "{}", entry.name);
            assert!(manual.contains(&format!("| `{key}`: ")), "docs/dns-extensions.md lacks a row for `{key}`");
        }
    }

    #[test]
    fn bitmaps_have_a_block_for_each_256_types() {
        let bitmap = |types: &[u16]| {
            let mut out = Vec::new();
            add_type_bitmap(types.iter().copied(), &mut out);
            out
        };
        assert!(bitmap(&[]).is_empty());
        // The example of RFC 4034 section 4.3.
        let expected = [&[0, 6, 0x40, 1, 0, 0, 0, 3][..], &[4, 27], &[0; 26], &[0x20]].concat();
        assert_eq!(bitmap(&[1234, rtype::NSEC, rtype::A, 15, rtype::RRSIG]), expected);
        assert_eq!(bitmap(&[257, 32769]), [1, 1, 0x40, 128, 1, 0x40]);
    }
}
