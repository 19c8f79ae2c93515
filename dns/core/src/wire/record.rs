//! Records of an answer before they are written: small, and borrowed from the catalog's cache and the configuration.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::{
    name::{RecordBytes, RecordName},
    read_u16, rtype, skip_name,
};

/// RDATA of [`RecordData::Hinfo`]: the CPU is `RFC8482`, the operating system is empty.
pub const RFC8482: &[u8] = b"\x07RFC8482\x00";

/// A record of class IN.
#[derive(Clone, Copy, Debug)]
pub struct ResourceRecord<'a> {
    pub owner: RecordName<'a>,
    /// TTL in seconds.
    pub ttl: u32,
    pub data: RecordData<'a>,
}

/// The RDATA of a record.
#[derive(Clone, Copy, Debug)]
pub enum RecordData<'a> {
    /// IPv4 address.
    A(Ipv4Addr),
    /// IPv6 address.
    Aaaa(Ipv6Addr),
    Cname(RecordName<'a>),
    /// The answer to ANY queries in minimal responses (RFC 8482 4.2).
    Hinfo,
    /// Preference and host.
    Mx(u16, RecordName<'a>),
    Ns(RecordName<'a>),
    Ptr(RecordName<'a>),
    /// The type, and RDATA without compressible names.
    Raw(u16, RecordBytes<'a>),
    Soa(Soa<'a>),
    Srv(Srv<'a>),
    /// Location and protocols of a service.
    Svcb(Svcb<'a>),
    /// Character strings, each after its length byte.
    Txt(RecordBytes<'a>),
}

/// The RDATA of an SOA record.
#[derive(Clone, Copy, Debug)]
pub struct Soa<'a> {
    pub mname: RecordName<'a>,
    /// The mailbox of the person responsible.
    pub rname: RecordName<'a>,
    pub serial: u32,
    /// Refresh, retry, expire and minimum, in seconds.
    pub timers: [u32; 4],
}

/// The RDATA of an SRV record.
#[derive(Clone, Copy, Debug)]
pub struct Srv<'a> {
    /// Clients use the lowest first.
    pub priority: u16,
    /// The share of requests among records of equal priority.
    pub weight: u16,
    pub port: u16,
    pub target: RecordName<'a>,
}

/// The RDATA of an SVCB or HTTPS record.
#[derive(Clone, Copy, Debug)]
pub struct Svcb<'a> {
    /// Either type.
    pub rtype: u16,
    /// Clients use the lowest first. Never 0, which would be an alias.
    pub priority: u16,
    pub target: RecordName<'a>,
    /// Encoded parameters with keys below that of the port.
    pub params_before_port: &'a [u8],
    /// The port; 0 for none.
    pub port: u16,
    /// Encoded parameters with keys above that of the port.
    pub params_after_port: &'a [u8],
}

impl Svcb<'_> {
    /// The port parameter: key, length and value.
    pub(crate) fn port(&self) -> Option<[u8; 6]> {
        let [high, low] = self.port.to_be_bytes();
        (self.port != 0).then_some([0, 3, 0, 2, high, low])
    }
}

impl<'a> RecordData<'a> {
    /// Reads RDATA with uncompressed names. Only those that may be compressed are taken apart (RFC 3597 section 4).
    pub fn from_wire(rtype: u16, rdata: &'a [u8]) -> Self {
        let name = |bytes: &'a [u8]| {
            let (name, rest) = bytes.split_at_checked(skip_name(bytes, 0)?)?;
            Some((RecordName::lent(name.strip_suffix(&[0])?, &[]), rest))
        };
        let last_name = |bytes| name(bytes).filter(|(_, rest)| rest.is_empty()).map(|(name, _)| name);
        let parse = || match rtype {
            rtype::CNAME => last_name(rdata).map(Self::Cname),
            rtype::NS => last_name(rdata).map(Self::Ns),
            rtype::PTR => last_name(rdata).map(Self::Ptr),
            rtype::MX => Some(Self::Mx(read_u16(rdata, 0)?, last_name(rdata.get(2..)?)?)),
            rtype::SOA => {
                let (mname, rest) = name(rdata)?;
                let (rname, rest) = name(rest)?;
                let (numbers, []) = rest.as_chunks() else { return None };
                let [serial, timers @ ..] = <[_; 5]>::try_from(numbers).ok()?.map(u32::from_be_bytes);
                Some(Self::Soa(Soa { mname, rname, serial, timers }))
            }
            _ => None,
        };
        parse().unwrap_or(Self::Raw(rtype, RecordBytes::Borrowed(rdata)))
    }

    /// An A or AAAA record.
    pub fn address(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => Self::A(address),
            IpAddr::V6(address) => Self::Aaaa(address),
        }
    }

    /// Whether it is the A or AAAA record of `address`.
    pub fn is_address(&self, address: IpAddr) -> bool {
        match self {
            Self::A(own) => address == *own,
            Self::Aaaa(own) => address == *own,
            _ => false,
        }
    }

    /// The record's type.
    pub fn rtype(&self) -> u16 {
        match self {
            Self::A(_) => rtype::A,
            Self::Aaaa(_) => rtype::AAAA,
            Self::Cname(_) => rtype::CNAME,
            Self::Hinfo => rtype::HINFO,
            Self::Mx(..) => rtype::MX,
            Self::Ns(_) => rtype::NS,
            Self::Ptr(_) => rtype::PTR,
            Self::Raw(rtype, _) => *rtype,
            Self::Soa(_) => rtype::SOA,
            Self::Srv(_) => rtype::SRV,
            Self::Svcb(svcb) => svcb.rtype,
            Self::Txt(_) => rtype::TXT,
        }
    }

    /// Its length in bytes with uncompressed names.
    pub fn len(&self, question: &[u8], buffer: &[u8]) -> usize {
        match self {
            Self::A(_) => 4,
            Self::Aaaa(_) => 16,
            Self::Cname(name) | Self::Ns(name) | Self::Ptr(name) => name.len(question, buffer),
            Self::Mx(_, host) => host.len(question, buffer) + 2,
            Self::Soa(soa) => soa.mname.len(question, buffer) + soa.rname.len(question, buffer) + 20,
            Self::Srv(srv) => srv.target.len(question, buffer) + 6,
            Self::Hinfo => RFC8482.len(),
            Self::Svcb(svcb) => {
                let port = svcb.port().map_or(0, |port| port.len());
                2 + svcb.target.len(question, buffer)
                    + svcb.params_before_port.len()
                    + port
                    + svcb.params_after_port.len()
            }
            Self::Raw(_, bytes) | Self::Txt(bytes) => bytes.of(buffer).len(),
        }
    }
}

impl ResourceRecord<'_> {
    /// Bytes of type, class, TTL and RDATA length.
    pub const FIXED: usize = 10;

    /// Its length in bytes with uncompressed names.
    pub fn len(&self, question: &[u8], buffer: &[u8]) -> usize {
        self.owner.len(question, buffer) + Self::FIXED + self.data.len(question, buffer)
    }
}
