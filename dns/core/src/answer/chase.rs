//! Follows host names that answers refer to. Names of our own are resolved like a client's, in any datacenter.
//! External ones are looked up in the answers of recursors, or of this host's resolvers.
//!
//! Ends after three of our own names, so loops are harmless. This is the only part of the answer path that allocates,
//! and it is rarely used.

use super::{
    InstancePicker,
    context::AnswerContext,
    ede::info_code,
    external_names::ExternalRecord,
    record_query::RecordQuery,
    resolve_alias,
    response::{Answer, TruncationStyle, buffered},
    without_edns::{answers_max_without_edns, truncate_inner},
};
use crate::{
    answer_config::AnswerConfig,
    wire::{
        name::{RecordBytes, RecordName},
        qname::QName,
        rcode,
        record::{RecordData, ResourceRecord},
        rtype,
    },
};

/// Maximum number of records from following a name, for a client without EDNS in Consul mode.
pub(super) const MAX_CHASED_RECORDS: usize = 5;

impl Answer<'_> {
    /// Adopts the response code of the last name in a chain of aliases (RFC 6604 section 3).
    pub(super) fn set_final_rcode(&mut self, rcode: u8) {
        match rcode {
            rcode::NXDOMAIN => self.set_ede(info_code::OTHER, format_args!("the target of the alias does not exist")),
            rcode::SERVFAIL => {
                self.set_ede(
                    info_code::NO_REACHABLE_AUTHORITY,
                    format_args!("no server answered for the target of the alias"),
                );
            }
            _ => {}
        }
        self.rcode = rcode;
    }
}

/// The records that a name leads to.
#[derive(Default)]
pub(super) struct ChaseResult<'a> {
    pub(super) records: Vec<ResourceRecord<'a>>,
    /// The response code of the last name in the chain (RFC 6604 section 3).
    pub(super) rcode: u8,
    /// The shortest TTL of the external records.
    pub(super) external_ttl: Option<u32>,
    /// Whether there is an address at the end, of any family.
    pub(super) has_address: bool,
    /// Whether the name is one of our own.
    pub(super) is_own_name: bool,
}

impl<'a> ChaseResult<'a> {
    fn new(records: Vec<ResourceRecord<'a>>, rcode: u8, external_ttl: Option<u32>) -> Self {
        let has_address = records.iter().any(|record| matches!(record.data, RecordData::A(_) | RecordData::Aaaa(_)));
        Self { records, rcode, external_ttl, has_address, is_own_name: false }
    }

    /// Only the addresses, as records of `owner` with a TTL of at most `ttl`.
    pub(super) fn into_addresses_of(mut self, owner: RecordName<'a>, ttl: u32) -> Self {
        let ttl = self.external_ttl.map_or(ttl, |max| max.min(ttl));
        self.records.retain(|record| !is_alias(record));
        self.records.iter_mut().for_each(|record| (record.owner, record.ttl) = (owner, ttl));
        // Some servers deny the whole name if it has no address of the type.
        self.rcode = if self.rcode == rcode::SERVFAIL { rcode::SERVFAIL } else { rcode::NOERROR };
        self
    }

    /// Adds the result for another type.
    fn merge(&mut self, other: Self) {
        // Both families have the same aliases.
        let has_aliases = self.records.iter().any(is_alias);
        self.records.extend(other.records.into_iter().filter(|record| !(has_aliases && is_alias(record))));
        self.external_ttl = min_ttl(self.external_ttl, other.external_ttl);
        self.has_address |= other.has_address;
        // NXDOMAIN applies to all types, so it takes precedence over a SERVFAIL for a single type.
        self.rcode = if self.has_address { rcode::NOERROR } else { self.rcode.max(other.rcode) };
    }
}

fn is_alias(record: &ResourceRecord<'_>) -> bool {
    matches!(record.data, RecordData::Cname(_))
}

/// The shorter of two optional TTLs.
pub(super) fn min_ttl(one: Option<u32>, other: Option<u32>) -> Option<u32> {
    one.into_iter().chain(other).min()
}

