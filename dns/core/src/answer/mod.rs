//! Turns a query and the catalog into records. Pure: no I/O, no clock, no randomness of its own.
//!
//! ```text
//!   DnsRequest ─► query_target ─► service | node | addr | reverse | apex ─► Answer (borrowed data) ─► truncation ─► wire
//!                                    │
//!                      external names that are not in `ExternalNames` are added to `unresolved_names`,
//!                      resolved by `recurse`, and the query is answered again
//! ```
//!
//! The catalog may be partial. Missing parts are added to `needed_subscriptions`, fetched by `serve::async_lookup`, and
//! the query is answered again.
//!
//! Records borrow from the catalog's cache and the configuration. Nothing is copied before the message is written, and
//! in the steady state nothing is allocated: see [`AnswerBuffer`].
//!
//! | rule | where |
//! |---|---|
//! | a name that does not exist: NXDOMAIN; one without records of the type: NOERROR; both with SOA | [`mod@negative`] |
//! | a node without records of the type: NOERROR, in Consul mode without SOA | [`mod@node`] |
//! | RFC mode: negative and unusual answers have an extended DNS error (RFC 8914) | [`mod@ede`] |
//! | RFC mode: service browsing (RFC 6763) | [`mod@dns_sd`] |
//! | RFC mode: records from metadata, as HTTPS, TLSA and SSHFP | [`mod@metadata_records`] |
//! | critical instances are left out, with `only_passing` also warning ones; the order is random, without duplicates | [`mod@service`] |
//! | a name with too few healthy instances may return failing ones | [`fail_open`] |
//! | RFC mode: services with dots in their names | [`dotted_services`] |
//! | prepared queries: selection, nearest first, limit | [`mod@prepared_query`] |
//! | an address that is a host name: CNAME and the records of its target; in RFC mode own names give addresses | [`chase`] |
//! | RFC mode, without RD: external host names give addresses, too, if they can be resolved | [`chase`] |
//! | RFC mode: the response code is that of the last name in a chain of aliases | [`chase`] |
//! | names in another datacenter, and failover: [`RemoteContext`], then `serve::remote_datacenter` answers again | here |
//! | TXT records from metadata (RFC 1464) | [`txt`] |
//! | RFC mode: TXT records from dynamic updates | this module |
//! | SOA and NS at a zone apex, with the servers' addresses | [`mod@apex`] |
//! | entries that the ACL hides do not exist | [`read_scope`] |
//! | PTR: a node with the address, else a service; unknown addresses go to the recursors | [`mod@reverse`] |
//! | names in zone files | [`zone_files`] |
//! | external names go to the recursors; without any, in RFC mode also without RD, the answer is REFUSED | here |

mod apex;
mod chase;
mod context;
mod dns_sd;
pub(crate) mod dotted_services;
pub mod ede;
mod external_names;
pub(crate) mod fail_open;
mod instance_labels;
mod instance_order;
mod instance_picker;
mod instance_records;
pub mod metadata;
mod metadata_records;
mod negative;
mod node;
mod prepared_query;
pub mod read_scope;
mod record_query;
pub(crate) mod registered_instances;
mod rendered;
mod rendered_service;
mod response;
mod reverse;
mod service;
mod service_type;
mod tag_index;
pub mod txt;
mod wan_addresses;
pub(crate) mod without_edns;
mod zone_files;

use std::net::IpAddr;

use usher_catalog::SubscriptionKey;

pub use self::{
    context::{AnswerContext, RemoteContext},
    external_names::{AliasTarget, ExternalData, ExternalNames, ExternalRecord},
    instance_picker::InstancePicker,
    response::{Answer, AnswerBuffer, DatacenterChoice, TruncationStyle},
};
use self::{
    ede::info_code,
    negative::{answer_external_name, answer_nodata, answer_nxdomain, answer_parent_side_ds, soa},
    record_query::{CHASES_MAX, RecordQuery, matches_qtype},
};
pub(crate) use self::{
    instance_labels::matches_label,
    instance_order::has_all_priorities,
    metadata_records::{matches_prefix, missing_metadata},
    rendered::instance_address,
    response::{ShuffledInstances, buffered},
};
use crate::{
    answer_config::AnswerConfig,
    query_target::{QueryTarget, datacenter_in, parse_target},
    update::texts::{TEXTS_NODE, decode_texts, has_texts_below, stored_texts, text_id},
    wire::{
        IN, flag,
        name::{RecordBytes, RecordName},
        qname::QName,
        rcode,
        record::{RecordData, ResourceRecord},
        request::DnsRequest,
        rtype,
    },
};

