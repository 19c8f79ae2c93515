//! EDNS (RFC 6891): parses the OPT record of a request and writes that of the response.
//!
//! | RFC | option | in requests | in responses |
//! |---|---|---|---|
//! | 5001 | NSID | present or not | this server's node name |
//! | 7828 | TCP keepalive | present or not | the idle timeout of connections |
//! | 7830, 8467 | padding | present or not | fills the message up to a multiple of a block |
//! | 7871 | client subnet | validated | scope 0 (valid for all clients), except for prepared queries sorted by distance |
//! | 7873, 9018 | cookie | its length is checked | the client cookie and a new server cookie, if the query has one or the policy offers them |
//! | 8914 | extended DNS errors | | the reason for an error |
//!
//! Unknown options are ignored (RFC 6891 6.1.2).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use usher_invariant::DebugUnwrap as _;

use super::{read_u16, rtype, write_u16};
use crate::compat::CompatMode;

/// Option code of the name server identifier.
const NSID: u16 = 3;
/// Option code of the client subnet.
const CLIENT_SUBNET: u16 = 8;
/// Option code of cookies.
const COOKIE: u16 = 10;
/// Option code of TCP keepalive.
const KEEPALIVE: u16 = 11;
/// Option code of padding.
const PADDING: u16 = 12;
/// Option code of extended DNS errors.
const EXTENDED_ERROR: u16 = 15;
/// Bytes of an OPT record without options: its root owner, type, size, TTL and length.
const BARE: usize = 11;
/// The DO flag in the OPT record's TTL: DNSSEC OK (RFC 3225).
const DO: u32 = 0x8000;
/// The CO flag in the OPT record's TTL: Compact Answers OK (RFC 9824 5.1).
const CO: u32 = 0x4000;
/// Bytes of a client cookie (RFC 7873 4).
const CLIENT_COOKIE: usize = 8;
/// Bytes of a server cookie, minimum and maximum.
const SERVER_COOKIE: std::ops::RangeInclusive<usize> = 8..=32;

/// The parsed OPT record of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Edns {
    pub udp_size: u16,
    /// The EDNS version. Only 0 exists.
    pub version: u8,
    /// The DO flag: the client wants DNSSEC records. Copied into the response.
    pub dnssec_ok: bool,
    /// The CO flag: the client accepts NXDOMAIN beside a compact proof.
    pub compact_ok: bool,
    /// The client subnet, copied into the response.
    pub subnet: Option<ClientSubnetOption>,
    pub cookie: CookieOption,
    pub nsid: bool,
    /// Whether the request has the TCP keepalive option.
    pub keepalive: bool,
    pub padding: bool,
}

/// The cookie option of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CookieOption {
    #[default]
    None,
    /// Its length is invalid.
    Broken,
    Client([u8; CLIENT_COOKIE]),
    /// A client cookie and a server cookie. The latter is `None` if it does not have the 16 bytes of RFC 9018.
    Both([u8; CLIENT_COOKIE], Option<[u8; 16]>),
}

/// A valid client subnet option (RFC 7871).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientSubnetOption {
    /// 1 for IPv4, 2 for IPv6, 0 for none.
    pub family: u16,
    /// The prefix length in bits.
    pub prefix: u8,
    /// The address. Bits after the prefix are zero.
    pub address: [u8; 16],
}

impl ClientSubnetOption {
    /// The network's first address; `None` if the prefix is empty.
    pub fn ip(&self) -> Option<IpAddr> {
        let [a, b, c, d, ..] = self.address;
        match self.family {
            1 if self.prefix > 0 => Some(Ipv4Addr::new(a, b, c, d).into()),
            2 if self.prefix > 0 => Some(Ipv6Addr::from(self.address).to_canonical()),
            _ => None,
        }
    }

    /// The address bytes that are sent.
    pub fn bytes(&self) -> &[u8] {
        self.address.get(..usize::from(self.prefix).div_ceil(8)).debug_unwrap()
    }
}