/// The TTL of an alias whose addresses have `ttl`. In RFC mode it is 0: the same name has SRV or TXT records, and a
/// resolver with a cached alias would answer queries for those with the target's records.
pub(super) fn alias_ttl(ttl: u32, context: &AnswerContext<'_>) -> u32 {
    if context.config.policy.is_rfc_mode() { 0 } else { ttl }
}

/// Follows `host` (labels); in RFC mode returns only the records that the query's type asks for, and the aliases before
/// them. External names that are not resolved yet are added to `out.unresolved_names`.
pub(super) fn chase<'a>(
    host: &'a [u8],
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> ChaseResult<'a> {
    let mut chased = chase_every_type(host, query, context, picker, out);
    if context.config.policy.is_rfc_mode() {
        chased.records.retain(|record| may_follow_alias(&record.data, query.qtype));
    }
    chased
}

/// Whether `host` (labels) has an address of either family. `chased` is what it leads to for the query's type.
pub(super) fn has_address<'a>(
    host: &'a [u8],
    chased: &ChaseResult<'a>,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> bool {
    let other_family = match query.qtype {
        rtype::A => rtype::AAAA,
        rtype::AAAA => rtype::A,
        _ => return chased.has_address,
    };
    // Unresolved names are looked up first. The query is then answered again.
    chased.has_address
        || out.unresolved_names.is_empty()
            && chase(host, &RecordQuery { qtype: other_family, ..*query }, context, picker, out).has_address
}

/// Whether an answer of type `qtype` that starts with an alias continues with this record (RFC 1034 4.3.2, 3a).
pub(super) fn may_follow_alias(data: &RecordData<'_>, qtype: u16) -> bool {
    match data {
        RecordData::A(_) => matches!(qtype, rtype::A | rtype::SRV | rtype::ANY),
        RecordData::Aaaa(_) => matches!(qtype, rtype::AAAA | rtype::SRV | rtype::ANY),
        RecordData::Cname(_) => qtype != rtype::CNAME,
        _ => true,
    }
}

fn chase_every_type<'a>(
    host: &'a [u8],
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> ChaseResult<'a> {
    let mut name = QName::default();
    if name.set(host).is_none() {
        return ChaseResult::default();
    }
    if is_own_name(&name, context.config) {
        return resolve_own_name(host, &name, query, context, picker, out);
    }
    // A query for CNAME ends at the alias.
    let ends_here = query.qtype == rtype::CNAME && context.config.policy.is_rfc_mode();
    let has_recursors = context.config.has_recursors_for(host);
    let may_resolve = (query.may_recurse && has_recursors)
        || ((query.replaces_aliases || query.may_ask_host_resolvers) && context.config.can_resolve_host(host));
    if !may_resolve || ends_here {
        return ChaseResult::default();
    }
    let mut chased = ChaseResult::default();
    for qtype in address_types(query.qtype, &[rtype::A], context) {
        let Some((records, rcode)) = context.external_names.get(host, *qtype) else {
            if !out.unresolved_names.contains(&(host, *qtype)) {
                out.unresolved_names.push((host, *qtype));
            }
            continue;
        };
        if !has_recursors && !is_valid_for_client(records, rcode, query) {
            continue;
        }
        let ttl = records.iter().map(|record| record.ttl).min();
        chased.merge(ChaseResult::new(records.iter().map(ExternalRecord::record).collect(), rcode, ttl));
    }
    out.external_ttl = min_ttl(out.external_ttl, chased.external_ttl);
    chased
}

/// Whether an answer of this host's resolvers holds for the client. They may have a loopback address for the host's own name,
/// and even a local client may forward for other hosts.
///
/// A name that they lack may be in the client's hosts file or search domains, unless the client is a resolver.
fn is_valid_for_client(records: &[ExternalRecord], rcode: u8, query: &RecordQuery<'_>) -> bool {
    (rcode == rcode::NOERROR || query.replaces_aliases) && !records.iter().any(ExternalRecord::is_loopback)
}

/// Whether a host name is looked up in the catalog. In Consul mode the domain itself is not.
fn is_own_name(name: &QName, config: &AnswerConfig) -> bool {
    config.match_domain(name).is_some_and(|domain_match| domain_match.labels_before > 0 || config.policy.is_rfc_mode())
}

/// Whether `host` (labels) is a name of our own.
pub(super) fn is_own_host(host: &[u8], config: &AnswerConfig) -> bool {
    let mut name = QName::default();
    name.set(host).is_some() && is_own_name(&name, config)
}

