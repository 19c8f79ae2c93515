//! Answers for nodes: address and metadata.

use usher_catalog::Lookup;

use super::{
    InstancePicker,
    chase::{self, ChaseResult},
    context::AnswerContext,
    ede::info_code,
    metadata_records,
    negative::{answer_nodata, answer_nxdomain},
    record_query::{RecordQuery, matches_qtype},
    rendered::{AddressFamily, RenderedAddress, RenderedNode},
    response::Answer,
};
use crate::wire::{
    name::{RecordBytes, RecordName},
    rcode,
    record::{RecordData, ResourceRecord},
    rtype,
};

/// Answers for the node `name`. `None` is a name that no node can have. Consul mode gives an empty answer to types that
/// nodes never have, whether the node exists or not.
pub(super) fn answer<'a>(
    name: Option<&str>,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    let is_rfc_mode = context.config.policy.is_rfc_mode();
    if !is_rfc_mode && !matches!(query.qtype, rtype::A | rtype::AAAA | rtype::ANY | rtype::TXT) {
        return;
    }
    if !context.read_scope.is_decided(out) {
        return;
    }
    let entry = match name.map_or(Lookup::Absent, |name| context.catalog.node_entry(name)) {
        Lookup::Found(entry) if context.read_scope.may_read_node(&entry.node.name) => Some(entry),
        Lookup::Found(_) | Lookup::Absent => None,
        Lookup::NotLoaded(key) => return out.need_subscription(context, key),
    };
    let Some(entry) = entry else {
        let name = name.unwrap_or_default();
        if is_rfc_mode && metadata_records::answer_below_node(name, query, context, out) {
            return;
        }
        if !context.read_scope.may_read_node(name) {
            out.set_ede(info_code::PROHIBITED, format_args!("this agent's DNS has no permission to read this node"));
            return answer_nxdomain(query, context, out);
        }
        if is_rfc_mode && context.catalog.has_nodes_below(name) {
            out.set_ede(
                info_code::OTHER,
                format_args!("there are nodes whose names end in {name:?}, but no node {name:?}"),
            );
            return answer_nodata(query, context, out);
        }
        out.set_ede(info_code::OTHER, format_args!("no node {name:?}"));
        return answer_nxdomain(query, context, out);
    };
    let Some(rendered) = RenderedNode::of(entry, context.address_style()) else {
        // Another type is in the entry's cache: a bug.
        out.rcode = rcode::SERVFAIL;
        return;
    };
    let may_be_metadata = is_rfc_mode && !matches!(query.qtype, rtype::A | rtype::AAAA | rtype::ANY | rtype::TXT);
    if may_be_metadata && metadata_records::answer_node(entry, query, context, out) {
        return;
    }
    if query.qtype != rtype::TXT {
        let (records, rcode) = address_records(rendered, query, context, picker, out);
        out.answers.extend(records);
        if is_rfc_mode && rcode != rcode::NOERROR {
            out.set_final_rcode(rcode);
        }
    }
    let in_answer = matches!(query.qtype, rtype::ANY | rtype::TXT);
    if in_answer || (context.config.policy.node_meta_txt && !(is_rfc_mode && out.answers.is_empty())) {
        let section = if in_answer { &mut out.answers } else { &mut out.additional };
        for data in rendered.txt() {
            let data = RecordData::Txt(RecordBytes::Borrowed(data));
            section.push(ResourceRecord { owner: query.owner, ttl: context.config.node_ttl(), data });
        }
    }
    if is_rfc_mode && out.answers.is_empty() {
        out.set_ede(info_code::OTHER, format_args!("node {:?} has no record of this type", entry.node.name));
        answer_nodata(query, context, out);
    }
}

/// The node's address as records of `query.owner`: an address of the query's family, or an alias with the records of
/// its target. Also returns the response code of the last name.
pub(super) fn address_records<'a>(
    rendered: &'a RenderedNode,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) -> (impl Iterator<Item = ResourceRecord<'a>> + use<'a>, u8) {
    let record = |data| ResourceRecord { owner: query.owner, ttl: context.cap_ttl(context.config.node_ttl()), data };
    let (first, chased) = match rendered.address(AddressFamily::of(query.qtype)) {
        RenderedAddress::Node(address) | RenderedAddress::Other(address) => {
            let has_qtype = matches_qtype(address, query.qtype, context.config);
            (has_qtype.then(|| record(RecordData::address(address))), ChaseResult::default())
        }
        RenderedAddress::HostName(host) => {
            let host = rendered.bytes(host);
            let ttl = chase::alias_ttl(context.config.node_ttl(), context);
            let alias = ResourceRecord { ttl, ..record(RecordData::Cname(RecordName::lent(host, &[]))) };
            let chased = chase::chase(host, query, context, picker, out);
            match query.replaces_aliases && !chased.is_own_name {
                false => (Some(alias), chased),
                true if chase::has_address(host, &chased, query, context, picker, out) => {
                    (None, chased.into_addresses_of(query.owner, context.config.node_ttl()))
                }
                true => (Some(alias), ChaseResult::default()),
            }
        }
        RenderedAddress::Invalid => (None, ChaseResult::default()),
    };
    // The alias itself is the complete answer to a CNAME query.
    let rcode = if query.qtype == rtype::CNAME { rcode::NOERROR } else { chased.rcode };
    (first.into_iter().chain(chased.records), rcode)
}
