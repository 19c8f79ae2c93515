//! Explains a query: how it is parsed, what the catalog has, why each instance is returned or not, and the response.
//!
//! ```text
//!   name, type ─► packet ─► the path of every query ─► response, as text
//!                    └────► parse_target ─► the catalog's instances, each checked again with a reason in words
//! ```
//!
//! For people at a terminal: no other query passes through here. Pure, except for running the query itself.

use std::fmt::Write as _;

use hickory_proto::{
    op::Message,
    rr::{Record as HickoryRecord, rdata::opt::EdnsOption},
};
use usher_catalog::{ServiceInstance, fail_open::FailingOpen, prepared_query::ServiceQuery};
use usher_model::{
    Check, HealthStatus, LAN_IPV4, LAN_IPV6,
    api::{Explanation, InstanceExplanation},
    discoverability::{is_usable_address, parse_address},
    permission::{Permission, Resource},
};

use crate::{
    answer::{
        AnswerContext, dotted_services::resolve_target, fail_open, has_all_priorities, instance_address, matches_label,
        matches_prefix, metadata::describe_errors, missing_metadata, registered_instances::target_service,
    },
    query_target::{InstanceFilter, QueryTarget, ReverseTarget, TagFilter, parse_target},
    record_types::{self, TypeName},
    wire::{
        HEADER, IN, flag,
        name::{InvalidName, display_name, encoded_name},
        qname::QName,
        rtype,
    },
};

/// Maximum number of instances that are listed.
const INSTANCES_MAX: usize = 1000;
/// The UDP payload size that the query advertises.
const PAYLOAD: u16 = 65_467;
/// The option code of Extended DNS Errors (RFC 8914).
const EXTENDED_ERROR: u16 = 15;

/// A query that cannot be built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExplainError {
    #[error("{0:?} is not a DNS name: {1}")]
    Name(String, InvalidName),
    #[error("{0:?} is not a type of DNS records")]
    Type(String),
}

/// The conditions for an instance to be returned. An error is the reason why it is not.
struct InstanceChecks<'c> {
    /// Whether the name stands for it.
    select: &'c dyn Fn(&ServiceInstance) -> Result<(), String>,
    /// Whether it counts as healthy.
    health: &'c dyn Fn(&ServiceInstance) -> Result<(), String>,
    /// Whether it has a record, given whether it is returned although it fails. Gives its weight.
    record: &'c dyn Fn(&ServiceInstance, bool) -> Result<String, String>,
}

/// A query to explain.
pub struct ExplainQuery {
    pub(crate) name: QName,
    qtype: u16,
    /// The query in wire format.
    pub packet: Vec<u8>,
    question: String,
}

impl ExplainQuery {
    /// The query for `name` and the type with the name `kind`.
    pub fn new(name: &str, kind: &str) -> Result<Self, ExplainError> {
        let bad = |error| ExplainError::Name(name.to_owned(), error);
        let labels = if name == "." { Vec::new() } else { encoded_name(name).map_err(bad)? };
        let qtype = record_types::qtype_of(kind.as_bytes()).ok_or_else(|| ExplainError::Type(kind.to_owned()))?;
        let mut qname = QName::default();
        qname.set(&labels).ok_or_else(|| bad(InvalidName))?;
        let question = format!("{} {}", display_name(&labels), TypeName(qtype));
        Ok(Self { packet: packet(&labels, qtype), name: qname, qtype, question })
    }