/// Answers `request` from `client` into `out`, which must be empty. Collects at most `max` answers, because more would
/// not fit.
pub fn answer<'a>(
    request: &'a DnsRequest,
    client: Option<IpAddr>,
    max: usize,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    let config = context.config;
    let is_rfc_mode = config.policy.is_rfc_mode();
    out.authoritative = true;
    out.recursion = config.has_recursors();
    out.edns = true;
    out.wants_ede = is_rfc_mode && request.edns.is_some();
    let query = RecordQuery {
        owner: RecordName::Qname,
        owner_wire: request.qname.wire(),
        qtype: request.qtype,
        origin: origin(&request.qname, request.qtype, config),
        domain: config.answer_domain(config.match_domain(&request.qname)),
        chases_left: CHASES_MAX,
        may_recurse: config.has_recursors() && (request.flags & flag::RD != 0 || !is_rfc_mode),
        replaces_aliases: is_rfc_mode
            && request.flags & flag::RD == 0
            && matches!(request.qtype, rtype::A | rtype::AAAA),
        has_edns: request.edns.is_some(),
        client_ip: request.edns.and_then(|edns| edns.subnet?.ip()).or(client),
        answers_max: max,
    };
    match parse_target(&request.qname, request.qtype, config) {
        QueryTarget::NsHost => apex::answer_ns_host(&query, context, picker, out),
        QueryTarget::Ns => apex::answer_ns(&query, context, picker, out),
        QueryTarget::ExternalName => answer_external_name(&query, config, out),
        QueryTarget::ParentSideDs => answer_parent_side_ds(&query, context, out),
        QueryTarget::Reverse(reversed) => reverse::answer(reversed, &query, &request.qname, context, out),
        QueryTarget::Soa => apex::answer_soa(&query, context, picker, out),
        // An IXFR over UDP gets the current SOA record. The client then connects over TCP if it is newer (RFC 1995
        // section 2).
        QueryTarget::ZoneTransfer
            if request.qtype == rtype::IXFR && config.transferable_zones.at(request.qname.wire()).is_some() =>
        {
            out.answers.push(soa(query.origin, context));
        }
        QueryTarget::ZoneTransfer if is_rfc_mode => {
            out.rcode = rcode::REFUSED;
            out.authoritative = false;
            let words = "zone transfers need TCP or TLS, and dns_config.transfers";
            out.set_ede(info_code::NOT_SUPPORTED, format_args!("{words}"));
        }
        QueryTarget::ZoneTransfer => out.rcode = rcode::NOTIMP,
        QueryTarget::NotAZone => {
            out.rcode = rcode::NOTAUTH;
            out.authoritative = false;
            out.set_ede(info_code::NOT_AUTHORITATIVE, format_args!("this is not a zone of this server"));
        }
        target => {
            answer_own_name(target, &query, &request.qname, context, picker, out);
            if is_rfc_mode {
                add(&query, &request.qname, context, out);
            }
        }
    }
    if out.forward && config.is_in_zone_file(request.qname.wire()) {
        return zone_files::answer(request, context, picker, out);
    }
    if request.qtype == rtype::ANY && config.policy.minimal_any {
        minimize_any(config, out);
    }
    if out.authoritative {
        mark_old_data(context, out);
    }
    // An answer for class ANY is never authoritative (RFC 1035 section 6.2).
    out.authoritative &= request.qclass == IN || !is_rfc_mode;
}

/// Says so if the answer rests on data that may be old, or that the agent has overruled.
fn mark_old_data(context: &AnswerContext<'_>, out: &mut Answer<'_>) {
    let code = if out.rcode == rcode::NXDOMAIN { info_code::STALE_NXDOMAIN_ANSWER } else { info_code::STALE_ANSWER };
    let is_overruled = out.service.is_some_and(|service| context.catalog.is_overruled(service));
    if let Some(seconds) = context.stale_seconds {
        let overruled = if is_overruled { "; corrected by this agent's checks and gossip" } else { "" };
        let open = if out.fails_open { "; the service fails open" } else { "" };
        // Replaces any other reason, because a missing name may exist by now.
        out.ede = None;
        out.set_ede(
            code,
            format_args!("this data is {seconds} s old: no leader or no reachable server since then{overruled}{open}"),
        );
    } else if is_overruled {
        out.set_ede(code, format_args!("after an outage, this agent's checks and gossip overrule the catalog"));
    } else if out.has_instances && context.catalog.is_held_back() {
        out.set_ede(
            code,
            format_args!("most hosts are silent for the servers, which hold back: instances may have failed"),
        );
    } else {
        return;
    }
    out.is_stale = true;
}

