//! TXT records that clients have registered by dynamic updates. They may be at any name: at one that has other records,
//! or at one that exists only for them, as `_acme-challenge.web.service`.

use usher_catalog::Lookup;

use super::{
    context::AnswerContext,
    record_query::RecordQuery,
    response::{Answer, buffered},
};
use crate::{
    update::texts::{TEXTS_NODE, decode_texts, has_texts_below, text_id},
    wire::{
        qname::QName,
        rcode,
        record::{RecordData, ResourceRecord},
        rtype,
    },
};

/// Adds the records at the query's name, or changes NXDOMAIN to NODATA if there are records of this kind at or below
/// it. Only these two cases cost a lookup.
pub(super) fn add<'a>(query: &RecordQuery<'a>, name: &QName, context: &AnswerContext<'a>, out: &mut Answer<'a>) {
    let is_text_query = matches!(query.qtype, rtype::TXT | rtype::ANY);
    let is_denied = out.rcode == rcode::NXDOMAIN;
    if !(is_text_query || is_denied) || out.is_unresolved() {
        return;
    }
    let stored = match context.catalog.node_entry(TEXTS_NODE) {
        Lookup::Found(stored) if context.read_scope.may_read_node(TEXTS_NODE) => stored,
        Lookup::Found(_) | Lookup::Absent => return,
        // Any name may have such records, and resolvers cache NXDOMAIN for all types and subdomains (RFC 8020). So
        // fetch them before denying the name.
        Lookup::NotLoaded(key) => return out.need_subscription(context, key),
    };
    let Some(id) = text_id(name, context.config) else { return };
    let Some(check) = stored.check(id) else {
        if is_denied && has_texts_below(stored, id) {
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
