//! Records made from the metadata of instances and nodes, as SVCB and HTTPS, TLSA and SSHFP.
//!
//! Other queries are not slowed down: metadata is read only for queries of these types, and for names below a service's
//! that match no tag.
//!
//! | name | records |
//! |---|---|
//! | `web.service` | SVCB, HTTPS, SSHFP |
//! | `_443._tcp.web.service` | TLSA of the instances at that port |
//! | `_8443._https.web.service`, `_8443._foo.web.service` | HTTPS; SVCB |
//! | `n1.node`, `_443._tcp.n1.node` | SSHFP; TLSA of the node and of the instances at its port, because SRV targets are node names (RFC 7673) |

use std::{collections::BTreeSet, sync::Arc};

use usher_catalog::{Lookup, NodeEntry, ServiceInstance};
use usher_model::Service;

use super::{
    InstancePicker,
    context::AnswerContext,
    ede::info_code,
    instance_records::ServiceLookup,
    metadata::{self, MetadataRecordCache, SvcParams},
    negative::answer_nodata,
    port_prefix::{PortPrefix, listens_on},
    record_query::RecordQuery,
    response::{Answer, TruncationStyle, buffered},
};
use crate::{
    record_types::by_code,
    wire::{
        name::{RecordBytes, RecordName},
        record::{RecordData, ResourceRecord, Svcb},
        rtype,
    },
};

/// The metadata key that the instance lacks for a record of type `qtype`. For explanations.
pub(crate) fn missing_metadata(instance: &ServiceInstance, qtype: u16) -> Option<&'static str> {
    let node = instance.service.address.is_empty().then_some(&instance.node.meta);
    let cache = MetadataRecordCache::new([(0, &instance.service.meta, node)].into_iter());
    let records = cache.of(0);
    let (has, key) = match qtype {
        rtype::SVCB | rtype::HTTPS => (records.is_some_and(|records| records.svc_params.is_some()), metadata::ALPN_KEY),
        _ => {
            let has = records.is_some_and(|records| records.of_type(qtype).next().is_some());
            (has, metadata::metadata_key_at_names(qtype)?)
        }
    };
    (!has).then_some(key)
}

impl<'a> ServiceLookup<'a, '_> {
    /// Answers with the records of the query's type. Returns false if no instance has any.
    pub(super) fn answer_from_metadata(&self, picker: &mut InstancePicker, out: &mut Answer<'a>) -> bool {
        let Some(cache) = self.rendered_service.metadata_records().filter(|cache| !cache.is_empty()) else {
            return false;
        };
        match self.query.qtype {
            rtype::SVCB | rtype::HTTPS => self.add_service_bindings(cache, picker, out),
            _ => self.add_distinct_records(cache, picker, out),
        }
        out.is_incomplete || !out.answers.is_empty()
    }

    /// Answers with the records that the selected instances have at the prefix.
    pub(super) fn answer_at_prefix(&self, prefix: PortPrefix<'_>, picker: &mut InstancePicker, out: &mut Answer<'a>) {
        let Some(cache) = self.rendered_service.metadata_records() else { return };
        match prefix.rtype() {
            Some(qtype) if qtype != self.query.qtype => {}
            Some(rtype::TLSA) => self.add_distinct_records(cache, picker, out),
            Some(_) => self.add_service_bindings(cache, picker, out),
            None => {}
        }
    }

    /// Adds the distinct records of the query's type. A client rejects servers whose record is missing, so all records
    /// are sent, or TC is set.
    fn add_distinct_records(&self, cache: &'a MetadataRecordCache, picker: &mut InstancePicker, out: &mut Answer<'a>) {
        out.truncation_style = TruncationStyle::Generic;
        picker.seen.clear();
        for at in 0.. {
            let Some(rendered) = self.pick(at, picker) else { break };
            for index in cache.of(rendered.index).into_iter().flat_map(|records| records.of_type(self.query.qtype)) {
                if !picker.seen.insert(index.into()) {
                    continue;
                }
                if out.answers.len() >= self.query.list_max() {
                    return;
                }
                let data = RecordData::Raw(self.query.qtype, RecordBytes::Borrowed(cache.data(index)));
                out.answers.push(ResourceRecord { owner: self.query.owner, ttl: self.ttl, data });
            }
        }
    }

    /// Adds SVCB or HTTPS records (RFC 9460).
    fn add_service_bindings(&self, cache: &'a MetadataRecordCache, picker: &mut InstancePicker, out: &mut Answer<'a>) {
        // Targets and addresses are those of SRV records. External names are not resolved for them.
        let query = RecordQuery { qtype: rtype::SRV, may_recurse: false, may_ask_host_resolvers: false, ..*self.query };
        let srv_lookup = ServiceLookup { query: &query, ..*self };
        picker.seen.clear();
        for at in 0.. {
            let Some(rendered) = self.pick(at, picker) else { break };
            let Some(params) = cache.of(rendered.index).and_then(|records| records.svc_params.as_ref()) else {
                continue;
            };
            if !picker.seen.insert(self.srv_key(*rendered)) {
                continue;
            }
            let answers = out.answers.len();
            if answers >= self.query.answers_max {
                out.is_incomplete = true;
                break;
            }
            srv_lookup.add_srv_and_addresses(rendered, picker, out);
            let Some(ResourceRecord { data, .. }) = out.answers.get_mut(answers) else { continue };
            if let RecordData::Srv(srv) = *data {
                let port = params.port.unwrap_or(srv.port);
                // Priority 0 would make the record an alias.
                let priority = srv.priority.max(1);
                let SvcParams { before_port, after_port, .. } = params;
                *data = RecordData::Svcb(Svcb {
                    rtype: self.query.qtype,
                    priority,
                    target: in_lower_case(srv.target, self.query.owner_wire, &mut out.buffer),
                    params_before_port: before_port,
                    port,
                    params_after_port: after_port,
                });
            }
        }
    }
}

