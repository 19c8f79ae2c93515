//! DNS query statistics of the last hour: the most frequent names at `GET /v1/agent/dns/top`, and one name with the changes
//! of its instances at `GET /v1/agent/dns/history?name=NAME`. Consul has neither.
//!
//! They are those of this agent. With `?cluster` they are those of the datacenter, from a server; if none responds, they
//! are this agent's with the reason.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use http::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use strsim::osa_distance;
use usher_catalog::{acl::AclToken, proposal::ClusterError};
use usher_http::{
    context::{AgentContext, ItemPermission},
    reply::{ApiError, Reply},
};
use usher_model::{
    NameKeyword,
    api::{CatalogNode, ClientsView, NameHistoryView, QueryCoverage, QueryStats, ServiceHistoryView, TopNamesView},
    permission::{Permission, Resource},
};
use usher_platform::clock;
use usher_rpc::query_reports::{NodeReport, QuerySubject, QuerySummary};

use super::dns::{authorize_service, own_dns};
use crate::v1::catalog::query_reports::{absolute_name, limit_param};

/// Time limit for a server's response. These routes are needed most during an outage.
const SERVER_TIME: Duration = Duration::from_secs(3);

/// The agents whose queries are wanted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum QueryScope<'a> {
    ThisAgent,
    Cluster,
    Node(&'a str),
}

/// `GET /v1/agent/dns/top?limit=NUMBER`, with `?cluster` or `?node=NAME`.
pub(crate) async fn top(cx: AgentContext) -> Result<Reply, ApiError> {
    let scope = match cx.params.value("node") {
        "" => scope_param(&cx)?,
        node => QueryScope::Node(node),
    };
    let top = top_names_in(&cx, scope, limit_param(&cx)?).await?;
    // An empty list would tell a caller without a token that nothing was queried.
    if top.names.is_empty() && top.missing.is_empty() && cx.authorizer.accessor() == Some(AclToken::ANONYMOUS) {
        authorize_service(&cx, "")?;
    }
    Reply::json(&top)
}

/// `GET /v1/agent/dns/history?name=NAME`, with `?cluster`.
pub(crate) async fn history(cx: AgentContext) -> Result<Reply, ApiError> {
    let name = cx.params.value("name");
    if name.is_empty() {
        return Err(ApiError::bad_request("Missing name: ?name=web.service.consul"));
    }
    Reply::json(&name_history_in(&cx, scope_param(&cx)?, name).await?)
}

/// Returns `limit` names of the datacenter that exist, and as many that do not, as far as the caller may read them.
pub async fn top_names(cx: &AgentContext, limit: usize) -> Result<TopNamesView, ApiError> {
    top_names_in(cx, QueryScope::Cluster, limit).await
}

/// Returns the last hour of a name in the datacenter. A name without a dot stands for all names of a service. Requires
/// permission to read the service.
pub async fn name_history(cx: &AgentContext, name: &str) -> Result<NameHistoryView, ApiError> {
    name_history_in(cx, QueryScope::Cluster, name).await
}

fn scope_param(cx: &AgentContext) -> Result<QueryScope<'static>, ApiError> {
    let is_cluster = cx.params.flag("cluster").ok_or_else(|| ApiError::bad_request("cluster must be true or false"))?;
    Ok(if is_cluster { QueryScope::Cluster } else { QueryScope::ThisAgent })
}

