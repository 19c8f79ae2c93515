//! Turns a query and the catalog into records. Pure: no I/O, no clock, no randomness of its own.
//!
//! ```text
//!   DnsRequest ─► query_target ─► resolve ─► selection ─► Answer (borrowed data) ─► truncation ─► wire
//!                      └► reverse | apex | zone_files ──────┘
//! ```
//!
//! Data may be missing: parts of a partial catalog, or external names that are not in `ExternalNames`. The answer then names
//! a lookup. `serve::async_lookup` does it, and the query is answered again.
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
//! | which instances are returned, and in which order: health, priority, weight, draining, zones | [`selection`] |
//! | RFC mode: services with dots in their names | [`dotted_services`] |
//! | RFC mode: stable names of instances, whatever their health | [`stable_instances`], [`stable_records`] |
//! | prepared queries: selection, nearest first, limit | [`mod@prepared_query`] |
//! | an address that is a host name: CNAME and the records of its target; in RFC mode own names give addresses | [`chase`] |
//! | RFC mode: an address that is the name of the instance's node gives addresses | [`node_host_name`] |
//! | RFC mode, without RD: external host names give addresses, too, if they can be resolved | [`chase`] |
//! | RFC mode: the response code is that of the last name in a chain of aliases | [`chase`] |
//! | names in another datacenter, and failover | [`mod@resolve`], [`failover`] |
//! | TXT records from metadata (RFC 1464) | [`txt`] |
//! | RFC mode: TXT records from dynamic updates | [`registered_texts`] |
//! | SOA and NS at a zone apex, with the servers' addresses | [`mod@apex`] |
//! | entries that the ACL hides do not exist | [`read_scope`] |
//! | PTR: a node with the address, else a service; unknown addresses go to the recursors | [`mod@reverse`] |
//! | names in zone files | [`zone_files`] |
//! | external names go to the recursors; without any, in RFC mode also without RD, the answer is REFUSED | here |
//!
//! Whether a name exists does not depend on the queried type: after NXDOMAIN, resolvers conclude that no name exists
//! below it (RFC 8020).

mod address_style;
mod apex;
mod chase;
mod context;
mod dns_sd;
pub(crate) mod dotted_services;
pub mod ede;
mod external_names;
mod failover;
mod instance_labels;
mod instance_name;
mod instance_picker;
mod instance_records;
mod label_lookup;
pub mod metadata;
mod metadata_records;
mod negative;
mod node;
mod node_host_name;
mod port_prefix;
mod prepared_query;
pub mod read_scope;
mod record_query;
pub(crate) mod registered_instances;
mod registered_texts;
mod rendered;
mod rendered_service;
mod resolve;
mod response;
mod reverse;
pub(crate) mod selection;
mod service;
mod service_type;
pub(crate) mod single_instances;
mod spelled_address;
pub(crate) mod stable_instances;
mod stable_labels;
mod stable_records;
mod tag_index;
pub mod txt;
mod visible_metadata;
mod wan_addresses;
pub(crate) mod without_edns;
mod zone_files;

use std::net::IpAddr;

pub use self::{
    context::{AnswerContext, DatacenterDiscovery, DatacenterView, DatacenterViews, RemoteContext},
    external_names::{AliasTarget, ExternalData, ExternalNames, ExternalRecord},
    instance_picker::InstancePicker,
    record_query::AnswerLimit,
    resolve::NameResolution,
    response::{Answer, AnswerBuffer, TruncationStyle},
};
use self::{
    ede::info_code,
    negative::{answer_external_name, answer_parent_side_ds, soa},
    record_query::{MAX_CHASES, RecordQuery},
};
pub(crate) use self::{
    instance_labels::matches_label,
    instance_name::SelectedService,
    metadata_records::missing_metadata,
    node_host_name::NodeHostName,
    rendered::SrvRank,
    rendered_service::RenderedInstance,
    resolve::DatacenterResult,
    response::{ShuffledInstances, buffered},
    stable_instances::StableInstances,
};
use crate::{
    answer_config::AnswerConfig,
    query_target::QueryTarget,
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

/// Answers `request` from `client` into `out`, which must be empty.
pub fn answer<'a>(
    request: &'a DnsRequest,
    client: Option<IpAddr>,
    limit: AnswerLimit,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> NameResolution<'a> {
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
        chases_left: MAX_CHASES,
        may_recurse: config.has_recursors() && (request.flags & flag::RD != 0 || !is_rfc_mode),
        may_ask_host_resolvers: is_rfc_mode && request.flags & flag::RD != 0 && config.policy.recursors.is_empty(),
        replaces_aliases: is_rfc_mode
            && request.flags & flag::RD == 0
            && matches!(request.qtype, rtype::A | rtype::AAAA),
        has_edns: request.edns.is_some(),
        client_ip: request.edns.and_then(|edns| edns.subnet?.ip()).or(client),
        answers_max: limit.answers_max,
        records_max: limit.records_max,
        is_sample: limit.is_sample && matches!(request.qtype, rtype::A | rtype::AAAA),
    };
    let parsed = context.parse_name(&request.qname, request.qtype);
    let mut resolution = None;
    match parsed.target {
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
        _ => resolution = Some(resolve::resolve(parsed, &request.qname, &query, context, picker, out)),
    }
    if let Some(resolution) = resolution.as_ref().filter(|_| is_rfc_mode) {
        registered_texts::add(&query, &request.qname, &resolution.named.context, out);
    }
    let resolution = resolution.unwrap_or_else(|| NameResolution::in_context(*context));
    if out.forward && config.is_in_zone_file(request.qname.wire()) {
        zone_files::answer(request, context, picker, out);
        return resolution;
    }
    if request.qtype == rtype::ANY && config.policy.minimal_any {
        minimize_any(config, out);
    }
    if out.authoritative {
        mark_old_data(&resolution.answering().context, out);
    }
    // An answer for class ANY is never authoritative (RFC 1035 section 6.2).
    out.authoritative &= request.qclass == IN || !is_rfc_mode;
    resolution
}

/// Enters the pipeline again, for a name of our own that an answer refers to.
fn resolve_alias<'a>(
    name: &QName,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> NameResolution<'a> {
    let parsed = context.parse_name(name, query.qtype);
    picker.nested(|picker| resolve::resolve(parsed, name, query, context, picker, out))
}

/// Adds an extended DNS error if the answer is based on stale or locally corrected data.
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
    } else if out.has_instances && context.catalog.is_held_back() {
        out.set_ede(code, format_args!("the servers cannot reach most hosts and hold back: instances may have failed"));
    } else if is_overruled {
        out.set_ede(code, format_args!("after an outage, this agent's checks and gossip override the catalog"));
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