/// Replaces the answers to ANY by one small record: the CNAME record if there is one, which is then the only one, else
/// HINFO (RFC 8482 4.2).
fn minimize_any(config: &AnswerConfig, out: &mut Answer<'_>) {
    let Some(first) = out.answers.first().copied() else { return };
    let alias_target = if let RecordData::Cname(RecordName::Parts(RecordBytes::Borrowed(host), _)) = first.data {
        Some(host)
    } else {
        None
    };
    // A host name of our own is replaced by its addresses, not returned as an alias. It has to be resolved first.
    if !out.unresolved_names.is_empty() && alias_target.is_some_and(|host| chase::is_own_host(host, config)) {
        return;
    }
    out.answers.clear();
    out.additional.clear();
    out.unresolved_names.clear();
    // The one record is the complete answer, so TC must not be set.
    out.is_incomplete = false;
    if alias_target.is_some() {
        // The target's response code does not apply, since the target is not followed.
        (out.rcode, out.ede) = (rcode::NOERROR, None);
        return out.answers.push(first);
    }
    out.answers.push(ResourceRecord { owner: RecordName::Qname, ttl: first.ttl, data: RecordData::Hinfo });
}

/// The zone that a name is in: a zone cut, else the domain; in Consul mode always the main domain. A zone's DS record
/// is in its parent zone, if that is one of ours (RFC 4035 3.1.4.1).
fn origin<'a>(name: &QName, qtype: u16, config: &'a AnswerConfig) -> RecordName<'a> {
    if !config.policy.is_rfc_mode() {
        return config.apex();
    }
    if qtype == rtype::DS
        && let Some(parent) = config.parent_zone_of(name)
    {
        return RecordName::lent(parent, &[]);
    }
    if let Some((cut, _)) = config.zone_cut_of(name) {
        return RecordName::lent(cut, &[]);
    }
    config
        .match_domain(name)
        .map_or_else(|| reverse::origin(name), |domain_match| RecordName::lent(domain_match.domain.wire(), &[]))
}

/// Answers for targets under our domains. Also used for own names that addresses refer to.
pub(crate) fn answer_own_name<'a>(
    target: QueryTarget<'_>,
    query: &RecordQuery<'a>,
    name: &QName,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    match target {
        QueryTarget::EmptyNonTerminal => {
            out.set_ede(info_code::OTHER, format_args!("there are names below this one, but it has no records"));
            answer_nodata(query, context, out);
        }
        QueryTarget::Addr(address, other) => answer_spelled_address([Some(address), other], query, name, context, out),
        QueryTarget::EmptyAnswer => {}
        QueryTarget::RemoteNonTerminal
        | QueryTarget::BrowsingDomain { is_local: false }
        | QueryTarget::Node { is_local: false, .. }
        | QueryTarget::PreparedQuery { is_local: false, .. }
        | QueryTarget::Service { is_local: false, .. }
        | QueryTarget::ServiceTypes { is_local: false }
            if out
                .try_redirect(query, context, || datacenter_in(name, context.config).map(DatacenterChoice::Named)) => {}
        QueryTarget::BrowsingDomain { is_local: true } => dns_sd::answer_browsing_domain(query, context, out),
        QueryTarget::ServiceTypes { is_local: true } => dns_sd::answer_service_types(query, context, out),
        QueryTarget::NsHost => apex::answer_ns_host(query, context, picker, out),
        QueryTarget::Node { name, is_local: true } => node::answer(name, query, context, picker, out),
        QueryTarget::Service { name: Some(service), filter, is_local: true } => {
            dotted_services::answer((service, filter), name, query, context, picker, out);
        }
        QueryTarget::Node { is_local: false, .. } if !context.config.policy.is_rfc_mode() => {
            node::answer(None, query, context, picker, out)
        }
        QueryTarget::PreparedQuery { name: Some(name), is_local: true } => {
            prepared_query::answer(name, query, context, picker, out)
        }
        QueryTarget::Node { .. }
        | QueryTarget::RemoteNonTerminal
        | QueryTarget::BrowsingDomain { is_local: false }
        | QueryTarget::PreparedQuery { is_local: false, .. }
        | QueryTarget::Service { is_local: false, .. }
        | QueryTarget::ServiceTypes { is_local: false } => {
            let datacenter = datacenter_in(name, context.config).unwrap_or_default();
            out.set_ede(info_code::OTHER, format_args!("datacenter {datacenter:?} is not known"));
            answer_nxdomain(query, context, out);
        }
        QueryTarget::Service { .. } => {
            out.set_ede(info_code::OTHER, format_args!("this is not a valid name of a service"));
            answer_nxdomain(query, context, out);
        }
        QueryTarget::PreparedQuery { .. } => {
            out.set_ede(info_code::OTHER, format_args!("this is not a valid name of a prepared query"));
            answer_nxdomain(query, context, out);
        }
        QueryTarget::NoMatch(reason) => {
            out.set_ede(info_code::OTHER, format_args!("{reason}"));
            answer_nxdomain(query, context, out);
        }
        // Handled in [`answer`]. A name that an address refers to has none of these targets.
        QueryTarget::NotAZone
        | QueryTarget::Ns
        | QueryTarget::ExternalName
        | QueryTarget::ParentSideDs
        | QueryTarget::Reverse(_)
        | QueryTarget::Soa
        | QueryTarget::ZoneTransfer => answer_nxdomain(query, context, out),
    }
}

