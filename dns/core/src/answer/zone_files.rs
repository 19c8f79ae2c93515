//! Answers for names in zone files (RFC 1034 section 4.3.2).
//!
//! Aliases are followed through all files. One that leads to a name of the catalog or of a recursor needs a lookup, whose
//! result is an [`AliasTarget`].

use rand::RngExt as _;
use usher_invariant::DebugUnwrap as _;

use super::{
    AnswerContext, InstancePicker,
    external_names::{AliasTarget, WireRecord},
    response::{Answer, TruncationStyle, buffered},
};
use crate::{
    answer_config::AnswerConfig,
    lookup::LookupFailure,
    query_target::has_own_names_below,
    wire::{
        MAX_NAME,
        name::{RecordBytes, RecordName},
        rcode,
        record::{RecordData, ResourceRecord},
        request::DnsRequest,
        rtype, skip_name,
    },
    zone_file::{RecordEntry, Zone, ZoneLookup, labels_below},
};

/// Maximum number of aliases that are followed for one query.
const MAX_ALIASES: usize = 16;
/// Maximum number of records that are taken of a name. No message has room for more.
const MAX_RECORDS: usize = 4096;
/// Maximum number of hosts whose addresses are added to a response.
const MAX_HOSTS: usize = 30;

pub(super) fn answer<'a>(
    request: &'a DnsRequest,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    let config = context.config;
    (out.forward, out.authoritative, out.recursion) = (false, true, false);
    out.truncation_style = TruncationStyle::Whole;
    if matches!(request.qtype, rtype::AXFR | rtype::IXFR) {
        out.rcode = rcode::REFUSED;
        return;
    }
    let is_rfc_mode = config.policy.is_rfc_mode();
    let is_resolver = request.edns.is_some_and(|edns| edns.dnssec_ok);
    let rrset_max = if is_rfc_mode && is_resolver { config.policy.rrset_max() } else { MAX_RECORDS };
    let mut search = ZoneSearch { config, question: request.qname.wire(), rrset_max, picker, out };
    if let Some(target) = search.resolve(request.qtype)
        && (config.has_recursors_for(&target) || config.origin_of(&target).is_some())
    {
        match context.external_names.alias_target() {
            Some(found) => add_alias_target(found, out),
            None => out.alias_target = Some(target),
        }
    }
    // Caches would deny the names below it as well (RFC 8020).
    let has_names_below =
        || has_own_names_below(&request.qname, config) || config.has_recursor_domain_below(request.qname.wire());
    if out.rcode == rcode::NXDOMAIN && is_rfc_mode && !is_resolver && has_names_below() {
        out.rcode = rcode::NOERROR;
    }
}

fn add_alias_target<'a>(target: &'a AliasTarget, out: &mut Answer<'a>) {
    let record = |it: &'a WireRecord| ResourceRecord {
        owner: RecordName::lent(&it.owner, &[]),
        ttl: it.ttl,
        data: RecordData::from_wire(it.rtype, &it.rdata),
    };
    out.answers.extend(target.answers.iter().map(record));
    out.authority.extend(target.authority.iter().map(record));
    (out.rcode, out.needs_stream) = (target.rcode, target.is_truncated);
}

struct ZoneSearch<'s, 'a> {
    config: &'a AnswerConfig,
    question: &'a [u8],
    /// Maximum number of records of one type at a name.
    rrset_max: usize,
    picker: &'s mut InstancePicker,
    out: &'s mut Answer<'a>,
}