    /// Explains `reply`, the response that the query got, from the catalog and the settings of `context`.
    pub fn explain(&self, context: &AnswerContext<'_>, reply: &[u8]) -> Explanation {
        let target = self.target(context);
        let mut explanation = Explanation {
            question: self.question.clone(),
            read_as: read_as(&target, self.name.wire(), context),
            ..Explanation::default()
        };
        match target {
            QueryTarget::Service { name: Some(name), filter, is_local: true } => {
                let select = |instance: &ServiceInstance| {
                    check_acl(instance, context).and_then(|()| check_filter(instance, filter, context))
                };
                let record = |instance: &ServiceInstance, is_failing| match missing_metadata(instance, self.qtype)
                    .filter(|_| context.config.policy.is_rfc_mode())
                {
                    Some(key) => Err(format!("its metadata has no valid {key:?}")),
                    None => check_record(instance, self.qtype, is_failing),
                };
                let checks =
                    InstanceChecks { select: &select, health: &|it| check_health(it, context), record: &record };
                self.service(name, &checks, context, &mut explanation);
            }
            QueryTarget::PreparedQuery { name: Some(name), is_local: true } => {
                self.explain_prepared_query(name, context, &mut explanation)
            }
            QueryTarget::Node { name: Some(name), is_local: true } => {
                let node = context.catalog.node_entry(name).filter(|_| context.read_scope.may_read_node(name));
                explanation.steps.extend(node.into_iter().flat_map(|entry| describe_errors(&entry.node.meta)));
            }
            _ => {}
        }
        explanation.size = reply.len();
        match Message::from_vec(reply) {
            Ok(message) => render_reply(&message, &mut explanation),
            Err(_) => explanation.reply.push("no reply".into()),
        }
        explanation
    }

    pub(crate) fn target<'q>(&'q self, context: &AnswerContext<'_>) -> QueryTarget<'q> {
        resolve_target(parse_target(&self.name, self.qtype, context.config), &self.name, context)
    }

    /// The service that the query is for, if it is one of this datacenter.
    pub fn target_service(&self, context: &AnswerContext<'_>) -> Option<String> {
        target_service(&self.target(context), context)
    }

    fn explain_prepared_query(&self, name: &str, context: &AnswerContext<'_>, explanation: &mut Explanation) {
        if !context.catalog.is_query_loaded(name) {
            return explanation
                .steps
                .push(format!("this agent has no copy of the prepared query {name:?}, and no server sent one"));
        }
        let Some(query) = context.catalog.resolve_prepared_query(name) else {
            return explanation.steps.push(format!("the catalog has no prepared query {name:?}"));
        };
        let template = if query.template.is_set() { format!("the template {:?}", query.name) } else { "it".to_owned() };
        explanation.steps.push(format!("{template} selects {}", describe_service_query(&query.service)));
        let service_query = &query.service;
        // A prepared query with a token of its own does not use the agent's.
        let select = |instance: &ServiceInstance| {
            let acl = if query.token.is_empty() { check_acl(instance, context) } else { Ok(()) };
            acl.and_then(|()| check_query_filter(instance, service_query, context))
        };
        let checks = InstanceChecks {
            select: &select,
            health: &|instance| check_query_health(instance, service_query),
            record: &|instance, is_failing| check_record(instance, self.qtype, is_failing),
        };
        self.service(&service_query.folded_service_name(), &checks, context, explanation);
    }

