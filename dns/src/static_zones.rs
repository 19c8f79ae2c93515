//! Zones read from zone files, beside those of the catalog: they are searched as RFC 1034 section 4.3.2 says.
//!
//! Queries for them leave the hot path as those for recursors do, and are answered instead of being forwarded.
//! `zone_file` parses and searches the files; hickory-server parses the queries and writes the responses.

use std::{
    fs, mem,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    ptr,
    sync::{Arc, Weak},
};

use hickory_proto::{
    op::{Edns, Message, Metadata, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType, rdata::NULL},
    serialize::binary::{BinDecodable, BinDecoder, BinEncoder, Restrict},
};
use hickory_server::{net::xfer::Protocol, server::Request, zone_handler::MessageResponseBuilder};
use parking_lot::Mutex;

use crate::{
    policy::ZoneFile,
    wire::{NAME_MAX, name::encoded_name, rtype},
    zone_file::{IncludeFiles, RecordEntry, Zone, ZoneFileProblem, ZoneLookup, labels_below},
};

/// Maximum number of aliases that are followed for one query.
const MAX_ALIASES: usize = 16;
/// Maximum size of the records of a response. The rest of a larger set is left out: no message has more than 65,535.
const MAX_RESPONSE_BYTES: usize = 60_000;
/// Maximum number of hosts whose addresses are added to a response.
const MAX_HOSTS: usize = 30;
/// Maximum size of all files that a zone includes.
const MAX_INCLUDED_BYTES: u64 = 256 * 1024 * 1024;

/// A zone file that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("zone {zone:?}: {location}: {problem}")]
pub struct ZoneFileError {
    zone: String,
    /// The path, and the line of the error if it has one.
    location: String,
    problem: String,
}

/// All zones, ready to answer.
#[derive(Clone, Debug, Default)]
pub(crate) struct StaticZones {
    zones: Vec<Arc<Zone>>,
}

/// Zones in use, with the text they were read from. The settings are compiled several times: for a check, for answers, and
/// for each other datacenter.
static ZONES_IN_USE: Mutex<Vec<(Weak<str>, Weak<Zone>)>> = Mutex::new(Vec::new());

impl StaticZones {
    pub(crate) fn new(files: &[ZoneFile]) -> Result<Self, ZoneFileError> {
        Ok(Self { zones: files.iter().map(ZoneFile::zone).collect::<Result<_, _>>()? })
    }

    /// The labels of each zone's name.
    pub(crate) fn origins(&self) -> impl Iterator<Item = &[u8]> {
        self.zones.iter().map(|zone| zone.origin())
    }

    /// The number of records of each zone.
    pub(crate) fn record_counts(&self) -> impl Iterator<Item = usize> {
        self.zones.iter().map(|zone| zone.record_count())
    }

    /// The response to a query for a name in one of the zones. Resolvers, which set DO, get at most
    /// `resolver_rrset_max` records of a type.
    pub(crate) fn answer(&self, packet: &[u8], resolver_rrset_max: usize) -> Option<Vec<u8>> {
        let source = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let request = Request::from_bytes(packet.to_vec(), source, Protocol::Udp).ok()?;
        let query = request.request_info().ok()?.query.original().clone();
        let is_resolver = request.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok);
        let rrset_max = if is_resolver { resolver_rrset_max } else { usize::MAX };
        let mut response = Response::new(Metadata::response_from_request(&request.metadata), rrset_max);
        match query.query_type() {
            RecordType::AXFR | RecordType::IXFR => response.metadata.response_code = ResponseCode::Refused,
            qtype => response.resolve(self, to_wire(query.name()), qtype.into()),
        }
        let edns = request.edns.as_ref().map(|requested| {
            let mut edns = Edns::new();
            edns.set_max_payload(requested.max_payload().max(512));
            edns
        });
        let Response { metadata, answers, authorities, additionals, .. } = &response;
        let message = MessageResponseBuilder::new(&request.queries, edns.as_ref());
        let mut bytes = Vec::new();
        let message = message.build(*metadata, answers, authorities, [], additionals);
        message.destructive_emit(&mut BinEncoder::new(&mut bytes)).ok()?;
        Some(bytes)
    }

    /// The deepest zone that has the name, and the name's labels below its origin.
    fn zone_of<'n>(&self, name: &'n [u8], qtype: u16) -> Option<(&Zone, Vec<&'n [u8]>)> {
        let with_labels = |zone: &'_ Arc<Zone>| Some((zone.origin().len(), labels_below(name, zone.origin())?));
        let found = self.zones.iter().filter_map(|zone| with_labels(zone).map(|(len, labels)| (len, &**zone, labels)));
        let mut found: Vec<_> = found.collect();
        found.sort_unstable_by_key(|(len, ..)| *len);
        // The DS record of a zone's own name is in the zone above (RFC 4035 section 3.1.4.1).
        if qtype == rtype::DS && found.len() > 1 {
            found.pop_if(|(_, _, labels)| labels.is_empty());
        }
        found.pop().map(|(_, zone, labels)| (zone, labels))
    }
}

