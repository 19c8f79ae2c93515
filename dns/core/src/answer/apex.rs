//! Records of a zone apex: SOA and NS.
//!
//! In RFC mode the name servers are always the same in the same order. If no server's name can be that of a host,
//! `ns.<domain>` with the addresses of all servers is the name server, since secondaries refuse a zone without one. In
//! Consul mode any name under the domain has NS records for three random servers.

use rand::seq::SliceRandom as _;
use usher_catalog::Lookup;
use usher_model::Node;

use super::{
    InstancePicker, chase,
    context::AnswerContext,
    negative::{NS_HOST, answer_nodata, soa},
    node,
    read_scope::ReadScope,
    record_query::{MAX_CHASES, RecordQuery, matches_qtype},
    rendered::RenderedNode,
    response::{Answer, buffered},
};
use crate::wire::{
    MAX_LABEL, MAX_NAME,
    name::{RecordName, encode_name},
    record::{RecordData, ResourceRecord},
    rtype,
};

/// The service whose instances are the cluster's servers.
const SERVERS: &str = "consul";
/// Maximum number of NS records in Consul mode.
const MAX_CONSUL_SERVERS: usize = 3;
/// Maximum number of NS records: as many as the root has, and more than a cluster has servers.
const MAX_SERVERS: usize = 13;

/// Answers with the SOA record, and with the NS records and their addresses in the authority and additional sections.
/// For ANY the NS records are answers, too.
pub(super) fn answer_soa<'a>(
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    add_ns_records(query, context, picker, out);
    if query.qtype != rtype::ANY {
        std::mem::swap(&mut out.answers, &mut out.authority);
    }
    out.answers.insert(0, soa(query.origin, context));
}

/// Answers with the NS records and their addresses.
pub(super) fn answer_ns<'a>(
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    add_ns_records(query, context, picker, out);
    if out.answers.is_empty() && context.config.policy.is_rfc_mode() {
        answer_nodata(query, context, out);
    }
}

/// Adds the NS records as answers. There are none before the first server is in the catalog.
fn add_ns_records<'a>(
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    let ttl = context.config.node_ttl();
    let configured = context.config.name_servers();
    if !configured.is_empty() {
        let record =
            |name| ResourceRecord { owner: query.origin, ttl, data: RecordData::Ns(RecordName::lent(name, &[])) };
        out.answers.extend(configured.iter().take(MAX_SERVERS).map(|name| record(name)));
        for name in configured.iter().take(MAX_SERVERS) {
            let any_query = RecordQuery { qtype: rtype::ANY, ..*query };
            let chased = chase::chase_own_name(name, &any_query, context, picker, out);
            out.additional.extend(chased.records);
        }
        return;
    }
    for_each_server(context, picker, out, |node, context, picker, out| {
        if is_host_name(&node.name, context) {
            add_server(node, query, context, picker, out);
        }
    });
    if out.answers.is_empty() && context.config.policy.is_rfc_mode() {
        add_ns_host(query, context, picker, out);
    }
}

/// Adds `ns.<domain>` as the only name server, if there are servers.
fn add_ns_host<'a>(
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    let name = RecordName::lent(NS_HOST, query.domain.wire());
    let ttl = context.config.node_ttl();
    for_each_server(context, picker, out, |node, _, _, out| {
        for address in node.ip_addresses().iter() {
            if !out.additional.iter().any(|record| record.data.is_address(address)) {
                out.additional.push(ResourceRecord { owner: name, ttl, data: RecordData::address(address) });
            }
        }
    });
    if !out.additional.is_empty() {
        out.answers.push(ResourceRecord { owner: query.origin, ttl, data: RecordData::Ns(name) });
    }
}