    fn service(
        &self,
        name: &str,
        checks: &InstanceChecks<'_>,
        context: &AnswerContext<'_>,
        explanation: &mut Explanation,
    ) {
        let steps = &mut explanation.steps;
        if !context.catalog.is_service_loaded(name) {
            return steps.push(format!("this agent has no copy of the service {name:?}, and no server sent one"));
        }
        steps.extend(describe_freshness(name, context));
        let Some(entry) = context.catalog.service_entry(name) else {
            return steps.push(format!("the catalog has no service {name:?}"));
        };
        let holder = if context.catalog.has_only_own_instances(name) { "this host" } else { "the catalog" };
        steps.push(format!("{holder} has {} of it", count(entry.instances.len(), "instance")));
        let selected = entry.instances.iter().filter(|instance| (checks.select)(instance).is_ok());
        let open = fail_open::judge(name, selected.map(|it| (&**it, (checks.health)(it).is_ok())), context);
        steps.extend(open.map(|FailingOpen { healthy, total, below, .. }| {
            format!("it fails open: {healthy} of {total} are healthy, fewer than {below} %")
        }));
        let check = |instance: &ServiceInstance| {
            (checks.select)(instance)?;
            match (checks.health)(instance) {
                Ok(()) => (checks.record)(instance, false),
                Err(reason) if open.is_some_and(|open| open.admits(instance)) => {
                    (checks.record)(instance, true).map(|weight| format!("fails open, {weight}; {reason}"))
                }
                Err(reason) => Err(reason),
            }
        };
        let best = entry.instances.iter().filter(|instance| check(instance).is_ok());
        let best = best.map(|instance| instance.service.srv_priority()).min();
        let mut answerable = 0;
        for instance in &entry.instances {
            let mut verdict = check(instance);
            let is_lowest_priority_only = context.config.policy.is_rfc_mode() && !has_all_priorities(self.qtype);
            if verdict.is_ok() && is_lowest_priority_only && Some(instance.service.srv_priority()) != best {
                verdict =
                    Err(format!("priority {}: there are instances with a lower one", instance.service.srv_priority()));
            }
            answerable += usize::from(verdict.is_ok());
            if explanation.instances.len() < INSTANCES_MAX {
                explanation.instances.push(explain_instance(instance, verdict));
            }
        }
        steps.push(format!("{answerable} of {} may be answered", count(entry.instances.len(), "instance")));
        if entry.instances.len() > INSTANCES_MAX {
            steps.push(format!("the first {INSTANCES_MAX} are shown"));
        }
        let limit = context.config.policy.a_record_limit;
        if limit > 0 && limit < answerable && self.qtype != rtype::SRV {
            for instance in explanation.instances.iter_mut().filter(|it| it.answerable) {
                instance.why.push_str(&format!("; each answer has {limit} of {answerable} (a_record_limit)"));
            }
            steps.push(format!("each answer has {limit} of them (a_record_limit)"));
        }
    }
}

/// A query with EDNS and the RD flag.
fn packet(labels: &[u8], qtype: u16) -> Vec<u8> {
    let mut packet = Vec::with_capacity(HEADER + labels.len() + 16);
    for word in [0, flag::RD, 1, 0, 0, 1] {
        packet.extend_from_slice(&u16::to_be_bytes(word));
    }
    packet.extend_from_slice(labels);
    packet.push(0);
    for word in [qtype, IN] {
        packet.extend_from_slice(&word.to_be_bytes());
    }
    packet.push(0);
    for word in [rtype::OPT, PAYLOAD, 0, 0, 0] {
        packet.extend_from_slice(&word.to_be_bytes());
    }
    packet
}