/// A response that is being put together.
struct Response {
    metadata: Metadata,
    answers: Vec<Record>,
    authorities: Vec<Record>,
    additionals: Vec<Record>,
    /// The size of the records, without compression.
    size: usize,
    /// Maximum number of records of one type at a name.
    rrset_max: usize,
}

impl Response {
    fn new(metadata: Metadata, rrset_max: usize) -> Self {
        let mut response = Self {
            metadata,
            answers: Vec::new(),
            authorities: Vec::new(),
            additionals: Vec::new(),
            size: 0,
            rrset_max,
        };
        response.metadata.authoritative = true;
        response
    }

    /// Answers the query for `name`, and follows aliases as long as they lead to names in these zones.
    fn resolve(&mut self, zones: &StaticZones, mut name: Vec<u8>, qtype: u16) {
        let (mut followed, mut flattened) = (Vec::new(), None::<Vec<u8>>);
        while followed.len() < MAX_ALIASES && !followed.contains(&name) {
            let Some((zone, labels)) = zones.zone_of(&name, qtype) else { return };
            let target = match zone.lookup(&labels, qtype) {
                ZoneLookup::Found(records) => {
                    let records = self.fitting_records(zone, flattened.as_ref().unwrap_or(&name), records);
                    self.answers.extend(records);
                    return self.add_addresses(zones);
                }
                ZoneLookup::Alias(alias) => {
                    if flattened.is_none() {
                        self.answers.extend(record(&name, alias.rtype, alias.ttl, zone.rdata(alias)));
                    }
                    zone.rdata(alias).to_vec()
                }
                ZoneLookup::Flattened(alias) => {
                    flattened.get_or_insert_with(|| name.clone());
                    zone.rdata(alias).to_vec()
                }
                ZoneLookup::Redirected(redirection, depth) => {
                    let (kept, owner) = name.split_at_checked(prefix_len(&labels, depth)).unwrap_or_default();
                    let target = [kept, zone.rdata(redirection)].concat();
                    self.answers.extend(record(owner, redirection.rtype, redirection.ttl, zone.rdata(redirection)));
                    if target.len() > NAME_MAX {
                        self.metadata.response_code = ResponseCode::YXDomain;
                        return;
                    }
                    self.answers.extend(record(&name, rtype::CNAME, redirection.ttl, &target));
                    if qtype == rtype::CNAME {
                        return;
                    }
                    target
                }
                ZoneLookup::Delegated(servers, depth) => {
                    let child = name.get(prefix_len(&labels, depth)..).unwrap_or_default();
                    let servers = self.fitting_records(zone, child, servers);
                    self.authorities.extend(servers);
                    self.add_addresses(zones);
                    // The names of the child zone are not this server's (RFC 1034 section 6.2.6).
                    self.metadata.authoritative = !self.answers.is_empty();
                    return;
                }
                ZoneLookup::NoData => return self.deny(zone, ResponseCode::NoError),
                ZoneLookup::NoName => return self.deny(zone, ResponseCode::NXDomain),
            };
            let target = target.strip_suffix(&[0]).unwrap_or_default().to_vec();
            followed.push(mem::replace(&mut name, target));
        }
    }