impl Edns {
    /// Parses the fixed fields: the class is the UDP payload size, the TTL has version and flags.
    pub(super) fn from_class_and_ttl(class: u16, ttl: u32) -> Self {
        let [_extended_rcode, version, ..] = ttl.to_be_bytes();
        Self { udp_size: class, version, dnssec_ok: ttl & DO != 0, compact_ok: ttl & CO != 0, ..Self::default() }
    }

    /// Parses the options. `None` if one is malformed; RFC mode is stricter about client subnets. If an option is
    /// repeated, the first one counts (RFC 7873 section 5).
    pub(super) fn read_options(&mut self, rdata: &[u8], compat: CompatMode) -> Option<()> {
        let mut at = 0;
        while at < rdata.len() {
            let code = read_u16(rdata, at)?;
            let end = at + 4 + usize::from(read_u16(rdata, at + 2)?);
            let data = rdata.get(at + 4..end)?;
            match code {
                NSID => self.nsid = true,
                CLIENT_SUBNET => {
                    let subnet = read_subnet(data, compat)?;
                    self.subnet.get_or_insert(subnet);
                }
                COOKIE if self.cookie == CookieOption::None => self.cookie = read_cookie(data),
                KEEPALIVE => self.keepalive = true,
                PADDING => self.padding = true,
                _ => {}
            }
            at = end;
        }
        Some(())
    }
}

/// Parses a client subnet (RFC 7871 6): exactly the bytes that the prefix needs, zero bits after it, and scope 0.
/// Family 0 is what `dig +subnet=0` sends. Consul mode ignores excess bytes and bits.
fn read_subnet(data: &[u8], compat: CompatMode) -> Option<ClientSubnetOption> {
    let (&[high, low, prefix, scope], bytes) = data.split_first_chunk::<4>()?;
    let family = u16::from_be_bytes([high, low]);
    let bits = match family {
        0 => 0,
        1 => 32,
        2 => 128,
        _ => return None,
    };
    if prefix > bits || (family != 0 && scope > bits) {
        return None;
    }
    let mut address = [0; 16];
    for (at, (buffer, byte)) in address.iter_mut().zip(bytes).enumerate() {
        let bits_left = usize::from(prefix).saturating_sub(at * 8);
        *buffer = match bits_left {
            0 => 0,
            1..8 => byte & (0xff_u8 << (8 - bits_left)),
            _ => *byte,
        };
    }
    let subnet = ClientSubnetOption { family, prefix, address };
    let exact = scope == 0 && subnet.bytes() == bytes;
    (exact || compat == CompatMode::Consul).then_some(subnet)
}

fn read_cookie(data: &[u8]) -> CookieOption {
    let Some((client, server)) = data.split_first_chunk::<CLIENT_COOKIE>() else { return CookieOption::Broken };
    match server.len() {
        0 => CookieOption::Client(*client),
        length if SERVER_COOKIE.contains(&length) => CookieOption::Both(*client, server.try_into().ok()),
        _ => CookieOption::Broken,
    }
}

/// The OPT record of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplyOpt<'a> {
    pub udp_size: u16,
    /// The response code. Its high bits are in the OPT record.
    pub rcode: u8,
    /// The DO flag, copied from the request.
    pub dnssec_ok: bool,
    /// The CO flag.
    pub compact_ok: bool,
    /// The client subnet, copied from the request.
    pub subnet: Option<ClientSubnetOption>,
    /// Whether the answer is valid only for that subnet, not for all clients (RFC 7871 7.2.1).
    pub is_for_subnet: bool,
    /// This server's node name.
    pub nsid: Option<&'a [u8]>,
    /// The client cookie and a new server cookie.
    pub cookie: Option<[u8; 24]>,
    /// The idle timeout of the connection in tenths of a second.
    pub keepalive: Option<u16>,
    /// The extended DNS error: info code (RFC 8914 4) and text.
    pub ede: Option<(u16, &'a [u8])>,
    /// The message is padded to a multiple of this many bytes; 0 for no padding.
    pub padding_block: usize,
}

