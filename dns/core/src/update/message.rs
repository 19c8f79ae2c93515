//! Reads the prerequisites and changes of an UPDATE request.

use std::collections::BTreeMap;

use hickory_proto::{
    op::ResponseCode,
    rr::{DNSClass, Name, RData, Record, RecordType, rdata::opt::EdnsOption},
};
use hickory_server::server::Request;

use crate::wire::rcode;

/// The code of the EDNS option Update Lease (RFC 9664).
pub const LEASE_OPTION: u16 = 2;
/// The longest lease granted, in seconds: 30 days.
const MAX_LEASE: u32 = 30 * 24 * 60 * 60;

/// Seconds until added records are removed, unless they are added again.
pub type LeaseSeconds = u32;

/// Why an update is refused: a response code and a reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateRefusal {
    pub rcode: u8,
    pub reason: String,
}

impl UpdateRefusal {
    /// The token lacks permissions.
    pub fn denied(reason: impl Into<String>) -> Self {
        Self::new(rcode::REFUSED, reason)
    }

    /// The write failed, or the result would be invalid.
    pub fn failed(reason: impl Into<String>) -> Self {
        Self::new(rcode::SERVFAIL, reason)
    }

    pub fn new(rcode: u8, reason: impl Into<String>) -> Self {
        Self { rcode, reason: reason.into() }
    }

    /// Name of the response code, as RFC 2136 section 2.2 has it.
    pub fn rcode_name(&self) -> &'static str {
        match self.rcode {
            rcode::FORMERR => "FORMERR",
            rcode::NXDOMAIN => "NXDOMAIN",
            rcode::NOTIMP => "NOTIMP",
            rcode::REFUSED => "REFUSED",
            rcode::YXDOMAIN => "YXDOMAIN",
            rcode::YXRRSET => "YXRRSET",
            rcode::NXRRSET => "NXRRSET",
            rcode::NOTAUTH => "NOTAUTH",
            rcode::NOTZONE => "NOTZONE",
            _ => "SERVFAIL",
        }
    }

    /// The reason, for people.
    pub fn reason(&self) -> &str {
        &self.reason
    }
}

/// A parsed update.
#[derive(Clone, Debug, PartialEq)]
pub struct DnsUpdate {
    pub prerequisites: Vec<Prerequisite>,
    /// Records to add and to remove, in the order of the message.
    pub changes: Vec<Record>,
    pub lease: Option<LeaseSeconds>,
}

/// A condition of the update (RFC 2136 2.4).
#[derive(Clone, Debug, PartialEq)]
pub enum Prerequisite {
    /// The name exists, or not.
    Name(Name, bool),
    /// The name has records of the type, or none.
    Type(Name, RecordType, bool),
    /// The RRset of this type is exactly this one.
    Exact(Name, RecordType, Vec<RData>),
}

impl Prerequisite {
    /// The name that the condition is on.
    pub(crate) fn name(&self) -> &Name {
        match self {
            Self::Name(name, _) | Self::Type(name, ..) | Self::Exact(name, ..) => name,
        }
    }

    /// The type of records that the condition is on; `ANY` for all.
    pub(crate) fn rtype(&self) -> RecordType {
        match self {
            Self::Name(..) => RecordType::ANY,
            Self::Type(_, rtype, _) | Self::Exact(_, rtype, _) => *rtype,
        }
    }

    /// The refusal if the condition does not hold.
    pub fn refusal(&self) -> UpdateRefusal {
        let name = self.name();
        match self {
            Self::Name(_, true) => UpdateRefusal::new(rcode::NXDOMAIN, format!("{name} does not exist")),
            Self::Name(_, false) => UpdateRefusal::new(rcode::YXDOMAIN, format!("{name} exists")),
            Self::Type(_, rtype, true) => UpdateRefusal::new(rcode::NXRRSET, format!("{name} has no {rtype} records")),
            Self::Type(_, rtype, false) => UpdateRefusal::new(rcode::YXRRSET, format!("{name} has {rtype} records")),
            Self::Exact(_, rtype, _) => UpdateRefusal::new(rcode::NXRRSET, format!("{name} has other {rtype} records")),
        }
    }
}

impl DnsUpdate {
    pub fn read(message: &Request) -> Result<Self, UpdateRefusal> {
        let format_error = |reason: &str| UpdateRefusal::new(rcode::FORMERR, reason);
        if message.metadata.response_code != ResponseCode::NoError {
            return Err(format_error("it is not a request"));
        }
        let [zone] = message.queries.queries() else { return Err(format_error("it must have exactly one zone")) };
        let zone = zone.original();
        if zone.query_type != RecordType::SOA {
            return Err(format_error("the type of its zone section must be SOA"));
        }
        let in_zone = |record: &&Record| zone.name.zone_of(&record.name);
        let all = message.answers.iter().chain(&message.authorities);
        if let Some(record) = all.clone().find(|record| !in_zone(record)) {
            return Err(UpdateRefusal::new(
                rcode::NOTZONE,
                format!("{} is not in the zone {}", record.name, zone.name),
            ));
        }
        let options = message.edns.as_ref().map(|edns| edns.options().as_ref());
        let lease = options.into_iter().flatten().find_map(|(_, option)| match option {
            EdnsOption::Unknown(LEASE_OPTION, data) => data.first_chunk::<4>(),
            _ => None,
        });
        Ok(Self {
            prerequisites: prerequisites(&message.answers)?,
            changes: message.authorities.clone(),
            lease: lease.map(|seconds| u32::from_be_bytes(*seconds).clamp(1, MAX_LEASE)),
        })
    }
}

fn prerequisites(records: &[Record]) -> Result<Vec<Prerequisite>, UpdateRefusal> {
    let mut parsed = Vec::new();
    let mut exact: BTreeMap<(Name, u16), Vec<RData>> = BTreeMap::new();
    for record in records {
        let name = record.name.clone();
        let rtype = record.record_type();
        match record.dns_class {
            DNSClass::ANY | DNSClass::NONE if !matches!(record.data, RData::Update0(_)) || record.ttl != 0 => {
                return Err(UpdateRefusal::new(rcode::FORMERR, format!("a prerequisite of {name} has data or a TTL")));
            }
            class @ (DNSClass::ANY | DNSClass::NONE) => parsed.push(match rtype {
                RecordType::ANY => Prerequisite::Name(name, class == DNSClass::ANY),
                rtype => Prerequisite::Type(name, rtype, class == DNSClass::ANY),
            }),
            DNSClass::IN => exact.entry((name.to_lowercase(), rtype.into())).or_default().push(record.data.clone()),
            class => {
                return Err(UpdateRefusal::new(rcode::FORMERR, format!("a prerequisite of {name} has class {class}")));
            }
        }
    }
    parsed.extend(exact.into_iter().map(|((name, qtype), data)| Prerequisite::Exact(name, qtype.into(), data)));
    Ok(parsed)
}
