//! DNS-based service discovery (RFC 6763): the domain to browse, service types, instances, and the records of an
//! instance.
//!
//! ```text
//!   b._dns-sd._udp.consul ─► service.consul              _services._dns-sd._udp.service.consul ─► _web._tcp.service.consul
//!   _web._tcp.service.consul ─► web1._web._tcp.service.consul ─► SRV, TXT
//! ```
//!
//! All names in the answers end in the domain of the query, in the same case.

use std::collections::HashSet;

use usher_invariant::DebugUnwrap as _;

use super::{
    InstancePicker,
    context::AnswerContext,
    ede::info_code,
    instance_records::{DrawnInstance, ServiceLookup},
    negative::answer_nodata,
    record_query::RecordQuery,
    response::{Answer, TruncationStyle, buffered},
    service_type::{is_subtype, labels_after},
};
use crate::wire::{
    MAX_LABEL, MAX_NAME,
    name::{RecordBytes, RecordName},
    qname::has_no_escapes,
    record::{RecordData, ResourceRecord},
    rtype,
};

/// Maximum number of instances whose records are sent along with the PTR records.
const MAX_ALONG: usize = 64;
/// Labels of `_services._dns-sd._udp` and similar names.
const BEFORE_DOMAIN: usize = 3;
/// The TXT data of an instance without metadata (RFC 6763 6.1).
const NO_TEXT: &[u8] = b"\0";

/// Answers with the domain to browse.
pub(super) fn answer_browsing_domain<'a>(query: &RecordQuery<'a>, context: &AnswerContext<'a>, out: &mut Answer<'a>) {
    let domain = labels_after(query.owner_wire, BEFORE_DOMAIN);
    let has_service_label = domain.get(..8).is_some_and(|label| label.eq_ignore_ascii_case(b"\x07service"));
    let name = RecordName::joined(if has_service_label { b"" } else { b"\x07service" }, domain);
    if let Some(name) = name.filter(|_| is_ptr_query(query)) {
        out.answers.push(ResourceRecord {
            owner: query.owner,
            ttl: context.config.node_ttl(),
            data: RecordData::Ptr(name),
        });
        return;
    }
    out.set_ede(info_code::OTHER, format_args!("the name has only a PTR record"));
    answer_nodata(query, context, out);
}

/// Answers with the types of all services, whatever their health. Services whose names are not valid labels are left
/// out: DNS queries for them are impossible.
pub(super) fn answer_service_types<'a>(query: &RecordQuery<'a>, context: &AnswerContext<'a>, out: &mut Answer<'a>) {
    if !is_ptr_query(query) {
        out.set_ede(info_code::OTHER, format_args!("the name has only PTR records"));
        return answer_nodata(query, context, out);
    }
    if !context.read_scope.is_decided(out) {
        return;
    }
    let names = match context.catalog.sorted_service_names() {
        Ok(names) => names,
        Err(subscription_key) => return out.need_subscription(context, subscription_key),
    };
    let domain = labels_after(query.owner_wire, BEFORE_DOMAIN);
    let ttl = context.cap_ttl(context.config.node_ttl());
    let is_listed = |name: &&str| {
        name.len() < MAX_LABEL && has_no_escapes(name.as_bytes()) && context.read_scope.may_read_service(name)
    };
    for name in names.iter().filter(is_listed).take(query.list_max()) {
        let start = out.buffer.len();
        out.buffer.push(u8::try_from(name.len() + 1).debug_unwrap());
        out.buffer.push(b'_');
        out.buffer.extend_from_slice(name.as_bytes());
        out.buffer.extend_from_slice(b"\x04_tcp");
        if out.buffer.len() - start + domain.len() >= MAX_NAME {
            out.buffer.truncate(start);
            continue;
        }
        let name = RecordName::Parts(buffered(start, out.buffer.len()), domain);
        out.answers.push(ResourceRecord { owner: query.owner, ttl, data: RecordData::Ptr(name) });
    }
    if out.answers.is_empty() {
        out.set_ede(info_code::OTHER, format_args!("there are no services, or this agent's DNS may not read them"));
        answer_nodata(query, context, out);
    }
}

fn is_ptr_query(query: &RecordQuery<'_>) -> bool {
    matches!(query.qtype, rtype::PTR | rtype::ANY)
}

impl<'a> ServiceLookup<'a, '_> {
    /// Adds the PTR records of the instances, and as many of their SRV and TXT records as there is room for (RFC 6763
    /// 12.1).
    pub(super) fn add_instance_names(&self, picker: &mut InstancePicker, out: &mut Answer<'a>) {
        out.truncation_style = TruncationStyle::Generic;
        let owner = self.query.owner_wire;
        let service_type = if is_subtype(owner) { labels_after(owner, 2) } else { owner };
        let instance_name = |rendered: DrawnInstance<'_>| {
            RecordName::joined(self.rendered_service.shown_label(*rendered)?, service_type)
        };
        for at in 0.. {
            let Some(rendered) = self.pick(at, picker).filter(|_| out.answers.len() < self.query.list_max()) else {
                break;
            };
            if let Some(name) = instance_name(rendered) {
                out.answers.push(ResourceRecord {
                    owner: self.query.owner,
                    ttl: self.ttl,
                    data: RecordData::Ptr(name),
                });
            }
        }
        for at in 0..MAX_ALONG {
            let Some(rendered) = self.pick(at, picker) else { break };
            if let Some(name) = instance_name(rendered) {
                self.add_instance_records(rendered, name, picker, out);
            }
        }
    }

    /// Adds an instance's SRV, TXT and address records. External names are not resolved for them.
    fn add_instance_records(
        &self,
        rendered: DrawnInstance<'a>,
        owner: RecordName<'a>,
        picker: &mut InstancePicker,
        out: &mut Answer<'a>,
    ) {
        let query =
            RecordQuery { owner, qtype: rtype::SRV, may_recurse: false, may_ask_host_resolvers: false, ..*self.query };
        let instance_lookup = ServiceLookup { query: &query, ..*self };
        let answers = out.answers.len();
        let additional = out.additional.len();
        instance_lookup.add_srv_and_addresses(rendered, picker, out);
        // The SRV record goes before the addresses of its target.
        if let Some(srv_record) = out.answers.get(answers).copied() {
            out.answers.truncate(answers);
            out.additional.insert(additional, srv_record);
        }
        let text = self.text_of(rendered);
        out.additional.push(instance_lookup.description(text));
    }

    /// Answers a query for one instance's name with its SRV and TXT records.
    pub(super) fn answer_instance(&self, picker: &mut InstancePicker, out: &mut Answer<'a>) {
        if matches!(self.query.qtype, rtype::SRV | rtype::ANY) {
            self.add_srv(picker, out);
        }
        if !matches!(self.query.qtype, rtype::TXT | rtype::ANY) {
            return;
        }
        let mut seen = HashSet::new();
        for at in 0.. {
            let Some(rendered) = self.pick(at, picker) else { break };
            let text = self.text_of(rendered);
            if seen.insert(text) {
                out.answers.push(self.description(text));
            }
        }
    }

    fn text_of(&self, rendered: DrawnInstance<'a>) -> &'a [u8] {
        let text = self.context.visible_txt(rendered.rendering, false);
        if text.is_empty() { NO_TEXT } else { text }
    }

    /// The instance's metadata as the TXT record of the query's name.
    fn description(&self, text: &'a [u8]) -> ResourceRecord<'a> {
        ResourceRecord { owner: self.query.owner, ttl: self.ttl, data: RecordData::Txt(RecordBytes::Borrowed(text)) }
    }
}
