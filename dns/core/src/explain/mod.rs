//! Explains a query: how it is parsed, what the catalog has, why each instance is returned or not, and the response.
//!
//! ```text
//!   name, type ─► packet ─► the path of every query ─► response, as text
//!                    └────► its resolution: datacenter, service and selection ─► `instances`: a reason for each
//! ```
//!
//! For people at a terminal: no other query passes through here. Pure, except for running the query itself.
//!
//! The query takes the normal path, so the explanation cannot differ from the answer.

mod external_names;
mod instances;
mod stable_names;

use std::{borrow::Cow, fmt::Write as _};

use hickory_proto::{
    op::Message,
    rr::{Record as HickoryRecord, rdata::opt::EdnsOption},
};
use usher_catalog::{
    Lookup,
    prepared_query::{PreparedQuery, ServiceQuery},
};
use usher_model::api::{Explanation, InstanceExplanation};

use self::instances::{InstanceExplainer, NameConditions};
use crate::{
    answer::{
        Answer, AnswerContext, AnswerLimit, InstancePicker, NameResolution, answer,
        dotted_services::resolve_target,
        metadata::describe_errors,
        read_scope::{DnsAuthorizer, ReadScope},
    },
    answer_config::AnswerConfig,
    client::DnsClient,
    query_target::{InstanceFilter, ParsedName, QueryTarget, ReverseTarget, TagFilter},
    record_types::{self, TypeName},
    wire::{
        HEADER, IN, flag,
        name::{InvalidName, display_name, encoded_name},
        qname::QName,
        rcode,
        request::DnsRequest,
        rtype,
    },
};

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

    /// Explains `reply`, the response that the query got, from the catalogs and the settings of `context`.
    pub fn explain(&self, client: &DnsClient, context: &AnswerContext<'_>, reply: &[u8]) -> Explanation {
        let request = self.request(context);
        let resolution = answer(
            &request,
            client.address,
            AnswerLimit::NONE,
            context,
            &mut InstancePicker::new(0),
            &mut Answer::default(),
        );
        let found = resolution.answering();
        let ParsedName { datacenter, target } = self.parse(context);
        let target = resolve_target(target, &self.name, &found.context);
        let is_known = datacenter.is_none() || resolution.named.context.remote_datacenter().is_some();
        let place = if datacenter.is_some() { ", in another datacenter" } else { "" };
        let mut explanation = Explanation {
            question: self.question.clone(),
            read_as: match target {
                QueryTarget::EmptyNonTerminal if !is_known => {
                    "the name of another datacenter, or of a group of names in it; not that of a service".into()
                }
                _ => format!("{}{place}", read_as(&target, self.name.wire(), context)),
            },
            steps: Vec::from_iter(describe_datacenter(&resolution)),
            size: reply.len(),
            ..Explanation::default()
        };
        match target {
            _ if !is_known => {}
            QueryTarget::Service { name: Some(service), filter } => {
                let conditions = NameConditions::Filter(filter);
                let read_scope = found.context.read_scope;
                InstanceExplainer { service, conditions, qtype: self.qtype, read_scope, found }
                    .explain(&mut explanation);
            }
            QueryTarget::Stable(name) => {
                let conditions = NameConditions::Stable(name);
                let read_scope = found.context.read_scope;
                InstanceExplainer { service: name.service, conditions, qtype: self.qtype, read_scope, found }
                    .explain(&mut explanation);
            }
            QueryTarget::PreparedQuery { name: Some(name) } => {
                self.explain_prepared_query(name, &resolution, &mut explanation);
            }
            QueryTarget::Node { name: Some(name) } => {
                let AnswerContext { catalog, read_scope, .. } = found.context;
                if read_scope.may_read_node(name)
                    && let Lookup::Found(entry) = catalog.node_entry(name)
                {
                    explanation.steps.extend(describe_errors(&entry.node.meta));
                }
            }
            _ => {}
        }
        for (host, reason) in external_names::failed_lookups(context) {
            let is_at_host =
                |it: &&mut InstanceExplanation| it.address.trim_end_matches('.').eq_ignore_ascii_case(&host);
            for instance in explanation.instances.iter_mut().filter(is_at_host) {
                instance.why = format!("{reason}; {}", instance.why);
            }
            explanation.steps.push(reason);
        }
        let labels = self.name.wire();
        let is_forwarded = matches!(target, QueryTarget::ExternalName)
            && context.config.has_recursors_for(labels)
            && !context.config.is_in_zone_file(labels);
        match Message::from_vec(reply) {
            Ok(message) => {
                if is_forwarded {
                    explanation.steps.extend(external_names::failed_forwarding(&message, self.qtype));
                }
                render_reply(&message, &mut explanation);
            }
            Err(_) => explanation.reply.push("no reply".into()),
        }
        explanation
    }

    /// The query as it is read from its packet.
    pub(crate) fn request(&self, context: &AnswerContext<'_>) -> DnsRequest {
        let mut request = DnsRequest::default();
        // The query is valid in both modes.
        let _verdict = request.read(&self.packet, context.config.policy.compat);
        request
    }

    pub(crate) fn parse(&self, context: &AnswerContext<'_>) -> ParsedName<'_> {
        context.parse_name(&self.name, self.qtype)
    }

    /// Whether the name is in one of the agent's domains.
    pub fn is_in_domain(&self, config: &AnswerConfig) -> bool {
        config.match_domain(&self.name).is_some()
    }

    /// The service that the query is for, in lower case, if it is one of the datacenter of `context`.
    pub fn target_service(&self, context: &AnswerContext<'_>) -> Option<String> {
        match resolve_target(self.parse(context).local_target()?, &self.name, context) {
            QueryTarget::Service { name, .. } => name.map(str::to_owned),
            QueryTarget::Stable(name) => Some(name.service.to_owned()),
            QueryTarget::PreparedQuery { .. } => {
                Some(self.prepared_query(context)?.service.folded_service_name().into_owned())
            }
            _ => None,
        }
    }

    /// The prepared query that the name stands for in the catalog of `context`.
    pub(crate) fn prepared_query<'a>(&self, context: &AnswerContext<'a>) -> Option<Cow<'a, PreparedQuery>> {
        let QueryTarget::PreparedQuery { name: Some(name) } = self.parse(context).target else { return None };
        if let Lookup::Found(query) = context.catalog.resolve_prepared_query(name) { Some(query) } else { None }
    }

    fn explain_prepared_query(&self, name: &str, resolution: &NameResolution<'_>, explanation: &mut Explanation) {
        let named = &resolution.named.context;
        let found = resolution.answering();
        let Ok(query) = named.catalog.resolve_prepared_query(name).loaded() else {
            return explanation
                .steps
                .push(format!("this agent has not cached the prepared query {name:?}, and no server returned it"));
        };
        let Some(query) = query else {
            return explanation.steps.push(format!("the catalog has no prepared query {name:?}"));
        };
        let template = if query.template.is_set() { format!("the template {:?}", query.name) } else { "it".to_owned() };
        explanation.steps.push(format!("{template} selects {}", describe_service_query(&query.service)));
        let authorizer = found.context.authorizer_of_query(&query, named);
        let explainer = InstanceExplainer {
            service: &query.service.folded_service_name(),
            conditions: NameConditions::Query(&query.service),
            qtype: self.qtype,
            read_scope: authorizer.as_ref().map_or(found.context.read_scope, DnsAuthorizer::read_scope),
            found,
        };
        explainer.explain(explanation);
    }
}