fn read_as(target: &QueryTarget<'_>, labels: &[u8], context: &AnswerContext<'_>) -> String {
    let datacenter_note = |is_local: bool| if is_local { "" } else { ", in another datacenter" };
    match target {
        QueryTarget::EmptyNonTerminal => "a name without records that has names below it".into(),
        QueryTarget::RemoteNonTerminal => {
            "the name of another datacenter, or of a group of names in it; not that of a service".into()
        }
        QueryTarget::Addr(one, None) => format!("the address {one}, written in hexadecimal"),
        QueryTarget::Addr(one, Some(other)) => format!("the addresses {one} and {other}, written in hexadecimal"),
        QueryTarget::EmptyAnswer => "an invalid hexadecimal address".into(),
        QueryTarget::NsHost => "the addresses of the zone's servers".into(),
        QueryTarget::Node { name: Some(name), is_local } => format!("node {name:?}{}", datacenter_note(*is_local)),
        QueryTarget::Node { name: None, .. } => "a node with an invalid name".into(),
        QueryTarget::NoMatch(reason) => format!("nothing: {reason}"),
        QueryTarget::Ns => "the servers of the zone".into(),
        QueryTarget::ExternalName if context.config.is_in_zone_file(labels) => "a name in a zone file".into(),
        QueryTarget::ExternalName if context.config.has_recursors_for(labels) => {
            "an external name, which recursors resolve".into()
        }
        QueryTarget::ExternalName => "an external name, but there are no recursors for it".into(),
        QueryTarget::ParentSideDs => "the DS record of this zone, which is in its parent zone".into(),
        QueryTarget::PreparedQuery { name: Some(name), is_local } => {
            format!("prepared query {name:?}{}", datacenter_note(*is_local))
        }
        QueryTarget::PreparedQuery { name: None, .. } => "a prepared query with an invalid name".into(),
        QueryTarget::Reverse(ReverseTarget::Address(address)) => format!("the reverse name of {address}"),
        QueryTarget::Reverse(ReverseTarget::AddressPrefix) => "a prefix of addresses".into(),
        QueryTarget::Reverse(_) => "an invalid reverse name".into(),
        QueryTarget::BrowsingDomain { is_local } => {
            format!("the domain in which services are browsed{}", datacenter_note(*is_local))
        }
        QueryTarget::ServiceTypes { is_local } => {
            format!("the list of service types{}", datacenter_note(*is_local))
        }
        QueryTarget::Service {
            name: Some(name),
            filter: InstanceFilter { tags, port_name: port, label: instance },
            is_local,
        } => {
            let port = port.map(|port| format!(", with the port {port:?}")).unwrap_or_default();
            let tags = match tags {
                TagFilter::All(tags) => format!(" with all of the tags {:?}", tags.split('.').collect::<Vec<_>>()),
                TagFilter::Any => String::new(),
                TagFilter::One(tag) => format!(" with the tag {tag:?}"),
            };
            let label_note = instance.map(|label| format!(", only instance {:?}", String::from_utf8_lossy(label)));
            format!(
                "instances of service {name:?}{tags}{port}{}{}",
                label_note.unwrap_or_default(),
                datacenter_note(*is_local)
            )
        }
        QueryTarget::Service { name: None, .. } => "a service with an invalid name".into(),
        QueryTarget::Soa => "the apex of the zone".into(),
        QueryTarget::ZoneTransfer => "a transfer of the zone".into(),
        QueryTarget::NotAZone => "a transfer of a zone that this server does not have".into(),
    }
}

/// Passes if this agent's DNS token may read the instance. The error is the reason for the denial.
fn check_acl(instance: &ServiceInstance, context: &AnswerContext<'_>) -> Result<(), String> {
    let node = context.read_scope.explain_denial(&Permission::read(Resource::Node, &instance.node.name));
    let hidden =
        context.read_scope.explain_denial(&Permission::read(Resource::Service, &instance.service.name)).or(node);
    hidden.map_or(Ok(()), Err)
}

/// The reasons why the data of a service may not be the servers' current one.
fn describe_freshness(service: &str, context: &AnswerContext<'_>) -> impl Iterator<Item = String> {
    let catalog = context.catalog;
    let age = context.stale_seconds.map(|seconds| format!("this agent's copy of the catalog is {seconds} s old"));
    let notes = [
        (catalog.has_only_own_instances(service), "instances on other hosts are not known"),
        (
            catalog.may_lack_instances(service) && !catalog.has_only_own_instances(service),
            "instances may have changed since, so a query that matches none gets SERVFAIL",
        ),
        (catalog.is_overruled(service), "this agent's own checks and gossip overrule the copy"),
        (catalog.is_held_back(), "most hosts are silent for the servers, which hold back and mark none of them"),
    ];
    age.into_iter().chain(notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned()))
}

/// Passes if a client can connect to the address of the instance.
fn check_address(instance: &ServiceInstance, context: &AnswerContext<'_>) -> Result<(), String> {
    match instance_address(&instance.node, &instance.service) {
        address if is_usable_address(address) || !context.config.policy.is_rfc_mode() => Ok(()),
        address => Err(format!("its address {address:?} is neither an IP address nor a host name")),
    }
}