impl ReplyOpt<'_> {
    /// The record's length, including an empty padding option if the message is padded. Padded requests get padded
    /// responses (RFC 7830 4).
    pub fn encoded_len(&self) -> usize {
        let option = |data: Option<usize>| data.map_or(0, |length| 4 + length);
        BARE + option(self.subnet.map(|subnet| 4 + subnet.bytes().len()))
            + option(self.nsid.map(<[u8]>::len))
            + option(self.cookie.map(|cookie| cookie.len()))
            + option(self.keepalive.map(|_| 2))
            + option(self.ede.map(|(_, text)| 2 + text.len()))
            + option((self.padding_block > 0).then_some(0))
    }

    /// The record's TTL: the high bits of the response code, version 0, and the flags.
    fn ttl(&self) -> u32 {
        let flag = |is_set: bool, flag: u32| if is_set { flag } else { 0 };
        u32::from(self.rcode >> 4) << 24 | flag(self.dnssec_ok, DO) | flag(self.compact_ok, CO)
    }

    /// Appends the record to the message, which may have `max` bytes in all. The options in `others` come first.
    pub fn write(&self, others: &[u8], max: usize, out: &mut Vec<u8>) {
        out.push(0);
        out.extend_from_slice(&rtype::OPT.to_be_bytes());
        out.extend_from_slice(&self.udp_size.to_be_bytes());
        out.extend_from_slice(&self.ttl().to_be_bytes());
        let at = out.len();
        out.extend_from_slice(&[0; 2]);
        out.extend_from_slice(others);
        self.write_options(max, out);
        let length = u16::try_from(out.len() - at - 2).debug_unwrap();
        write_u16(out, at, length);
    }

    /// Appends the options to the message, which may have `max` bytes in all. If there is not enough room, the error's
    /// text is left out first, then the server's name.
    fn write_options(&self, max: usize, out: &mut Vec<u8>) {
        let over = (out.len() + self.encoded_len()).saturating_sub(BARE + max);
        let text = self.ede.map_or(0, |(_, text)| text.len());
        if let Some(subnet) = &self.subnet {
            let [high, low] = subnet.family.to_be_bytes();
            let scope = if self.is_for_subnet { subnet.prefix } else { 0 };
            option(CLIENT_SUBNET, &[&[high, low, subnet.prefix, scope], subnet.bytes()], out);
        }
        if let Some(name) = self.nsid.filter(|_| over <= text) {
            option(NSID, &[name], out);
        }
        if let Some(cookie) = &self.cookie {
            option(COOKIE, &[cookie], out);
        }
        if let Some(tenths) = self.keepalive {
            option(KEEPALIVE, &[&tenths.to_be_bytes()], out);
        }
        if let Some((code, text)) = self.ede {
            let text = if over == 0 { text } else { &[] };
            option(EXTENDED_ERROR, &[&code.to_be_bytes(), text], out);
        }
        if let Some(padding_len) = padding(out.len() + 4, self.padding_block, max) {
            option(PADDING, &[], out);
            let length = out.len();
            if let (Some(slot), Ok(count)) = (out.get_mut(length - 2..), u16::try_from(padding_len)) {
                slot.copy_from_slice(&count.to_be_bytes());
                out.resize(length + padding_len, 0);
            }
        }
    }
}

/// The padding in bytes for a message of `length` bytes, which includes an empty padding option: up to the next block
/// or to `max`, whichever is nearer. `None` without padding, or if the option does not fit.
pub(crate) fn padding(length: usize, block: usize, max: usize) -> Option<usize> {
    if block == 0 || length > max {
        return None;
    }
    Some(length.next_multiple_of(block).min(max) - length)
}

