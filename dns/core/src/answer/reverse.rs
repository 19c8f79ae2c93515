//! Answers for reverse names: the name of a node with the address, else of a service registered with it, or the
//! stable name of an instance that has chosen its label. Consul mode returns the PTR record for every type.

use std::net::IpAddr;

use usher_catalog::Lookup;
use usher_model::ServiceName;

use super::{
    context::AnswerContext,
    ede::info_code,
    negative::{answer_external_name, answer_nodata, answer_nxdomain, answer_parent_side_ds, soa},
    read_scope::ReadScope,
    record_query::RecordQuery,
    rendered::RenderedNode,
    response::{Answer, buffered},
};
use crate::{
    query_target::ReverseTarget,
    wire::{
        name::{RecordName, encode_name},
        qname::QName,
        rcode,
        record::{RecordData, ResourceRecord},
        rtype,
    },
};

/// Answers with the name of the address.
pub(super) fn answer<'a>(
    reversed: ReverseTarget,
    query: &RecordQuery<'a>,
    name: &QName,
    context: &AnswerContext<'a>,
    out: &mut Answer<'a>,
) {
    let address = if let ReverseTarget::Address(address) = reversed { Some(address) } else { None };
    if let Some(address) = address
        && let Lookup::NotLoaded(key) = context.catalog.node_by_address(address)
    {
        // No server is reachable, and the address is outside the members' networks, so it is probably external.
        let is_external = context.catalog.is_in_other_network(address)
            && query.may_recurse
            && context.config.has_recursors_for(query.owner_wire)
            && context.config.zone_cut_of(name).is_none();
        if is_external {
            return answer_external_name(query, context.config, out);
        }
        return out.need_subscription(context, key);
    }
    if let ReadScope::NeedsSubscription(subscription_key) = context.read_scope {
        return out.need_permissions(subscription_key);
    }
    let is_rfc_mode = context.config.policy.is_rfc_mode();
    match address.and_then(|address| target(address, context, &mut out.buffer)) {
        None if is_rfc_mode => answer_unknown_in_rfc_mode(reversed, query, name, context, out),
        None => answer_unknown_in_consul_mode(query, context, out),
        Some(_) if is_rfc_mode && !matches!(query.qtype, rtype::PTR | rtype::ANY) => {
            out.set_ede(info_code::OTHER, format_args!("a reverse name has only a PTR record"));
            answer_nodata(query, context, out);
        }
        Some((target, ttl)) => {
            let ttl = if is_rfc_mode { context.cap_ttl(ttl) } else { 0 };
            out.answers.push(ResourceRecord { owner: RecordName::Qname, ttl, data: RecordData::Ptr(target) });
            if query.qtype == rtype::SOA {
                out.authority.push(soa(query.origin, context));
            }
        }
    }
}

/// The zone of a reverse name without a zone cut: that of its private network (RFC 6303), else the whole tree's.
pub(super) fn origin<'a>(name: &QName) -> RecordName<'a> {
    let at = |from_end: usize| name.label_count().checked_sub(from_end).map_or(&b""[..], |at| name.label(at));
    let zone: &[u8] = match (at(2), at(3), at(4)) {
        (b"in-addr", b"10", _) => b"\x0210\x07in-addr\x04arpa",
        (b"in-addr", b"127", _) => b"\x03127\x07in-addr\x04arpa",
        (b"in-addr", b"192", b"168") => b"\x03168\x03192\x07in-addr\x04arpa",
        (b"in-addr", ..) => b"\x07in-addr\x04arpa",
        (b"ip6", b"f", b"d") => b"\x01d\x01f\x03ip6\x04arpa",
        (b"ip6", ..) => b"\x03ip6\x04arpa",
        (b"resolver", ..) => b"\x08resolver\x04arpa",
        _ => b"\x04arpa",
    };
    RecordName::lent(zone, &[])
}

