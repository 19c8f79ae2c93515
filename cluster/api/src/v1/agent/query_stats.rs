//! DNS query statistics of this agent for the last hour: the most frequent names at `GET /v1/agent/dns/top`, and one
//! name with the changes of its instances at `GET /v1/agent/dns/history?name=NAME`. Consul has neither.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::Deserialize;
use usher_model::{
    api::{
        CatalogNode, ClientStatsView, MINUTES, NameHistoryView, NameStats, NameStatsView, ServiceHistoryView,
        TopNamesView,
    },
    permission::{Permission, Resource},
};

use super::{
    dns::{may_read_service_of, own_dns},
    suggest::suggest_name,
};
use crate::handler::{
    context::AgentContext,
    reply::{ApiError, Reply},
};

/// Default of `?limit=`.
const DEFAULT_LIMIT: usize = 20;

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
        let nodes = fetch::<Vec<CatalogNode>>(cx, "/v1/catalog/nodes?stale").await.unwrap_or_default();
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

fn history_disabled(subject: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, format!("{subject} (dns_config.history is false)"))
}

/// Reads a catalog endpoint from the servers with the caller's token; `None` on any error.
async fn fetch<T: for<'de> Deserialize<'de>>(cx: &AgentContext, uri: &str) -> Option<T> {
    let reply = cx.ask_servers(uri).await.ok()?;
    serde_json::from_slice(&reply.body.collect().await?).ok()
}