/// Validators differ on whether they fold the target of an SVCB record before they verify its signature.
fn in_lower_case<'a>(name: RecordName<'a>, question: &[u8], buffer: &mut Vec<u8>) -> RecordName<'a> {
    let (head, tail) = name.pieces(question, buffer);
    if !head.iter().chain(tail).any(u8::is_ascii_uppercase) {
        return name;
    }
    let labels = [head, tail].concat().to_ascii_lowercase();
    let start = buffer.len();
    buffer.extend(labels);
    RecordName::Parts(buffered(start, buffer.len()), &[])
}

/// Answers with the records of the query's type from the node's metadata. Returns false if it has none.
pub(super) fn answer_node<'a>(
    entry: &NodeEntry,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    out: &mut Answer<'a>,
) -> bool {
    let Some(source) = by_code(query.qtype).zip(metadata::metadata_key_at_names(query.qtype)) else { return false };
    let records: BTreeSet<Vec<u8>> = metadata::parse_records(&entry.node.meta, source).flatten().collect();
    add_records(&records, query, context, out);
    !records.is_empty()
}

/// Answers for a port prefix before a node's name with the TLSA records of the node and of the instances at its
/// address. Returns false if there are none.
pub(super) fn answer_below_node<'a>(
    name: &str,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    out: &mut Answer<'a>,
) -> bool {
    let Some((prefix, node)) = PortPrefix::split_node_name(name).filter(|(prefix, _)| prefix.is_for_tlsa()) else {
        return false;
    };
    let entry = match context.catalog.node_entry(node) {
        Lookup::Found(entry) if context.read_scope.may_read_node(node) => entry,
        Lookup::Found(_) | Lookup::Absent => return false,
        Lookup::NotLoaded(key) => {
            out.need_subscription(context, key);
            return true;
        }
    };
    let is_critical = |id: &str| entry.checks_of(id).any(|check| check.is_critical());
    let is_at_node = |service: &&Arc<Service>| {
        service.address.is_empty()
            && prefix.port.is_none_or(|port| listens_on(service, port))
            && !is_critical("")
            && !is_critical(&service.id)
            && context.read_scope.may_read_service(&service.name)
    };
    let Some(source) = by_code(rtype::TLSA).and_then(|entry| Some((entry, entry.metadata_key()?))) else {
        return false;
    };
    let metas = entry.services.iter().filter(is_at_node).map(|service| &service.meta).chain([&entry.node.meta]);
    let records: BTreeSet<Vec<u8>> = metas.flat_map(|meta| metadata::parse_records(meta, source)).flatten().collect();
    if records.is_empty() {
        return false;
    }
    if prefix.rtype() == Some(query.qtype) {
        add_records(&records, query, context, out);
    } else {
        out.set_ede(info_code::OTHER, format_args!("the name has only TLSA records, or names below it have"));
        answer_nodata(query, context, out);
    }
    true
}

/// Adds records of the query's type.
fn add_records<'a>(
    records: &BTreeSet<Vec<u8>>,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    out: &mut Answer<'a>,
) {
    let ttl = context.cap_ttl(context.config.node_ttl());
    for data in records {
        let start = out.buffer.len();
        out.buffer.extend_from_slice(data);
        let data = RecordData::Raw(query.qtype, buffered(start, out.buffer.len()));
        out.answers.push(ResourceRecord { owner: query.owner, ttl, data });
    }
}