/// Answers for an address that the catalog does not have: forwarded to recursors, unless the zone is configured as
/// ours.
fn answer_unknown_in_rfc_mode<'a>(
    reversed: ReverseTarget,
    query: &RecordQuery<'a>,
    name: &QName,
    context: &AnswerContext<'a>,
    out: &mut Answer<'a>,
) {
    if let Some(before) = name.labels_before("resolver.arpa", 2) {
        return answer_resolver_arpa(before, query, name, context, out);
    }
    let may_be_external =
        context.config.has_recursors_for(query.owner_wire) || context.config.is_in_zone_file(query.owner_wire);
    if reversed == ReverseTarget::Other || (may_be_external && context.config.zone_cut_of(name).is_none()) {
        return answer_external_name(query, context.config, out);
    }
    match reversed {
        ReverseTarget::AddressPrefix => {
            out.set_ede(info_code::OTHER, format_args!("a prefix of addresses"));
            answer_nodata(query, context, out);
        }
        ReverseTarget::Address(address) => {
            out.set_ede(info_code::OTHER, format_args!("no node and no service has the address {address}"));
            answer_nxdomain(query, context, out);
        }
        ReverseTarget::Invalid | ReverseTarget::Other => {
            out.set_ede(info_code::OTHER, format_args!("the name is not that of an address"));
            answer_nxdomain(query, context, out);
        }
    }
}

/// Answers for `resolver.arpa`, where clients look for the resolver's encrypted transports (`_dns.resolver.arpa`). Each
/// resolver has this zone itself and never forwards queries for it. It has names, but no records (RFC 9462 section
/// 6.4).
fn answer_resolver_arpa<'a>(
    before: usize,
    query: &RecordQuery<'a>,
    name: &QName,
    context: &AnswerContext<'a>,
    out: &mut Answer<'a>,
) {
    match before {
        0 if query.qtype == rtype::DS => answer_parent_side_ds(query, context, out),
        0 => answer_nodata(query, context, out),
        1 if name.label(0) == b"_dns" => {
            out.set_ede(info_code::OTHER, format_args!("this resolver has no encrypted endpoint"));
            answer_nodata(query, context, out);
        }
        _ => answer_nxdomain(query, context, out),
    }
}

/// The name of the node or service with the address, and the TTL of its records. The address must be loaded.
fn target<'a>(address: IpAddr, context: &AnswerContext<'a>, bytes: &mut Vec<u8>) -> Option<(RecordName<'a>, u32)> {
    let dc_domain = context.config.domain().datacenter_domain();
    if let Lookup::Found(entry) = context.catalog.node_by_address(address)
        && context.read_scope.may_read_node(&entry.node.name)
        && let Some(head) = RenderedNode::of(entry, context.address_style()).and_then(|node| node.name())
    {
        return Some((RecordName::joined(head, dc_domain)?, context.config.node_ttl()));
    }
    // The node's name is empty if a server has sent only the service's name. The server has then checked the permission
    // for the node.
    let may_read = |service: &str, node: &str| {
        context.read_scope.may_read_service(service) && (node.is_empty() || context.read_scope.may_read_node(node))
    };
    let mut name_for = |service: &ServiceName, head: &str, domain: &'a [u8]| {
        let start = bytes.len();
        encode_name(head, bytes).ok()?;
        let fits = bytes.len() - start + domain.len() < crate::wire::MAX_NAME;
        let ttl = context.config.service_ttl(&service.folded());
        fits.then(|| (RecordName::Parts(buffered(start, bytes.len()), domain), ttl))
    };
    if context.config.policy.is_rfc_mode()
        && let Some(member) = context.catalog.member_by_address(address)
        && may_read(&member.service, &member.node)
    {
        // Members compare it with the name that they were given, which has no datacenter.
        let head = format!("{}.{}.instance", member.label, member.service.to_ascii_lowercase());
        return name_for(&member.service, &head, context.config.domain().wire());
    }
    let Lookup::Found(instance) = context.catalog.instance_by_address(address) else { return None };
    let service = &instance.service.name;
    if !may_read(service, &instance.node.name) {
        return None;
    }
    name_for(service, &format!("{service}.service"), dc_domain)
}

/// Forwards an unknown address. Without recursors Consul answers SERVFAIL, as if none had responded.
fn answer_unknown_in_consul_mode(query: &RecordQuery<'_>, context: &AnswerContext<'_>, out: &mut Answer<'_>) {
    out.authoritative = false;
    out.recursion = true;
    if context.config.has_recursors_for(query.owner_wire) {
        out.forward = true;
    } else {
        out.rcode = rcode::SERVFAIL;
    }
}
