//! DNS query statistics of this agent for the last hour: the most frequent names at `GET /v1/agent/dns/top`, and one
//! name with the changes of its instances at `GET /v1/agent/dns/history?name=NAME`. Consul has neither.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::Deserialize;
use strsim::osa_distance;
use usher_model::{
    api::{
        CatalogNode, ClientStatsView, MINUTES, NameHistoryView, NameStats, NameStatsView, ServiceHistoryView,
        TopNamesView,
    },
    permission::{Permission, Resource},
};

use super::dns::{may_read_service_of, own_dns};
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

/// Returns the name of the service or node that differs least from `name`, if the difference is small enough for a
/// typing error. Of several the first in alphabetical order.
fn suggest_name<'n>(
    name: &str,
    services: impl Iterator<Item = &'n str>,
    nodes: impl Iterator<Item = &'n str>,
) -> Option<String> {
    let labels: Vec<&str> = name.split('.').collect();
    let kind = labels.iter().rposition(|label| matches!(*label, "service" | "node")).filter(|at| *at > 0)?;
    let (before, rest) = labels.split_at_checked(kind)?;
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
    if rest.starts_with("node") {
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