async fn top_names_in(cx: &AgentContext, scope: QueryScope<'_>, limit: usize) -> Result<TopNamesView, ApiError> {
    let own_top = |error: String| {
        let off = "This agent does not record queries (dns_config.history is false)";
        let stats = own_dns(cx)?.query_stats().ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, off))?;
        let mut top = own_summary(cx, stats).top_names(limit);
        top.coverage.error = error;
        Ok::<_, ApiError>(top)
    };
    let uri = format!("/v1/catalog/dns/top?limit={limit}");
    let mut top = match scope {
        QueryScope::ThisAgent => own_top(String::new())?,
        QueryScope::Cluster => ask_cluster(cx, &uri, |top: &TopNamesView| &top.coverage).await.or_else(own_top)?,
        QueryScope::Node(node) => {
            let unknown = |error| ApiError::new(StatusCode::NOT_FOUND, format!("No queries of node {node:?}: {error}"));
            let uri = format!("{uri}&node={}", encoded(node));
            ask_cluster(cx, &uri, |top: &TopNamesView| &top.coverage).await.map_err(unknown)?
        }
    };
    if !top.missing.is_empty() {
        // Only servers know all names. If they cannot be reached, there are no suggestions.
        let names = tokio::try_join!(
            fetch::<BTreeMap<String, Vec<String>>>(cx, "/v1/catalog/services?stale"),
            fetch::<Vec<CatalogNode>>(cx, "/v1/catalog/nodes?stale"),
        );
        let (services, nodes) = names.unwrap_or_else(|error| {
            tracing::debug!(target: "agent.http", ?error, "Cannot read the catalog to suggest names");
            Default::default()
        });
        for entry in &mut top.missing {
            let nodes = nodes.iter().map(|node| node.node.as_str());
            entry.nearest = suggest_name(&entry.name, services.keys().map(String::as_str), nodes);
        }
    }
    Ok(top)
}

async fn name_history_in(cx: &AgentContext, scope: QueryScope<'_>, given: &str) -> Result<NameHistoryView, ApiError> {
    let is_service = !given.contains('.');
    let (name, service) = if is_service {
        (absolute_name(&format!("{given}.service.{}", cx.options.ui.domain)), given.to_ascii_lowercase())
    } else {
        (absolute_name(given), own_dns(cx)?.service_of(given).unwrap_or_default())
    };
    authorize_service(cx, &service)?;
    let subject = if is_service { QuerySubject::Service(&service) } else { QuerySubject::Name(&name) };
    let changes = async {
        match service.as_str() {
            "" => Ok(ServiceHistoryView::default()),
            service => fetch(cx, &format!("/v1/catalog/history/{}", encoded(service))).await,
        }
    };
    let (history, queries) = tokio::join!(changes, clients_in(cx, scope, subject));
    // The agent's own queries are worth returning while no server responds.
    let (ServiceHistoryView { since, changes }, changes_error) = match history {
        Ok(history) => (history, String::new()),
        Err(error) => (ServiceHistoryView::default(), error),
    };
    let ClientsView { names, questions, failed, minutes, failed_minutes, askers, clients, coverage } = queries?;
    Ok(NameHistoryView {
        name,
        service,
        since,
        changes,
        changes_error,
        names,
        questions,
        failed,
        minutes,
        failed_minutes,
        askers,
        clients,
        coverage,
    })
}

async fn clients_in(
    cx: &AgentContext,
    scope: QueryScope<'_>,
    subject: QuerySubject<'_>,
) -> Result<ClientsView, ApiError> {
    let own_clients = |error: String| {
        let mut clients = own_summary(cx, own_dns(cx)?.query_stats().unwrap_or_default()).clients_of(subject);
        clients.coverage.error = error;
        Ok(clients)
    };
    if scope == QueryScope::ThisAgent {
        return own_clients(String::new());
    }
    let uri = match subject {
        QuerySubject::Service(service) => format!("/v1/catalog/dns/clients?service={}", encoded(service)),
        QuerySubject::Name(name) => format!("/v1/catalog/dns/clients?name={}", encoded(name)),
    };
    ask_cluster(cx, &uri, |clients: &ClientsView| &clients.coverage).await.or_else(own_clients)
}

fn own_summary(cx: &AgentContext, stats: QueryStats) -> QuerySummary<'_> {
    let now = clock::now();
    let may_read_agent = |node: &str| cx.may_see(&Permission::read(Resource::Agent, node));
    QuerySummary {
        reports: vec![Arc::new(NodeReport::own(&cx.api.agent.options().node_name, stats, now))],
        expected_nodes: None,
        agents: 1,
        may_read_service: Box::new(|service| cx.may_read_item(&ItemPermission::service(service))),
        may_read_node: Box::new(move |node| may_read_agent(node) || cx.may_read_item(&ItemPermission::node(node))),
        may_read_agent: Box::new(may_read_agent),
        now,
    }
}