/// Passes if a name of a service stands for the instance.
fn check_filter(
    instance: &ServiceInstance,
    filter: InstanceFilter<'_>,
    context: &AnswerContext<'_>,
) -> Result<(), String> {
    check_address(instance, context)?;
    let tags = instance.service.tags.iter().map(String::as_str);
    let is_rfc_mode = context.config.policy.is_rfc_mode();
    let is_match = filter.tags.matches(tags) || (is_rfc_mode && matches_prefix(instance, filter));
    if !is_match {
        return Err(format!("its tags are {:?}", instance.service.tags));
    }
    if filter.label.is_some_and(|label| !matches_label(instance, label)) {
        return Err("it has another name".into());
    }
    if let Some(port) = filter.port_name.filter(|port| instance.service.port_named(port).is_none()) {
        return Err(format!("it has no port {port:?}"));
    }
    Ok(())
}

/// Passes if a name of a service takes the instance for healthy.
fn check_health(instance: &ServiceInstance, context: &AnswerContext<'_>) -> Result<(), String> {
    if instance.status == HealthStatus::Critical {
        return Err(format!("critical: {}", describe_checks(instance, &HealthStatus::Critical)));
    }
    if context.config.policy.only_passing && instance.status != HealthStatus::Passing {
        return Err(format!("only_passing is set, and not passing: {}", describe_checks(instance, &instance.status)));
    }
    Ok(())
}

/// Passes if a prepared query is for the instance.
fn check_query_filter(
    instance: &ServiceInstance,
    query: &ServiceQuery,
    context: &AnswerContext<'_>,
) -> Result<(), String> {
    check_address(instance, context)?;
    if query.connect {
        return Err("the query is for the service mesh, which is not supported".into());
    }
    if !query.selects(instance) {
        let (tags, meta) = (&instance.service.tags, &instance.service.meta);
        return Err(format!("its tags are {tags:?}, its metadata {meta:?}, its node's {:?}", instance.node.meta));
    }
    Ok(())
}

/// Passes if a prepared query takes the instance for healthy.
fn check_query_health(instance: &ServiceInstance, query: &ServiceQuery) -> Result<(), String> {
    if query.considers_healthy(instance) {
        return Ok(());
    }
    let only = if query.only_passing { "only passing instances are returned; " } else { "" };
    Err(format!("{only}{}: {}", instance.status.as_str(), describe_checks(instance, &instance.status)))
}

/// Whether a matching instance has a record of this type. Gives its weight, or the reason. One that `is_failing` is
/// returned because its name fails open.
fn check_record(instance: &ServiceInstance, qtype: u16, is_failing: bool) -> Result<String, String> {
    let address = service_address(instance);
    match parse_address(address) {
        Some(ip) if qtype == rtype::A && !ip.is_ipv4() && !has(instance, LAN_IPV4) => {
            return Err("it has no IPv4 address".into());
        }
        Some(ip) if qtype == rtype::AAAA && !ip.is_ipv6() && !has(instance, LAN_IPV6) => {
            return Err("it has no IPv6 address".into());
        }
        _ => {}
    }
    let weights = &instance.service.weights;
    match &instance.status {
        _ if instance.service.draining => Ok("draining: weight 0, TTL of at most 1 s".into()),
        _ if is_failing => Ok(format!("weight {}", weights.warning)),
        HealthStatus::Critical => Ok(format!(
            "weight 0; an ignored check is critical: {}",
            describe_checks(instance, &HealthStatus::Critical)
        )),
        HealthStatus::Warning => {
            Ok(format!("warning, weight {}: {}", weights.warning, describe_checks(instance, &HealthStatus::Warning)))
        }
        _ => Ok(format!("weight {}", weights.passing)),
    }
}

