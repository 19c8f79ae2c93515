//! Answers for `.addr.` names, which have their addresses in hex.

use std::net::IpAddr;

use usher_invariant::DebugUnwrap as _;

use super::{
    context::AnswerContext,
    ede::info_code,
    negative::answer_nodata,
    record_query::{RecordQuery, matches_qtype},
    response::{Answer, buffered},
};
use crate::wire::{
    name::RecordName,
    qname::QName,
    record::{RecordData, ResourceRecord},
};

/// Answers with the addresses in an `.addr.` name. Consul mode returns them for every type, and the owner is the name
/// under the main domain in lower case.
pub(super) fn answer<'a>(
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
        out.buffer.push(u8::try_from(label.len()).debug_unwrap());
        out.buffer.extend_from_slice(label);
    }
    let owner = RecordName::Parts(buffered(start, out.buffer.len()), context.config.domain().wire());
    out.answers.push(ResourceRecord { owner, ttl, data: RecordData::address(address) });
}