/// Answers for `ns.<domain>`, the MNAME of the SOA record, with the addresses of all servers.
pub(super) fn answer_ns_host<'a>(
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    for_each_server(context, picker, out, |node, context, _, out| {
        for address in node.ip_addresses().iter().filter(|ip| matches_qtype(*ip, query.qtype, context.config)) {
            let repeated = out.answers.iter().any(|record| record.data.is_address(address));
            if !repeated {
                let data = RecordData::address(address);
                out.answers.push(ResourceRecord { owner: query.owner, ttl: context.config.node_ttl(), data });
            }
        }
    });
    if out.answers.is_empty() && !out.is_unresolved() {
        answer_nodata(query, context, out);
    }
}

/// Calls `take` for each live server in order. In Consul mode the order is random, and it ends after three answers.
fn for_each_server<'a>(
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
    take: impl Fn(&'a Node, &AnswerContext<'a>, &mut InstancePicker, &mut Answer<'a>),
) {
    if let ReadScope::NeedsSubscription(subscription_key) = context.read_scope {
        return out.need_permissions(subscription_key);
    }
    let entry = match context.catalog.service_entry(SERVERS) {
        Lookup::Found(entry) if context.read_scope.may_read_service(SERVERS) => entry,
        Lookup::Found(_) | Lookup::Absent => return,
        Lookup::NotLoaded(key) => return out.need_subscription(context, key),
    };
    let live = if context.config.policy.only_passing { entry.passing() } else { entry.non_critical() };
    let mut servers: Vec<&Node> = live.iter().map(|instance| &*instance.node).collect();
    let is_rfc_mode = context.config.policy.is_rfc_mode();
    if !is_rfc_mode {
        servers.shuffle(&mut picker.rng);
    }
    for node in servers {
        if out.answers.len() >= if is_rfc_mode { MAX_SERVERS } else { MAX_CONSUL_SERVERS } {
            return;
        }
        if context.read_scope.may_read_node(&node.name) {
            take(node, context, picker, out);
        }
    }
}

fn add_server<'a>(
    node: &Node,
    query: &RecordQuery<'a>,
    context: &AnswerContext<'a>,
    picker: &mut InstancePicker,
    out: &mut Answer<'a>,
) {
    let start = out.buffer.len();
    if encode_name(&node.name, &mut out.buffer).is_err() {
        return;
    }
    // Length bytes are at most 63, so lower-casing leaves them as they are.
    out.buffer.iter_mut().skip(start).for_each(|byte| byte.make_ascii_lowercase());
    out.buffer.extend_from_slice(b"\x04node");
    let owner = RecordName::Parts(buffered(start, out.buffer.len()), query.domain.datacenter_domain());
    if owner.len(&[], &out.buffer) > MAX_NAME {
        return;
    }
    out.answers.push(ResourceRecord {
        owner: query.origin,
        ttl: context.config.node_ttl(),
        data: RecordData::Ns(owner),
    });
    let entry = match context.catalog.node_entry(&node.name) {
        Lookup::Found(entry) => entry,
        Lookup::Absent => return,
        Lookup::NotLoaded(key) => return out.need_subscription(context, key),
    };
    let Some(rendered) = RenderedNode::of(entry, context.address_style()) else { return };
    let address_types: &[u16] =
        if context.config.policy.is_rfc_mode() { &[rtype::A, rtype::AAAA] } else { &[rtype::ANY] };
    for qtype in address_types {
        let inner = RecordQuery {
            owner,
            owner_wire: &[],
            qtype: *qtype,
            chases_left: MAX_CHASES,
            has_edns: false,
            answers_max: usize::MAX,
            ..*query
        };
        let (records, _) = node::address_records(rendered, &inner, context, picker, out);
        // Both families have the same aliases. They are added once.
        out.additional
            .extend(records.filter(|record| *qtype != rtype::AAAA || !matches!(record.data, RecordData::Cname(_))));
    }
}

/// Whether a node's name can be part of a host name. In Consul mode it may have only one label.
fn is_host_name(name: &str, context: &AnswerContext<'_>) -> bool {
    let is_label = |label: &str| {
        (1..=MAX_LABEL).contains(&label.len()) && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    if context.config.policy.is_rfc_mode() { name.split('.').all(is_label) } else { is_label(name) }
}
