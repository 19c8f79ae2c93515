//! DNS queries at all nodes of the datacenter in the last hour, from the reports that a server has: the names at
//! `GET /v1/catalog/dns/top`, and the clients of one name or service at `GET /v1/catalog/dns/clients`. Consul has neither.
//!
//! The names of a service need `service:read`, and other names `agent:read` on the node that was queried. Clients are listed only
//! with `node:read`.

use std::{collections::HashMap, sync::Arc};

use http::StatusCode;
use usher_cluster::agent::ServerRole;
use usher_gossip::membership::MemberStatus;
use usher_http::{
    context::{ItemPermission, RequestContext},
    reply::{ApiError, Reply},
};
use usher_model::{
    AnyCase, ServiceName,
    api::{ClientsView, MINUTES},
    permission::{Permission, Resource},
};
use usher_platform::clock;
use usher_rpc::query_reports::{NodeReport, QuerySubject, QuerySummary};

/// Default of `?limit=`.
const DEFAULT_LIMIT: usize = 20;

/// `GET /v1/catalog/dns/top?limit=NUMBER&node=NAME`.
pub(crate) fn top(cx: &RequestContext) -> Result<Reply, ApiError> {
    let limit = limit_param(cx)?;
    let node = cx.params.value("node");
    if !node.is_empty() {
        cx.authorize(&Permission::read(Resource::Node, node))?;
    }
    let top = cluster_summary(cx, node)?.top_names(limit);
    Reply::json(&top)
}

/// `GET /v1/catalog/dns/clients?service=NAME`, or with `?name=` for a single DNS name.
pub(crate) fn clients(cx: &RequestContext) -> Result<Reply, ApiError> {
    let name = absolute_name(cx.params.value("name"));
    let subject = match (cx.params.value("service"), cx.params.value("name")) {
        (service, "") if !service.is_empty() => QuerySubject::Service(service),
        ("", given) if !given.is_empty() => QuerySubject::Name(&name),
        _ => return Err(ApiError::bad_request("Give one of ?service=web and ?name=web.service.consul")),
    };
    Reply::json(&clients_of(cx, subject)?)
}

/// The clients of a name or a service in the whole datacenter. Only a server knows them.
pub fn clients_of(cx: &RequestContext, subject: QuerySubject<'_>) -> Result<ClientsView, ApiError> {
    if let QuerySubject::Service(service) = subject {
        cx.authorize(&Permission::read(Resource::Service, service))?;
    }
    Ok(cluster_summary(cx, "")?.clients_of(subject))
}

/// Queries per minute in the whole datacenter, by service. `None` if they are not recorded.
pub fn minutes_by_service(cx: &RequestContext) -> Option<HashMap<ServiceName, [u32; MINUTES]>> {
    Some(cluster_summary(cx, "").ok()?.minutes_by_service())
}

pub(crate) fn limit_param(cx: &RequestContext) -> Result<usize, ApiError> {
    match cx.params.value("limit") {
        "" => Ok(DEFAULT_LIMIT),
        text => text.parse().map_err(|_| ApiError::bad_request(format_args!("Invalid limit: {text}"))),
    }
}

/// A DNS name as the statistics have it.
pub(crate) fn absolute_name(name: &str) -> String {
    format!("{}.", name.trim_suffix('.').to_ascii_lowercase())
}

/// The reports that the caller may read: of all nodes, or of `only_node` unless that is empty.
fn cluster_summary<'a>(cx: &'a RequestContext, only_node: &str) -> Result<QuerySummary<'a>, ApiError> {
    let datacenter = cx.datacenter()?;
    let now = clock::now();
    let off = "This server does not record queries (dns_config.history is false)";
    let mut reports = datacenter
        .agent()
        .server()
        .and_then(ServerRole::query_reports)
        .ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, off))?
        .reports_at(now);
    // The server's own statistics are newer than its last report, and complete.
    if let Some(stats) = cx.dns.as_ref().and_then(|dns| dns.query_stats()) {
        let own = &datacenter.agent().options().node_name;
        reports.retain(|report| !datacenter.agent().has_sent(report));
        reports.push(Arc::new(NodeReport::own(own, stats, now)));
    }
    let is_wanted = |node: &str| only_node.is_empty() || AnyCase(node) == AnyCase(only_node);
    let may_read_node = |node: &str| cx.may_read_item(&ItemPermission::node(node));
    reports.retain(|report| is_wanted(report.node()));
    let members = datacenter.agent().pools().members_lan();
    let expected = members.iter().filter(|member| {
        member.status == MemberStatus::Alive && is_wanted(&member.name) && may_read_node(&member.name)
    });
    Ok(QuerySummary {
        reports,
        expected_nodes: Some(expected.map(|member| member.name.clone()).collect()),
        agents: members.len(),
        may_read_service: Box::new(|service| cx.may_read_item(&ItemPermission::service(service))),
        may_read_node: Box::new(may_read_node),
        may_read_agent: Box::new(move |node| {
            may_read_node(node) && cx.may_see(&Permission::read(Resource::Agent, node))
        }),
        now,
    })
}