/// The types to query a host name for, to answer a query of type `qtype`. In Consul mode they are always the same.
fn address_types(qtype: u16, consul_types: &'static [u16], context: &AnswerContext<'_>) -> &'static [u16] {
    match qtype {
        _ if !context.config.policy.is_rfc_mode() => consul_types,
        rtype::A => &[rtype::A],
        rtype::AAAA => &[rtype::AAAA],
        _ => &[rtype::A, rtype::AAAA],
    }
}

/// Follows `host` (labels) if it is a name of our own.
pub(super) fn chase_own_name<'a>(
    host: &'a [u8],
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> ChaseResult<'a> {
    let mut name = QName::default();
    if name.set(host).is_none() || context.config.match_domain(&name).is_none() {
        return ChaseResult::default();
    }
    resolve_own_name(host, &name, query, context, picker, out)
}

/// Answers a query for a name of our own, once for each address family needed. Consul mode queries for ANY, which gives one
/// address of each instance.
fn resolve_own_name<'a>(
    host: &'a [u8],
    name: &QName,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> ChaseResult<'a> {
    let mut chased = ChaseResult { is_own_name: true, ..ChaseResult::default() };
    if !context.is_for_client {
        out.followed_own_names.push(host);
    }
    let Some(depth) = query.chases_left.checked_sub(1) else { return chased };
    // Both families use the same random numbers, so that they select the same instances.
    let rng = picker.rng.clone();
    // Other queries get as few addresses as a client without EDNS.
    let is_whole = context.config.policy.is_rfc_mode() && matches!(query.qtype, rtype::A | rtype::AAAA);
    for qtype in address_types(query.qtype, &[rtype::ANY], context) {
        picker.rng = rng.clone();
        let max = if is_whole { query.answers_max } else { answers_max_without_edns(*qtype, context.config) };
        let inner = RecordQuery {
            owner: RecordName::lent(host, &[]),
            owner_wire: host,
            qtype: *qtype,
            chases_left: depth,
            has_edns: false,
            answers_max: max,
            ..*query
        };
        chased.merge(answer_internally(&inner, name, context, picker, out));
    }
    out.external_ttl = min_ttl(out.external_ttl, chased.external_ttl);
    chased
}

fn answer_internally<'a>(
    inner: &RecordQuery<'a>,
    name: &QName,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> ChaseResult<'a> {
    let mut found = Answer { unresolved_names: std::mem::take(&mut out.unresolved_names), ..Answer::default() };
    let resolution = resolve_alias(name, inner, context, picker, &mut found);
    out.unresolved_names = std::mem::take(&mut found.unresolved_names);
    out.is_for_subnet |= found.is_for_subnet;
    out.followed_own_names.append(&mut found.followed_own_names);
    out.take_needs_of(&mut found);
    if found.failure.is_some() {
        return ChaseResult::new(Vec::new(), rcode::SERVFAIL, None);
    }
    let source = &resolution.answering().context;
    if source.stale_seconds.is_some() {
        found.external_ttl = Some(source.cap_ttl(found.external_ttl.unwrap_or(u32::MAX)));
    }
    if found.truncation_style == TruncationStyle::Service && !context.config.policy.is_rfc_mode() {
        truncate_inner(&mut found, inner.owner_wire, context.config);
    }
    let Answer { answers, buffer, rcode, external_ttl, .. } = found;
    let records = answers.into_iter().map(|record| move_owner(record, &buffer, &mut out.buffer)).collect();
    ChaseResult::new(records, rcode, external_ttl)
}

/// Copies an owner stored in the inner answer's buffer into that of the outer answer. Only owners use the buffer here.
fn move_owner<'a>(record: ResourceRecord<'a>, buffer: &[u8], outer_buffer: &mut Vec<u8>) -> ResourceRecord<'a> {
    let RecordName::Parts(head @ RecordBytes::InBuffer(..), tail) = record.owner else { return record };
    let start = outer_buffer.len();
    outer_buffer.extend_from_slice(head.of(buffer));
    ResourceRecord { owner: RecordName::Parts(buffered(start, outer_buffer.len()), tail), ..record }
}
