//! DNS query statistics of this agent for the last hour: the most frequent names at `GET /v1/agent/dns/top`, and one
//! name with the changes of its instances at `GET /v1/agent/dns/history?name=NAME`. Consul has neither.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::{Deserialize, Serialize};
use usher_dns_core::query_stats::{ClientStats, MINUTES, NameStats};
use usher_model::permission::{Permission, Resource};

use super::{
    dns::{may_read_service_of, own_dns},
    suggest::suggest_name,
};
use crate::{
    handler::{
        context::AgentContext,
        reply::{ApiError, Reply},
    },
    v1::catalog::history::{ChangeView, ServiceHistoryView, format_time},
};

/// Default of `?limit=`.
const DEFAULT_LIMIT: usize = 20;

/// The most frequently queried names, in descending order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TopNamesView {
    pub(crate) names: Vec<NameStatsView>,
    /// Names that do not exist.
    pub(crate) missing: Vec<NameStatsView>,
}

/// Statistics of one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NameStatsView {
    pub(crate) name: String,
    /// Queries in the last hour.
    pub(crate) questions: u64,
    pub(crate) last: String,
    pub(crate) askers: Vec<ClientStatsView>,
    /// For a name that does not exist: the existing name most like it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) nearest: Option<String>,
}

/// Statistics of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ClientStatsView {
    pub(crate) address: String,
    pub(crate) questions: u64,
    pub(crate) last: String,
}

/// Queries for one name in the last hour, and changes of its instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NameHistoryView {
    pub(crate) name: String,
    /// The service that the name belongs to; empty if none.
    pub(crate) service: String,
    /// Start of the recorded changes; empty if none are recorded.
    pub(crate) since: String,
    pub(crate) changes: Vec<ChangeView>,
    pub(crate) questions: u64,
    /// Queries per minute, the oldest first.
    pub(crate) minutes: Vec<u32>,
    pub(crate) askers: Vec<ClientStatsView>,
}

impl From<ClientStats> for ClientStatsView {
    fn from(client: ClientStats) -> Self {
        Self { address: client.address.to_string(), questions: client.queries, last: format_time(client.last) }
    }
}

impl From<NameStats> for NameStatsView {
    fn from(name: NameStats) -> Self {
        let askers = name.clients.into_iter().map(ClientStatsView::from).collect();
        Self { name: name.name, questions: name.queries, last: format_time(name.last), askers, nearest: None }
    }
}

/// `GET /v1/agent/dns/top`.
pub(crate) async fn top(cx: AgentContext) -> Result<Reply, ApiError> {
    let limit = match cx.params.value("limit") {
        "" => DEFAULT_LIMIT,
        text => text.parse().map_err(|_| ApiError::bad_request(format_args!("Invalid limit: {text}")))?,
    };
    Reply::json(&top_names(&cx, limit).await?)
}

/// `GET /v1/agent/dns/history?name=NAME`.
pub(crate) async fn history(cx: AgentContext) -> Result<Reply, ApiError> {
    let name = cx.params.value("name");
    if name.is_empty() {
        return Err(ApiError::bad_request("Missing name: ?name=web.service.consul"));
    }
    Reply::json(&name_history(&cx, name).await?)
}

/// Returns the `limit` most frequent names that exist, and as many that do not, without those of services that the
/// caller may not read.
pub(crate) async fn top_names(cx: &AgentContext, limit: usize) -> Result<TopNamesView, ApiError> {
    let dns = own_dns(cx)?;
    let stats = dns.query_stats().ok_or_else(|| history_disabled("This agent does not record queries"))?;
    let may = |name: &NameStats| may_read_service_of(cx, dns, &name.name);
    let views =
        |names: Vec<NameStats>| names.into_iter().filter(may).take(limit).map(NameStatsView::from).collect::<Vec<_>>();
    let mut top = TopNamesView { names: views(stats.names), missing: views(stats.missing) };
    if !top.missing.is_empty() {
        // Only servers know all names. If they cannot be reached, there are no suggestions.
        let services =
            fetch::<BTreeMap<String, Vec<String>>>(cx, "/v1/catalog/services?stale").await.unwrap_or_default();
        let nodes = fetch::<Vec<ListedNode>>(cx, "/v1/catalog/nodes?stale").await.unwrap_or_default();
        for entry in &mut top.missing {
            let nodes = nodes.iter().map(|node| node.node.as_str());
            entry.nearest = suggest_name(&entry.name, services.keys().map(String::as_str), nodes);
        }
    }
    Ok(top)
}

/// Returns the last hour of a name. A name without a dot is a service's. Requires permission to read the service.
pub(crate) async fn name_history(cx: &AgentContext, name: &str) -> Result<NameHistoryView, ApiError> {
    let dns = own_dns(cx)?;
    let name = match name.contains('.') {
        true => name.to_ascii_lowercase(),
        false => format!("{}.service.{}", name.to_ascii_lowercase(), cx.options.ui.domain),
    };
    let name = if name.ends_with('.') { name } else { format!("{name}.") };
    let service = dns.service_of(&name).unwrap_or_default();
    if !service.is_empty() {
        cx.authorize(&Permission::read(Resource::Service, &service))?;
    }
    let encoded: String = url::form_urlencoded::byte_serialize(service.as_bytes()).collect();
    let ServiceHistoryView { since, changes } = match service.is_empty() {
        true => ServiceHistoryView::default(),
        // Form encoding writes a space as `+`, which a path takes literally.
        false => fetch(cx, &format!("/v1/catalog/history/{}", encoded.replace('+', "%20"))).await.unwrap_or_default(),
    };
    let stats = dns.query_stats().unwrap_or_default();
    let entry = stats.names.into_iter().chain(stats.missing).find(|entry| entry.name == name);
    let mut view =
        NameHistoryView { name, service, since, changes, minutes: vec![0; MINUTES], ..NameHistoryView::default() };
    if let Some(entry) = entry {
        view.questions = entry.queries;
        view.minutes = entry.minutes.to_vec();
        view.askers = entry.clients.into_iter().map(ClientStatsView::from).collect();
    }
    Ok(view)
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedNode {
    node: String,
}

fn history_disabled(subject: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, format!("{subject} (dns_config.history is false)"))
}

/// Reads a catalog endpoint from the servers with the caller's token; `None` on any error.
async fn fetch<T: for<'de> Deserialize<'de>>(cx: &AgentContext, uri: &str) -> Option<T> {
    let reply = cx.ask_servers(uri).await.ok()?;
    serde_json::from_slice(&reply.body.collect().await?).ok()
}