/// Answers with the addresses in an `.addr.` name. Consul mode returns them for every type, and the owner is the name
/// under the main domain in lower case.
fn answer_spelled_address<'a>(
    addresses: [Option<IpAddr>; 2],
    query: &RecordQuery<'a>,
    name: &QName,
    context: &AnswerContext<'a>,
    out: &mut Answer<'a>,
) {
    let ttl = context.config.node_ttl();
    if context.config.policy.is_rfc_mode() {
        let has_qtype = |address: &IpAddr| matches_qtype(*address, query.qtype, context.config);
        let records = addresses.into_iter().flatten().filter(has_qtype);
        out.answers.extend(records.map(|address| ResourceRecord {
            owner: query.owner,
            ttl,
            data: RecordData::address(address),
        }));
        if out.answers.is_empty() {
            out.set_ede(info_code::OTHER, format_args!("the name has no address of this type"));
            answer_nodata(query, context, out);
        }
        return;
    }
    let ([Some(address), _], Some(domain_match)) = (addresses, context.config.match_domain(name)) else { return };
    let start = out.buffer.len();
    for at in 0..domain_match.labels_before {
        let label = name.label(at);
        out.buffer.push(u8::try_from(label.len()).unwrap_or(0));
        out.buffer.extend_from_slice(label);
    }
    let owner = RecordName::Parts(buffered(start, out.buffer.len()), context.config.domain().wire());
    out.answers.push(ResourceRecord { owner, ttl, data: RecordData::address(address) });
}

// TXT records that clients have registered by dynamic updates. They may be at any name: at one that has other records,
// or at one that exists only for them, as `_acme-challenge.web.service`.

/// Adds the records at the query's name, or changes NXDOMAIN to NODATA if there are records of this kind at or below
/// it. Only these two cases cost a lookup.
fn add<'a>(query: &RecordQuery<'a>, name: &QName, context: &AnswerContext<'a>, out: &mut Answer<'a>) {
    let is_text_query = matches!(query.qtype, rtype::TXT | rtype::ANY);
    let is_denied = out.rcode == rcode::NXDOMAIN;
    if !(is_text_query || is_denied) || out.other_datacenter.is_some() || !out.needed_subscriptions.is_empty() {
        return;
    }
    if !context.catalog.is_node_loaded(TEXTS_NODE) {
        // Any name may have such records, and resolvers take NXDOMAIN for all of its types and all names below it.
        out.need_subscription(SubscriptionKey::Node(TEXTS_NODE.to_owned()));
        return;
    }
    if context.catalog.node_entry(TEXTS_NODE).is_none() || !context.read_scope.may_read_node(TEXTS_NODE) {
        return;
    }
    let Some(id) = text_id(name, context.config) else { return };
    let Some(check) = stored_texts(context.catalog, id) else {
        if is_denied && has_texts_below(context.catalog, id) {
            out.rcode = rcode::NOERROR;
        }
        return;
    };
    if is_denied {
        out.rcode = rcode::NOERROR;
    }
    if !is_text_query || out.answers.iter().any(|record| matches!(record.data, RecordData::Cname(_))) {
        return;
    }
    // All records of an RRset have the same TTL (RFC 2181 5.2).
    let ttl = out.answers.iter().find(|record| matches!(record.data, RecordData::Txt(_))).map(|record| record.ttl);
    let ttl = ttl.unwrap_or_else(|| context.cap_ttl(context.config.node_ttl()));
    let Answer { answers, buffer, authority, ede, .. } = out;
    let mut texts = Vec::new();
    decode_texts(check, buffer, |start, end| texts.push(buffered(start, end)));
    for text in texts {
        // Metadata may give the same record (RFC 2181 section 5).
        let is_same = |record: &ResourceRecord<'_>| match record.data {
            RecordData::Txt(other) => other.of(buffer) == text.of(buffer),
            _ => false,
        };
        if !answers.iter().any(is_same) {
            answers.push(ResourceRecord { owner: query.owner, ttl, data: RecordData::Raw(rtype::TXT, text) });
        }
    }
    if !answers.is_empty() {
        authority.clear();
        *ede = None;
    }
}