/// Describes the target of a prepared query.
fn describe_service_query(query: &ServiceQuery) -> String {
    let mut description = format!("instances of service {:?}", query.name);
    let mut add = |is_set: bool, text: String| {
        if is_set {
            description.push_str(&text);
        }
    };
    add(query.only_passing, ", only if passing".into());
    add(!query.ignore_checks.is_empty(), format!(", ignoring the checks {:?}", query.ignore_checks));
    add(!query.tags.is_empty(), format!(", with the tags {:?}", query.tags));
    add(!query.node_meta.is_empty(), format!(", on nodes with {:?}", query.node_meta));
    add(!query.service_meta.is_empty(), format!(", with {:?}", query.service_meta));
    add(!query.near.is_empty(), format!(", nearest to {:?} first", query.near));
    add(query.limit > 0, format!(", at most {}", query.limit));
    description
}

fn has(instance: &ServiceInstance, tag: &str) -> bool {
    let node = instance.service.address.is_empty() && instance.node.tagged_addresses.contains_key(tag);
    node || instance.service.tagged_addresses.contains_key(tag)
}

/// The checks with this status, and their output.
fn describe_checks(instance: &ServiceInstance, status: &HealthStatus) -> String {
    let describe = |check: &Check| {
        let output = check.short_output();
        let kind = if check.service_id.is_empty() { "node check" } else { "check" };
        if output.is_empty() { format!("{kind} {:?}", check.id) } else { format!("{kind} {:?}: {output}", check.id) }
    };
    let matching = instance.checks.iter().filter(|check| check.status == *status);
    matching.map(|check| describe(check)).collect::<Vec<_>>().join("; ")
}

fn service_address(instance: &ServiceInstance) -> &str {
    if instance.service.address.is_empty() { &instance.node.address } else { &instance.service.address }
}

fn explain_instance(instance: &ServiceInstance, verdict: Result<String, String>) -> InstanceExplanation {
    let answerable = verdict.is_ok();
    let metadata_errors = describe_errors(&instance.service.meta).into_iter();
    InstanceExplanation {
        node: instance.node.name.clone(),
        id: instance.service.id.clone(),
        address: service_address(instance).to_owned(),
        port: instance.service.port,
        status: instance.status.as_str().to_owned(),
        answerable,
        why: [verdict.unwrap_or_else(|reason| reason)]
            .into_iter()
            .chain(metadata_errors)
            .collect::<Vec<_>>()
            .join("; "),
    }
}

fn render_reply(message: &Message, explanation: &mut Explanation) {
    let header = &message.metadata;
    let mut first = header.response_code.to_str().to_owned();
    for (flag, set) in [("aa", header.authoritative), ("tc", header.truncation), ("ra", header.recursion_available)] {
        if set {
            let _ = write!(first, " {flag}");
        }
    }
    explanation.reply.push(first);
    let line = |section: &str, record: &HickoryRecord| {
        format!("{section} {} {} {} {}", record.name, record.ttl, record.record_type(), record.data)
    };
    for (section, records) in
        [("answer", &message.answers), ("authority", &message.authorities), ("additional", &message.additionals)]
    {
        explanation.reply.extend(records.iter().map(|record| line(section, record)));
    }
    let options = message.edns.iter().flat_map(|edns| edns.options().as_ref());
    explanation.reason = options.into_iter().find_map(|(_, option)| match option {
        EdnsOption::Unknown(EXTENDED_ERROR, data) => {
            let (code, words) = data.split_first_chunk::<2>()?;
            Some(format!("{} (code {})", String::from_utf8_lossy(words), u16::from_be_bytes(*code)))
        }
        _ => None,
    });
}

fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_queries_are_reported() {
        let error = |name, kind| ExplainQuery::new(name, kind).err().map(|error| error.to_string());
        assert_eq!(
            error("a..b", "A").as_deref(),
            Some("\"a..b\" is not a DNS name: not a name of labels of 1 to 63 bytes, 255 in all")
        );
        assert_eq!(error("a.b", "BOGUS").as_deref(), Some("\"BOGUS\" is not a type of DNS records"));
        assert_eq!(error(".", "ns"), None);
    }
}