    /// Adds the zone's SOA record, whose TTL says how long the denial may be cached (RFC 2308 section 3).
    fn deny(&mut self, zone: &Zone, response_code: ResponseCode) {
        self.metadata.response_code = response_code;
        for soa in zone.records_of(&[], rtype::SOA) {
            let rdata = zone.rdata(soa);
            let minimum = rdata.last_chunk().map_or(soa.ttl, |bytes| u32::from_be_bytes(*bytes));
            self.authorities.extend(record(zone.origin(), soa.rtype, soa.ttl.min(minimum), rdata));
        }
    }

    /// The records of a set that a message can hold.
    fn fitting_records(&mut self, zone: &Zone, owner: &[u8], set: &[RecordEntry]) -> Vec<Record> {
        let mut records = Vec::with_capacity(set.len());
        let rrset_max = self.rrset_max;
        let rrsets = set.chunk_by(|one, other| one.rtype == other.rtype);
        for entry in rrsets.flat_map(|rrset| random_part(rrset, rrset_max)) {
            let rdata = zone.rdata(entry);
            // The encoder may write the owner in full. Type, class, TTL and length follow.
            self.size += owner.len() + 11 + rdata.len();
            if self.size > MAX_RESPONSE_BYTES {
                break;
            }
            records.extend(record(owner, entry.rtype, entry.ttl, rdata));
        }
        records
    }

    /// Adds the addresses that the zones have for the hosts named in the records: with a delegation, resolvers need them
    /// to go on.
    fn add_addresses(&mut self, zones: &StaticZones) {
        let mut hosts: Vec<Vec<u8>> = Vec::new();
        for record in self.answers.iter().chain(&self.authorities) {
            let host = host_of(record).filter(|host| !hosts.contains(host));
            hosts.extend(host);
            if hosts.len() >= MAX_HOSTS {
                break;
            }
        }
        for host in hosts {
            for rtype in [rtype::A, rtype::AAAA] {
                let Some((zone, labels)) = zones.zone_of(&host, rtype) else { continue };
                let addresses = self.fitting_records(zone, &host, zone.records_of(&labels, rtype));
                self.additionals.extend(addresses);
            }
        }
    }
}

/// The query for the name that a response to `packet` leads to, if the response ends in an alias to a name of others.
pub(crate) fn alias_target_query(packet: &[u8], reply: &[u8]) -> Option<Vec<u8>> {
    let (mut query, reply) = (Message::from_vec(packet).ok()?, Message::from_vec(reply).ok()?);
    let qtype = query.queries.first()?.query_type();
    let is_unfinished = reply.authorities.is_empty() && !matches!(qtype, RecordType::CNAME | RecordType::ANY);
    let target = match &reply.answers.last()?.data {
        RData::CNAME(target) if is_unfinished => target.0.clone(),
        _ => return None,
    };
    query.queries = vec![Query::query(target, qtype)];
    query.to_vec().ok()
}

/// `reply`, which ends in an alias, with what another response says of the alias' target. `None` if it says nothing.
pub(crate) fn with_alias_target(reply: &[u8], target: &[u8]) -> Option<Vec<u8>> {
    let (mut reply, target) = (Message::from_vec(reply).ok()?, Message::from_vec(target).ok()?);
    if !matches!(target.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain) {
        return None;
    }
    reply.answers.extend(target.answers);
    reply.authorities = target.authorities;
    reply.metadata.response_code = target.metadata.response_code;
    reply.metadata.truncation |= target.metadata.truncation;
    reply.to_vec().ok()
}

/// At most `max` records of an RRset. The part begins at a random record, so that all of them are used.
fn random_part(rrset: &[RecordEntry], max: usize) -> impl Iterator<Item = &RecordEntry> {
    let start = if rrset.len() > max { rand::random_range(0..rrset.len()) } else { 0 };
    rrset.iter().cycle().skip(start).take(rrset.len().min(max))
}