fn option(code: u16, pieces: &[&[u8]], out: &mut Vec<u8>) {
    let length: usize = pieces.iter().map(|piece| piece.len()).sum();
    out.extend_from_slice(&code.to_be_bytes());
    out.extend_from_slice(&u16::try_from(length).debug_unwrap().to_be_bytes());
    pieces.iter().for_each(|piece| out.extend_from_slice(piece));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_by(compat: CompatMode, options: &[u8]) -> Option<Edns> {
        let mut edns = Edns::from_class_and_ttl(1232, 0);
        edns.read_options(options, compat).map(|()| edns)
    }

    fn read(options: &[u8]) -> Option<Edns> {
        read_by(CompatMode::Rfc, options)
    }

    #[test]
    fn client_subnets_are_validated() {
        let subnet =
            |compat, bytes: &[u8]| read_by(compat, bytes).map(|edns| edns.subnet.map(|subnet| subnet.bytes().to_vec()));
        let good: &[(&[u8], &[u8])] = &[
            (b"\0\x08\0\x07\0\x01\x18\0\x0a\x01\x02", &[10, 1, 2]),
            (b"\0\x08\0\x07\0\x01\x14\0\x0a\x01\xf0", &[10, 1, 0xf0]),
            (b"\0\x08\0\x04\0\x01\0\0", &[]),
            (b"\0\x08\0\x05\0\x02\x07\0\xfe", &[0xfe]),
            (b"\0\x08\0\x04\0\0\0\0", &[]),
        ];
        let lax: &[(&str, &[u8], &[u8])] = &[
            ("bits behind the prefix", b"\0\x08\0\x07\0\x01\x14\0\x0a\x01\xff", &[10, 1, 0xf0]),
            ("one bit behind none", b"\0\x08\0\x05\0\x01\0\0\x01", &[]),
            ("one byte short", b"\0\x08\0\x06\0\x01\x18\0\x0a\x01", &[10, 1, 0]),
            ("one byte more", b"\0\x08\0\x06\0\x01\x08\0\x0a\0", &[10]),
            ("a scope", b"\0\x08\0\x05\0\x01\x08\x08\x0a", &[10]),
        ];
        for compat in [CompatMode::Rfc, CompatMode::Consul] {
            assert_eq!(subnet(compat, b""), Some(None));
            for (bytes, want) in good {
                assert_eq!(subnet(compat, bytes), Some(Some(want.to_vec())), "{bytes:02x?}");
            }
        }
        for (case, bytes, want) in lax {
            assert_eq!(subnet(CompatMode::Rfc, bytes), None, "{case}");
            assert_eq!(subnet(CompatMode::Consul, bytes), Some(Some(want.to_vec())), "{case}");
        }
        let bad: &[&[u8]] = &[
            b"\0\x08\0\x02\0\x01",
            b"\0\x08\0\x04\0\x01\xff\0",
            b"\0\x08\0\x04\0\x03\0\0",
            b"\0\x08\0\x04\0\0\x08\0",
            b"\0\x0a\0\x04",
            b"\0",
        ];
        for options in bad {
            assert_eq!(read(options), None, "{options:02x?}");
            assert_eq!(read_by(CompatMode::Consul, options), None, "{options:02x?}");
        }
    }

    #[test]
    fn the_first_of_two_options_counts() {
        let (one, other) = (b"\0\x0a\0\x08clientck", b"\0\x0a\0\x08somebody");
        let cookie = |options: &[&[u8]]| read(&options.concat()).unwrap().cookie;
        assert_eq!(cookie(&[one, other]), CookieOption::Client(*b"clientck"));
        assert_eq!(cookie(&[one, b"\0\x0a\0\0"]), CookieOption::Client(*b"clientck"));
        assert_eq!(cookie(&[b"\0\x0a\0\0", one]), CookieOption::Broken);
        let subnets = b"\0\x08\0\x05\0\x01\x08\0\x0a\0\x08\0\x05\0\x01\x08\0\x0b";
        assert_eq!(read(subnets).unwrap().subnet.unwrap().ip(), Some([10, 0, 0, 0].into()));
    }

    #[test]
    fn cookies_have_8_bytes_or_16_to_40() {
        let cookie = |length: usize| {
            let mut options = vec![0, 10];
            options.extend(u16::try_from(length).unwrap().to_be_bytes());
            options.extend((0..length).map(|byte| u8::try_from(byte).unwrap()));
            read(&options).unwrap().cookie
        };
        let client = [0, 1, 2, 3, 4, 5, 6, 7];
        let server = [8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23];
        assert_eq!(cookie(8), CookieOption::Client(client));
        assert_eq!(cookie(16), CookieOption::Both(client, None));
        assert_eq!(cookie(24), CookieOption::Both(client, Some(server)));
        assert_eq!(cookie(40), CookieOption::Both(client, None));
        for broken in [0, 7, 9, 15, 41] {
            assert_eq!(cookie(broken), CookieOption::Broken, "{broken} bytes");
        }
    }

    #[test]
    fn version_flags_and_options_are_read() {
        let edns = Edns::from_class_and_ttl(4096, 0x0501_8000);
        assert_eq!((edns.udp_size, edns.version, edns.dnssec_ok), (4096, 1, true));
        let all = read(b"\0\x03\0\0\0\x0b\0\0\0\x0c\0\x02\0\0\xfd\xe9\0\x01x").unwrap();
        assert!(all.nsid && all.keepalive && all.padding, "and what is unknown is passed over");
        assert_eq!(read(b"").unwrap(), Edns { udp_size: 1232, ..Edns::default() });
    }

    #[test]
    fn encoded_len_matches_the_written_options() {
        let subnet =
            ClientSubnetOption { family: 1, prefix: 24, address: [10, 1, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0] };
        let opt = ReplyOpt {
            subnet: Some(subnet),
            nsid: Some(b"n1"),
            cookie: Some([7; 24]),
            keepalive: Some(100),
            ede: Some((22, b"no leader")),
            ..ReplyOpt::default()
        };
        let mut out = Vec::new();
        opt.write_options(512, &mut out);
        assert_eq!(BARE + out.len(), opt.encoded_len());
        assert_eq!(out.get(..11), Some(&b"\0\x08\0\x07\0\x01\x18\0\x0a\x01\x02"[..]));
    }

    #[test]
    fn without_room_the_error_text_then_the_nsid_are_left_out() {
        let opt =
            ReplyOpt { nsid: Some(b"n1"), cookie: Some([7; 24]), ede: Some((22, b"no leader")), ..ReplyOpt::default() };
        let length = |max: usize| {
            let mut out = Vec::new();
            opt.write_options(max, &mut out);
            out.len()
        };
        let (name, cookie, code, words) = (6, 28, 6, 9);
        assert_eq!(length(49), name + cookie + code + words);
        assert_eq!(length(48), name + cookie + code);
        assert_eq!(length(40), name + cookie + code);
        assert_eq!(length(39), cookie + code);
    }

    #[test]
    fn padding_respects_the_maximum_size() {
        let padded = |written: usize, max: usize| {
            let mut out = vec![1; written];
            ReplyOpt { padding_block: 128, ..ReplyOpt::default() }.write_options(max, &mut out);
            out.len()
        };
        assert_eq!(padded(100, 512), 128);
        assert_eq!(padded(124, 512), 128, "an option without data");
        assert_eq!(padded(125, 512), 256);
        assert_eq!(padded(400, 450), 450);
        assert_eq!(padded(449, 450), 449, "no room for the option itself");
        let bytes = |block: usize| ReplyOpt { padding_block: block, ..ReplyOpt::default() }.encoded_len();
        assert_eq!(bytes(128), bytes(0) + 4, "for which records leave room");
    }
}
