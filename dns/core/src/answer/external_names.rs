//! External names that addresses in the catalog refer to, as recursors have resolved them.
//!
//! Resolvers that follow aliases themselves get these addresses instead of a CNAME. That cannot coexist with a service's
//! SRV and TXT records (RFC 1034 section 3.6.2), which a resolver that asks for an address first would never see.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use hickory_proto::{
    op::Message,
    rr::Record,
    serialize::binary::{BinEncodable, BinEncoder, NameEncoding},
};

use crate::wire::{
    name::RecordName,
    rcode,
    record::{RecordData, ResourceRecord},
};

/// External names resolved for the current answer.
#[derive(Clone, Debug, Default)]
pub struct ExternalNames {
    /// By name (labels, lower case) and type.
    names: HashMap<(Vec<u8>, u16), RecursorAnswer>,
    is_complete: bool,
    alias_target: Option<AliasTarget>,
}

/// The response for the name that an alias of a zone file leads to. The default says nothing.
#[derive(Clone, Debug, Default)]
pub struct AliasTarget {
    pub(super) rcode: u8,
    pub(super) is_truncated: bool,
    pub(super) answers: Vec<WireRecord>,
    pub(super) authority: Vec<WireRecord>,
}

/// A record of any type, with uncompressed names.
#[derive(Clone, Debug)]
pub(super) struct WireRecord {
    pub(super) owner: Vec<u8>,
    pub(super) rtype: u16,
    pub(super) ttl: u32,
    pub(super) rdata: Vec<u8>,
}

impl AliasTarget {
    /// `None` for a response that is malformed, or neither answers nor denies.
    pub fn read(reply: &[u8]) -> Option<Self> {
        let Message { metadata, answers, authorities, .. } = Message::from_vec(reply).ok()?;
        let encode = |part: &dyn BinEncodable| {
            let mut bytes = Vec::new();
            let mut encoder = BinEncoder::new(&mut bytes);
            encoder.set_name_encoding(NameEncoding::Uncompressed);
            part.emit(&mut encoder).ok().map(|()| bytes)
        };
        let record = |it: &Record| {
            let owner = encode(&it.name)?.strip_suffix(&[0])?.to_vec();
            Some(WireRecord { owner, rtype: it.record_type().into(), ttl: it.ttl, rdata: encode(&it.data)? })
        };
        let rcode = u8::try_from(u16::from(metadata.response_code)).ok()?;
        matches!(rcode, rcode::NOERROR | rcode::NXDOMAIN).then(|| Self {
            rcode,
            is_truncated: metadata.truncation,
            answers: answers.iter().filter_map(record).collect(),
            authority: authorities.iter().filter_map(record).collect(),
        })
    }
}

/// The recursors' answer to one query.
#[derive(Clone, Debug, Default)]
struct RecursorAnswer {
    records: Vec<ExternalRecord>,
    rcode: u8,
}

/// A record from an external zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalRecord {
    /// The labels of its owner.
    pub owner: Vec<u8>,
    /// TTL in seconds.
    pub ttl: u32,
    pub data: ExternalData,
}

/// The RDATA of an external record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExternalData {
    /// IPv4 address.
    A(Ipv4Addr),
    /// IPv6 address.
    Aaaa(Ipv6Addr),
    /// The labels of an alias's target.
    Cname(Vec<u8>),
}

impl ExternalNames {
    /// Adds the records found for `name` (labels) and a type, possibly none.
    pub fn add(&mut self, name: &[u8], qtype: u16, found: Vec<ExternalRecord>) {
        self.add_with_rcode(name, qtype, rcode::NOERROR, found);
    }

    /// The same with the response code. It is SERVFAIL if no recursor answered.
    pub fn add_with_rcode(&mut self, name: &[u8], qtype: u16, rcode: u8, found: Vec<ExternalRecord>) {
        self.names.insert((name.to_ascii_lowercase(), qtype), RecursorAnswer { records: found, rcode });
    }

    /// Treats all other names as having no records, so that the answer needs no further lookup.
    pub fn set_complete(&mut self) {
        self.is_complete = true;
    }

    pub fn set_alias_target(&mut self, target: AliasTarget) {
        self.alias_target = Some(target);
    }

    pub(super) fn alias_target(&self) -> Option<&AliasTarget> {
        self.alias_target.as_ref()
    }

    /// The names (labels) and types that were looked up, with their records and response codes.
    pub(crate) fn results(&self) -> impl Iterator<Item = (&[u8], u16, &[ExternalRecord], u8)> {
        self.names.iter().map(|((name, qtype), answer)| (&name[..], *qtype, &answer.records[..], answer.rcode))
    }

    pub(super) fn get(&self, name: &[u8], qtype: u16) -> Option<(&[ExternalRecord], u8)> {
        let nothing = self.is_complete.then_some((&[][..], rcode::NOERROR));
        if self.names.is_empty() {
            return nothing;
        }
        let answer = self.names.get(&(name.to_ascii_lowercase(), qtype));
        answer.map(|answer| (answer.records.as_slice(), answer.rcode)).or(nothing)
    }
}

impl ExternalRecord {
    pub fn address(&self) -> Option<IpAddr> {
        match self.data {
            ExternalData::A(address) => Some(address.into()),
            ExternalData::Aaaa(address) => Some(address.into()),
            ExternalData::Cname(_) => None,
        }
    }

    pub(crate) fn is_loopback(&self) -> bool {
        self.address().is_some_and(|address| address.to_canonical().is_loopback())
    }

    pub(super) fn record(&self) -> ResourceRecord<'_> {
        let data = match &self.data {
            ExternalData::A(address) => RecordData::A(*address),
            ExternalData::Aaaa(address) => RecordData::Aaaa(*address),
            ExternalData::Cname(target) => RecordData::Cname(RecordName::lent(target, &[])),
        };
        ResourceRecord { owner: RecordName::lent(&self.owner, &[]), ttl: self.ttl, data }
    }
}