/// The number of bytes of a name before its last `depth` labels and the zone's origin.
fn prefix_len(labels: &[&[u8]], depth: usize) -> usize {
    labels.iter().take(labels.len().saturating_sub(depth)).map(|label| label.len() + 1).sum()
}

/// The host that a record leads to, in wire format without the root label.
fn host_of(record: &Record) -> Option<Vec<u8>> {
    let name_at = |skipped: usize| match &record.data {
        RData::Unknown { rdata, .. } => {
            let name = Name::read(&mut BinDecoder::new(rdata.anything.get(skipped..)?)).ok()?;
            // In SVCB records the root stands for the owner (RFC 9460 section 2.5.2).
            let is_owner = name.is_root() && skipped == 2;
            Some(to_wire(if is_owner { &record.name } else { &name }))
        }
        _ => None,
    };
    match (&record.data, u16::from(record.record_type())) {
        (RData::NS(server), _) => Some(to_wire(&server.0)),
        (RData::MX(mail), _) => Some(to_wire(&mail.exchange)),
        (_, rtype::SRV) => name_at(6),
        (_, rtype::SVCB | rtype::HTTPS) => name_at(2),
        _ => None,
    }
}

/// A name in wire format without the root label.
fn to_wire(name: &Name) -> Vec<u8> {
    let mut wire = Vec::with_capacity(name.len());
    for label in name.iter() {
        wire.push(u8::try_from(label.len()).unwrap_or_default());
        wire.extend_from_slice(label);
    }
    wire
}

/// A record for a message. `None` if hickory-proto cannot read it.
fn record(owner: &[u8], rtype: u16, ttl: u32, rdata: &[u8]) -> Option<Record> {
    let owner = Name::read(&mut BinDecoder::new(&[owner, &[0]].concat())).ok()?;
    let record_type = RecordType::from(rtype);
    let data = match rtype {
        // The names in other types are not compressed (RFC 3597 section 4), so their data is written as it is.
        rtype::A | rtype::AAAA | rtype::NS | rtype::CNAME | rtype::SOA | rtype::PTR | rtype::MX => {
            let len = u16::try_from(rdata.len()).ok()?;
            RData::read(&mut BinDecoder::new(rdata), record_type, Restrict::new(len)).ok()?
        }
        _ => RData::Unknown { code: record_type, rdata: NULL::with(rdata.to_vec()) },
    };
    Some(Record::from_rdata(owner, ttl, data))
}

impl ZoneFile {
    /// The zone: one in use if it was read from this very text, else a new one.
    fn zone(&self) -> Result<Arc<Zone>, ZoneFileError> {
        let origin = encoded_name(self.name.trim_end_matches('.')).map_err(|_| ZoneFileError {
            zone: self.name.clone(),
            location: self.path.display().to_string(),
            problem: "its name is not a DNS name".into(),
        })?;
        let mut in_use = ZONES_IN_USE.lock();
        in_use.retain(|(_, zone)| zone.strong_count() > 0);
        let same = in_use.iter().filter(|(text, _)| ptr::addr_eq(text.as_ptr(), Arc::as_ptr(&self.text)));
        let mut same = same.filter_map(|(_, zone)| zone.upgrade());
        if let Some(zone) = same.find(|zone| zone.origin() == origin) {
            return Ok(zone);
        }
        let mut includes = IncludedFiles { bytes_left: MAX_INCLUDED_BYTES };
        let (zone, warnings) =
            Zone::read(&self.path, &self.text, &origin, &mut includes).map_err(|problem| self.error(problem))?;
        for warning in warnings {
            tracing::warn!("{}", self.error(warning));
        }
        let zone = Arc::new(zone);
        in_use.push((Arc::downgrade(&self.text), Arc::downgrade(&zone)));
        Ok(zone)
    }