/// Whether an address is a name in the agent's domains that exists for no token, so that DNS omits an instance at it.
pub fn is_missing_name(address: &str, context: &AnswerContext<'_>) -> bool {
    let Ok(query) = ExplainQuery::new(address, "A") else { return false };
    if !context.config.policy.is_rfc_mode() || !query.is_in_domain(context.config) {
        return false;
    }
    let context = &AnswerContext { read_scope: ReadScope::All, ..*context };
    let (request, mut out) = (query.request(context), Answer::default());
    answer(&request, None, AnswerLimit::NONE, context, &mut InstancePicker::new(0), &mut out);
    out.rcode == rcode::NXDOMAIN
}

/// Says which datacenter answers, unless the name is simply answered from the agent's own.
fn describe_datacenter(resolution: &NameResolution<'_>) -> Option<String> {
    let context = &resolution.answering().context;
    let name = &context.config.policy.datacenter;
    let source = if context.remote_datacenter().is_some() { ", from the data that this agent has of it" } else { "" };
    match &resolution.failover {
        Some(_) => {
            let named = &resolution.named.context.config.policy.datacenter;
            Some(format!(
                "datacenter {name:?} answers{source}: {named:?} has no healthy instance that takes new clients"
            ))
        }
        None => context.remote_datacenter().map(|_| format!("datacenter {name:?} answers{source}")),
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
    match target {
        QueryTarget::EmptyNonTerminal => "a name without records that has names below it".into(),
        QueryTarget::Addr(one, None) => format!("the address {one}, written in hexadecimal"),
        QueryTarget::Addr(one, Some(other)) => format!("the addresses {one} and {other}, written in hexadecimal"),
        QueryTarget::EmptyAnswer => "an invalid hexadecimal address".into(),
        QueryTarget::NsHost => "the addresses of the zone's servers".into(),
        QueryTarget::Node { name: Some(name) } => format!("node {name:?}"),
        QueryTarget::Node { name: None, .. } => "a node with an invalid name".into(),
        QueryTarget::NoMatch(reason) => format!("nothing: {reason}"),
        QueryTarget::Ns => "the servers of the zone".into(),
        QueryTarget::ExternalName if context.config.is_in_zone_file(labels) => "a name in a zone file".into(),
        QueryTarget::ExternalName if context.config.has_recursors_for(labels) => {
            "an external name, which recursors resolve".into()
        }
        QueryTarget::ExternalName => "an external name, but there are no recursors for it".into(),
        QueryTarget::ParentSideDs => "the DS record of this zone, which is in its parent zone".into(),
        QueryTarget::PreparedQuery { name: Some(name) } => format!("prepared query {name:?}"),
        QueryTarget::PreparedQuery { name: None, .. } => "a prepared query with an invalid name".into(),
        QueryTarget::Reverse(ReverseTarget::Address(address)) => format!("the reverse name of {address}"),
        QueryTarget::Reverse(ReverseTarget::AddressPrefix) => "a prefix of addresses".into(),
        QueryTarget::Reverse(_) => "an invalid reverse name".into(),
        QueryTarget::BrowsingDomain => "the domain in which services are browsed".into(),
        QueryTarget::ServiceTypes => "the list of service types".into(),
        QueryTarget::Service {
            name: Some(name),
            filter: InstanceFilter { tags, port_name: port, label: instance },
        } => {
            let port = port.map_or_default(|port| format!(", with the port {port:?}"));
            let tags = match tags {
                TagFilter::All(tags) => format!(" with all of the tags {:?}", tags.split('.').collect::<Vec<_>>()),
                TagFilter::Any => String::new(),
                TagFilter::One(tag) => format!(" with the tag {tag:?}"),
            };
            let label_note = instance.map(|label| format!(", only instance {:?}", String::from_utf8_lossy(label)));
            format!("instances of service {name:?}{tags}{port}{}", label_note.unwrap_or_default())
        }
        QueryTarget::Service { name: None, .. } => "a service with an invalid name".into(),
        QueryTarget::Soa => "the apex of the zone".into(),
        QueryTarget::Stable(name) => stable_names::describe(*name),
        QueryTarget::ZoneTransfer => "a transfer of the zone".into(),
        QueryTarget::NotAZone => "a transfer of a zone that this server does not have".into(),
    }
}

/// Describes the target of a prepared query.
fn describe_service_query(query: &ServiceQuery) -> String {
    [vec![format!("instances of service {:?}", query.name)], query.describe_rules()].concat().join(", ")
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