impl<'a> ZoneSearch<'_, 'a> {
    /// Adds the records for the question. Returns the target of the last alias if that is in no file.
    fn resolve(&mut self, qtype: u16) -> Option<Vec<u8>> {
        let mut owner = RecordName::Qname;
        let mut followed = Vec::new();
        let mut flattened = None;
        loop {
            let name = self.labels_of(owner);
            if followed.len() >= MAX_ALIASES || followed.contains(&name) {
                return None;
            }
            let Some((zone, labels)) = self.zone_of(&name, qtype) else {
                let ends_in_alias = self.out.answers.last().is_some_and(|last| last.data.rtype() == rtype::CNAME);
                return (ends_in_alias && flattened.is_none() && !matches!(qtype, rtype::CNAME | rtype::ANY))
                    .then_some(name);
            };
            // A zone that is loaded has at least its SOA record.
            if zone.record_count() == 0 {
                self.out.failure = Some(LookupFailure::UNUSABLE_ZONE);
                return None;
            }
            let target_of = |alias| RecordName::lent(zone.rdata(alias).strip_suffix(&[0]).debug_unwrap(), &[]);
            owner = match zone.lookup(&labels, qtype) {
                ZoneLookup::Found(set) => {
                    let records = self.records(zone, flattened.unwrap_or(owner), set);
                    self.out.answers.extend(records);
                    self.add_addresses();
                    return None;
                }
                ZoneLookup::Alias(alias) => {
                    self.out.answers.extend(flattened.is_none().then(|| record(zone, owner, alias)));
                    target_of(alias)
                }
                ZoneLookup::Flattened(alias) => {
                    flattened.get_or_insert(owner);
                    target_of(alias)
                }
                ZoneLookup::Redirected(redirection, depth) => {
                    let (kept, redirected) = name.split_at_checked(prefix_len(&labels, depth))?;
                    let redirected = self.stored(redirected);
                    let suffix = self.labels_of(target_of(redirection));
                    self.out.answers.push(record(zone, redirected, redirection));
                    if kept.len() + suffix.len() >= MAX_NAME {
                        self.out.rcode = rcode::YXDOMAIN;
                        return None;
                    }
                    let target = self.stored(&[kept, &suffix].concat());
                    self.out.answers.push(ResourceRecord {
                        owner,
                        ttl: redirection.ttl,
                        data: RecordData::Cname(target),
                    });
                    if qtype == rtype::CNAME {
                        return None;
                    }
                    target
                }
                ZoneLookup::Delegated(servers, depth) => {
                    let child = self.stored(name.get(prefix_len(&labels, depth)..)?);
                    self.out.authority = self.records(zone, child, servers);
                    self.add_addresses();
                    // The names of the child zone are not this server's (RFC 1034 section 6.2.6).
                    self.out.authoritative = !self.out.answers.is_empty();
                    return None;
                }
                denial @ (ZoneLookup::NoData | ZoneLookup::NoName) => {
                    self.deny(
                        zone,
                        if matches!(denial, ZoneLookup::NoName) { rcode::NXDOMAIN } else { rcode::NOERROR },
                    );
                    return None;
                }
            };
            followed.push(name);
        }
    }

    /// The deepest zone that has the name, and the name's labels below its origin.
    fn zone_of<'n>(&self, name: &'n [u8], qtype: u16) -> Option<(&'a Zone, Vec<&'n [u8]>)> {
        if !self.config.is_in_zone_file(name) {
            return None;
        }
        let mut found =
            self.config.file_zones_of(name).filter_map(|zone| Some((zone, labels_below(name, zone.origin())?)));
        let (zone, labels) = found.next()?;
        // The DS record of a zone's own name is in the zone above (RFC 4035 section 3.1.4.1).
        let above = (qtype == rtype::DS && labels.is_empty()).then(|| found.next()).flatten();
        above.or(Some((zone, labels)))
    }

    /// Adds the zone's SOA record, whose TTL says how long the denial may be cached (RFC 2308 section 3).
    fn deny(&mut self, zone: &'a Zone, rcode: u8) {
        self.out.rcode = rcode;
        for soa in zone.records_of(&[], rtype::SOA) {
            let minimum = zone.rdata(soa).last_chunk().copied().map(u32::from_be_bytes).debug_unwrap_or(soa.ttl);
            let soa = record(zone, RecordName::lent(zone.origin(), &[]), soa);
            self.out.authority.push(ResourceRecord { ttl: soa.ttl.min(minimum), ..soa });
        }
    }

    /// The records of a name. A part of an RRset begins at a random record, so that all of them are used.
    fn records(&mut self, zone: &'a Zone, owner: RecordName<'a>, set: &[RecordEntry]) -> Vec<ResourceRecord<'a>> {
        let parts = set.chunk_by(|one, other| one.rtype == other.rtype).flat_map(|rrset| {
            let start = if rrset.len() > self.rrset_max { self.picker.rng.random_range(0..rrset.len()) } else { 0 };
            rrset.iter().cycle().skip(start).take(rrset.len().min(self.rrset_max))
        });
        parts.take(MAX_RECORDS).map(|entry| record(zone, owner, entry)).collect()
    }

    /// Adds the addresses that the zones have for the hosts named in the records: with a delegation, resolvers need them
    /// to go on.
    fn add_addresses(&mut self) {
        let (Answer { answers, authority, buffer, .. }, mut hosts) = (&*self.out, Vec::<RecordName<'a>>::new());
        for host in answers.iter().chain(authority).filter_map(host_of) {
            if hosts.len() < MAX_HOSTS && !hosts.iter().any(|known| known.same(&host, self.question, buffer)) {
                hosts.push(host);
            }
        }
        for (host, rtype) in hosts.into_iter().flat_map(|host| [(host, rtype::A), (host, rtype::AAAA)]) {
            let name = self.labels_of(host);
            let Some((zone, labels)) = self.zone_of(&name, rtype) else { continue };
            let addresses = self.records(zone, host, zone.records_of(&labels, rtype));
            self.out.additional.extend(addresses);
        }
    }

    fn labels_of(&self, name: RecordName<'_>) -> Vec<u8> {
        let (head, tail) = name.pieces(self.question, &self.out.buffer);
        [head, tail].concat()
    }

    /// A name that is in the answer's buffer.
    fn stored(&mut self, labels: &[u8]) -> RecordName<'a> {
        let start = self.out.buffer.len();
        self.out.buffer.extend_from_slice(labels);
        RecordName::Parts(buffered(start, self.out.buffer.len()), &[])
    }
}

fn record<'a>(zone: &'a Zone, owner: RecordName<'a>, entry: &RecordEntry) -> ResourceRecord<'a> {
    ResourceRecord { owner, ttl: entry.ttl, data: RecordData::from_wire(entry.rtype, zone.rdata(entry)) }
}

/// The number of bytes of a name before its last `depth` labels and the zone's origin.
fn prefix_len(labels: &[&[u8]], depth: usize) -> usize {
    labels.iter().take(labels.len().saturating_sub(depth)).map(|label| label.len() + 1).sum()
}

/// The host that a record leads to.
fn host_of<'a>(record: &ResourceRecord<'a>) -> Option<RecordName<'a>> {
    let name_at = |rdata: &'a [u8], at| rdata.get(at..skip_name(rdata, at)? - 1);
    match record.data {
        RecordData::Ns(host) | RecordData::Mx(_, host) => Some(host),
        RecordData::Raw(rtype::SRV, RecordBytes::Borrowed(rdata)) => Some(RecordName::lent(name_at(rdata, 6)?, &[])),
        RecordData::Raw(rtype::SVCB | rtype::HTTPS, RecordBytes::Borrowed(rdata)) => match name_at(rdata, 2)? {
            // The root stands for the owner (RFC 9460 section 2.5.2).
            [] => Some(record.owner),
            host => Some(RecordName::lent(host, &[])),
        },
        _ => None,
    }
}