/// Reads the queries of the datacenter from a server, with this agent's newest. The error is the reason, for people.
async fn ask_cluster<T: DeserializeOwned>(
    cx: &AgentContext,
    uri: &str,
    coverage: fn(&T) -> &QueryCoverage,
) -> Result<T, String> {
    let agent = &cx.api.agent;
    if let Some(stats) = cx.api.dns.as_ref().filter(|_| !agent.is_server()).and_then(|dns| dns.query_stats()) {
        agent.report_queries(stats).await.map_err(|error| match error {
            ClusterError::UnknownRequest => "its server has an older version".to_owned(),
            error => format!("it cannot report to the servers ({error})"),
        })?;
    }
    let found = fetch(cx, uri).await?;
    if coverage(&found).nodes == 0 {
        return Err("the servers have no report that the token may read".to_owned());
    }
    Ok(found)
}

/// Reads a catalog endpoint from the servers with the caller's token. The error is the reason, for people.
async fn fetch<T: DeserializeOwned>(cx: &AgentContext, uri: &str) -> Result<T, String> {
    let read = async {
        let reply = cx.ask_servers(uri).await.map_err(|error| error.message)?;
        if reply.is_filtered() {
            cx.filtered_by_acls.store(true, std::sync::atomic::Ordering::Relaxed);
        }
        let body = reply.body.collect().await.ok_or("the server's response is incomplete")?;
        if !reply.status.is_success() {
            return Err(format!(
                "the server responds with {}: {}",
                reply.status,
                String::from_utf8_lossy(&body).trim()
            ));
        }
        serde_json::from_slice(&body).map_err(|error| format!("the server's response cannot be parsed: {error}"))
    };
    tokio::time::timeout(SERVER_TIME, read).await.unwrap_or_else(|_| Err("no server responds".to_owned()))
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// Returns the name of the service or node that differs least from `name`, if the difference is small enough for a
/// typing error. Of several the first in alphabetical order.
fn suggest_name<'n>(
    name: &str,
    services: impl Iterator<Item = &'n str>,
    nodes: impl Iterator<Item = &'n str>,
) -> Option<String> {
    let labels: Vec<&str> = name.split('.').collect();
    let position_of = |keywords: &[NameKeyword]| {
        labels.iter().rposition(|label| NameKeyword::of(label).is_some_and(|it| keywords.contains(&it)))
    };
    let at =
        position_of(&[NameKeyword::Service, NameKeyword::Node]).or_else(|| position_of(&[NameKeyword::Instance]))?;
    let (before, rest) = labels.split_at_checked(at).filter(|(before, _)| !before.is_empty())?;
    let keyword = NameKeyword::of(rest.first()?)?;
    let find_nearest = |known: &mut dyn Iterator<Item = &'n str>, typed: &str| {
        let max_distance = match typed.chars().count() {
            0..=2 => 0,
            3..=5 => 1,
            6..=10 => 2,
            _ => 3,
        };
        let near = known.filter(|known| known.len().abs_diff(typed.len()) <= max_distance);
        let near = near.map(|known| (osa_distance(&known.to_ascii_lowercase(), typed), known));
        near.filter(|(distance, _)| (1..=max_distance).contains(distance)).min().map(|(_, known)| known)
    };
    let rest = rest.join(".");
    if keyword == NameKeyword::Node {
        let mut nodes = nodes;
        return find_nearest(&mut nodes, &before.join(".")).map(|node| format!("{node}.{rest}"));
    }
    // Tags precede the service.
    let (service, tags) = before.split_last()?;
    let mut services = services;
    let nearest = find_nearest(&mut services, service)?;
    let tags: String = tags.iter().map(|tag| format!("{tag}.")).collect();
    Some(format!("{tags}{nearest}.{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typing_errors_are_corrected() {
        let (services, nodes) = (["api", "billing", "web"], ["db-1", "db-2"]);
        for (typed, expected) in [
            ("wbe.service.consul.", Some("web.service.consul.")),
            ("v2.biling.service.dc1.consul.", Some("v2.billing.service.dc1.consul.")),
            ("w1.wbe.instance.consul.", Some("w1.web.instance.consul.")),
            ("db1.node.consul.", Some("db-1.node.consul.")),
            ("web.service.consul.", None),
            ("payments.service.consul.", None),
            ("xy.service.consul.", None),
            ("service.consul.", None),
            ("nothing.consul.", None),
        ] {
            let found = suggest_name(typed, services.into_iter(), nodes.into_iter());
            assert_eq!(found.as_deref(), expected, "{typed}");
        }
    }
}