    fn error(&self, problem: ZoneFileProblem) -> ZoneFileError {
        let location = format!("{} line {}", problem.path.display(), problem.line);
        ZoneFileError { zone: self.name.clone(), location, problem: problem.text }
    }
}

/// Reads the files that a zone file includes.
struct IncludedFiles {
    bytes_left: u64,
}

impl IncludeFiles for IncludedFiles {
    fn read(&mut self, path: &Path) -> Result<String, String> {
        let metadata = fs::metadata(path).map_err(|error| error.to_string())?;
        // Reading a pipe could take for ever.
        if !metadata.is_file() {
            return Err("it is not a file".into());
        }
        let left = self.bytes_left.checked_sub(metadata.len());
        self.bytes_left = left.ok_or(format!("included files have at most {MAX_INCLUDED_BYTES} bytes in all"))?;
        let bytes = fs::read(path).map_err(|error| error.to_string())?;
        usher_syntax::decode_text(&bytes).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{MessageType, OpCode};

    use super::*;

    fn zone_file(name: &str, text: &str) -> ZoneFile {
        ZoneFile { name: name.into(), path: "/etc/corp.zone".into(), text: text.into() }
    }

    fn ask(static_zones: &StaticZones, name: &str, rtype: RecordType) -> Message {
        let mut query = Message::new(7, MessageType::Query, OpCode::Query);
        query.add_query(Query::query(Name::from_ascii(name).unwrap(), rtype));
        Message::from_vec(&static_zones.answer(&query.to_vec().unwrap(), usize::MAX).unwrap()).unwrap()
    }

    /// Code, sections and flags of a response in one line.
    fn summary(static_zones: &StaticZones, question: &str) -> String {
        let (name, rtype) = question.split_once(' ').unwrap();
        let reply = ask(static_zones, name, rtype.parse().unwrap());
        let section = |records: &[Record]| {
            let texts =
                records.iter().map(|record| format!("{} {} {}", record.name, record.record_type(), record.data));
            texts.collect::<Vec<_>>().join(", ")
        };
        let code = if reply.metadata.response_code == ResponseCode::NoError { "" } else { "NXDOMAIN " };
        let authority = if reply.metadata.authoritative { "" } else { "referral " };
        let denied = reply.authorities.iter().any(|record| record.record_type() == RecordType::SOA);
        let authorities = if denied { "denied".to_owned() } else { section(&reply.authorities) };
        let sections = [section(&reply.answers), authorities, section(&reply.additionals)];
        format!("{code}{authority}{}", sections.join(" | "))
    }

    const CORP: &str = r"
$TTL 60
@           IN A     10.0.0.1
www         IN CNAME @
*.dev       IN A     10.0.0.2
known.dev   IN TXT   text
a.b.dev     IN A     10.0.0.3
mail        IN MX    10 ( www ) ; behind
mail        IN MX    20 host
host        IN A     10.0.0.4
host        IN AAAA  2001:db8::4
child       IN NS    ns.child
child       IN NS    ns.elsewhere.example.
child       IN DS    1 8 2 00
ns.child    IN A     10.0.0.5
old         IN DNAME dev
out         IN CNAME web.service.consul.
one         IN CNAME two
two         IN CNAME one
gone        IN CNAME nobody
flat        IN ANAME www
_web._tcp   IN SRV   1 2 80 host
";

    #[test]
    fn names_are_answered_denied_and_delegated() {
        let zones = [
            zone_file("corp.example", CORP),
            zone_file(
                "b.corp.example",
                "@ A 10.1.0.1
x CNAME host.corp.example.",
            ),
        ];
        let static_zones = StaticZones::new(&zones).unwrap();
        for (question, expected) in [
            ("corp.example. A", "corp.example. A 10.0.0.1 |  | "),
            ("WWW.corp.example. A", "WWW.corp.example. CNAME corp.example., corp.example. A 10.0.0.1 |  | "),
            ("www.corp.example. AAAA", "www.corp.example. CNAME corp.example. | denied | "),
            ("nobody.corp.example. A", "NXDOMAIN  | denied | "),
            ("gone.corp.example. A", "NXDOMAIN gone.corp.example. CNAME nobody.corp.example. | denied | "),
            // Wildcards stand for names that do not exist, and only below the deepest name that does.
            ("x.dev.corp.example. A", "x.dev.corp.example. A 10.0.0.2 |  | "),
            ("x.y.dev.corp.example. A", "x.y.dev.corp.example. A 10.0.0.2 |  | "),
            ("x.dev.corp.example. AAAA", " | denied | "),
            ("known.dev.corp.example. A", " | denied | "),
            ("b.dev.corp.example. A", " | denied | "),
            ("x.b.dev.corp.example. A", "NXDOMAIN  | denied | "),
            ("dev.corp.example. A", " | denied | "),
            (
                "host.child.corp.example. A",
                "referral  | child.corp.example. NS ns.child.corp.example., child.corp.example. NS ns.elsewhere.example. | ns.child.corp.example. A 10.0.0.5",
            ),
            ("child.corp.example. DS", "child.corp.example. DS AAEIAgA= |  | "),
            (
                "x.old.corp.example. A",
                "old.corp.example. DNAME A2RldgRjb3JwB2V4YW1wbGUA, x.old.corp.example. CNAME x.dev.corp.example., x.dev.corp.example. A 10.0.0.2 |  | ",
            ),
            ("out.corp.example. A", "out.corp.example. CNAME web.service.consul. |  | "),
            (
                "one.corp.example. A",
                "one.corp.example. CNAME two.corp.example., two.corp.example. CNAME one.corp.example. |  | ",
            ),
            ("flat.corp.example. A", "flat.corp.example. A 10.0.0.1 |  | "),
            ("x.b.corp.example. A", "x.b.corp.example. CNAME host.corp.example., host.corp.example. A 10.0.0.4 |  | "),
            ("b.corp.example. DS", "NXDOMAIN  | denied | "),
        ] {
            assert_eq!(summary(&static_zones, question), expected, "{question}");
        }
        let hosts = "host.corp.example. A 10.0.0.4, host.corp.example. AAAA 2001:db8::4";
        for question in ["mail.corp.example. MX", "_web._tcp.corp.example. SRV"] {
            assert!(summary(&static_zones, question).ends_with(hosts), "{}", summary(&static_zones, question));
        }
    }

    #[test]
    fn a_set_larger_than_a_message_is_answered_in_part() {
        let text: String = (0..6000).map(|number| format!("many A 10.0.{}.{}\n", number / 250, number % 250)).collect();
        let static_zones = StaticZones::new(&[zone_file("corp.example", &text)]).unwrap();
        let reply = ask(&static_zones, "many.corp.example.", RecordType::A);
        assert!(!reply.metadata.truncation && reply.answers.len() > 1000, "{}", reply.answers.len());
    }

    #[test]
    fn settings_compiled_again_share_a_zone() {
        let file = zone_file("corp.example", CORP);
        let (first, second) =
            (StaticZones::new(std::slice::from_ref(&file)).unwrap(), StaticZones::new(&[file]).unwrap());
        assert!(Arc::ptr_eq(&first.zones[0], &second.zones[0]));
        let other = StaticZones::new(&[zone_file("corp.example", CORP)]).unwrap();
        assert!(!Arc::ptr_eq(&first.zones[0], &other.zones[0]), "it was read again");
    }

    #[test]
    fn errors_have_a_file_and_a_line() {
        let error = StaticZones::new(&[zone_file(
            "corp.example",
            "$TTL 60
www A 10.0.0.999
",
        )])
        .unwrap_err();
        assert_eq!(
            error.to_string(),
            "zone \"corp.example\": /etc/corp.zone line 2: A: \"10.0.0.999\" is not an IPv4 address such as 192.0.2.1"
        );
        let error = StaticZones::new(&[zone_file("corp.example", "$INCLUDE missing.zone")]).unwrap_err().to_string();
        assert!(error.contains("/etc/corp.zone line 1: $INCLUDE: /etc/missing.zone: No such file"), "{error}");
    }
}
