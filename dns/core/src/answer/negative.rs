//! Negative answers: denials with the zone's SOA record (RFC 2308 section 2), and refusals.
//!
//! In RFC mode the serial is the catalog's applied index, so that it grows exactly when the catalog changes. In Consul
//! mode it is the current time.

use super::{context::AnswerContext, ede::info_code, record_query::RecordQuery, response::Answer};
use crate::{
    answer_config::AnswerConfig,
    wire::{
        name::{RecordBytes, RecordName},
        rcode,
        record::{RecordData, ResourceRecord, Soa},
    },
};

/// The first label of the name with the addresses of all servers.
pub(super) const NS_HOST: &[u8] = b"\x02ns";

/// The SOA record of the zone `origin`. Its TTL is that of negative answers.
pub(super) fn soa<'a>(origin: RecordName<'a>, context: &AnswerContext<'a>) -> ResourceRecord<'a> {
    let config = context.config;
    let timers = config.policy.soa;
    let mname = config.name_servers().first().map(|name| RecordName::lent(name, &[]));
    let data = RecordData::Soa(Soa {
        mname: mname.unwrap_or_else(|| RecordName::lent(NS_HOST, config.domain().wire())),
        rname: RecordName::lent(b"\x0ahostmaster", config.domain().wire()),
        serial: if config.policy.is_rfc_mode() { serial(origin, context) } else { context.now },
        timers: [timers.refresh, timers.retry, timers.expire, timers.min_ttl],
    });
    ResourceRecord { owner: origin, ttl: timers.min_ttl, data }
}

/// The serial of the published version if the zone can be transferred, else the low 32 bits of the applied index.
/// Serials are compared modulo 2^32 (RFC 1982).
fn serial(origin: RecordName<'_>, context: &AnswerContext<'_>) -> u32 {
    let zone = match origin {
        RecordName::Parts(RecordBytes::Borrowed(labels), []) => context.config.transferable_zones.at(labels),
        _ => None,
    };
    let low = |index: u64| index as u32;
    match zone {
        Some(zone) => zone.serial().unwrap_or_else(|| low(context.own_catalog().client_index())),
        None => low(context.own_catalog().applied_index()),
    }
}

/// Answers NXDOMAIN with the zone's SOA record. In RFC mode a zone apex and the names above it exist, and get NOERROR.
pub(super) fn answer_nxdomain<'a>(query: &RecordQuery<'a>, context: &AnswerContext<'a>, out: &mut Answer<'a>) {
    if !(context.config.policy.is_rfc_mode() && context.config.has_zone_at_or_below(query.owner_wire)) {
        out.rcode = rcode::NXDOMAIN;
    }
    out.authority.push(soa(query.origin, context));
}

/// Answers NODATA: no records, with the zone's SOA record (RFC 2308 2.2).
pub(super) fn answer_nodata<'a>(query: &RecordQuery<'a>, context: &AnswerContext<'a>, out: &mut Answer<'a>) {
    out.authority.push(soa(query.origin, context));
}

/// Forwards an external name to the recursors, if the client sets RD (RFC 1034 section 4.3.1).
pub(super) fn answer_external_name(query: &RecordQuery<'_>, config: &AnswerConfig, out: &mut Answer<'_>) {
    out.authoritative = false;
    let has_recursors = config.has_recursors_for(query.owner_wire);
    if (query.may_recurse && has_recursors) || config.is_in_zone_file(query.owner_wire) {
        out.forward = true;
        return;
    }
    out.rcode = rcode::REFUSED;
    out.edns = config.policy.is_rfc_mode();
    let domain = &config.policy.domain;
    let reason = if has_recursors { "recursion is not desired (RD)" } else { "there are no recursors" };
    out.set_ede(info_code::NOT_AUTHORITATIVE, format_args!("not a name under {domain:?}, and {reason}"));
}

/// Answers for the DS record of a zone whose parent is external. Without recursion the answer is NODATA (RFC 4035
/// 3.1.4.1).
pub(super) fn answer_parent_side_ds<'a>(query: &RecordQuery<'a>, context: &AnswerContext<'a>, out: &mut Answer<'a>) {
    if query.may_recurse && context.config.has_recursors_for(query.owner_wire) {
        out.authoritative = false;
        out.forward = true;
        return;
    }
    out.set_ede(info_code::OTHER, format_args!("the DS record of a zone is in its parent zone"));
    answer_nodata(query, context, out);
}
