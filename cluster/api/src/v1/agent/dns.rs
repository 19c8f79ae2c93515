//! This agent's DNS and forwarded ports: how it answers a query and why, the instances of a name, and the secondaries that
//! it notifies. Consul has none of these routes.

use http::StatusCode;
use usher_http::{
    context::{AgentContext, ItemPermission},
    reply::{ApiError, Reply},
};
use usher_model::api::{DnsInspector, Explanation};

/// `GET /v1/agent/dns/secondaries`.
pub(crate) async fn secondaries(cx: AgentContext) -> Result<Reply, ApiError> {
    let dns = own_dns(&cx)?;
    Reply::json(&dns.secondaries())
}

/// The handle to this agent's DNS.
pub(crate) fn own_dns(cx: &AgentContext) -> Result<&dyn DnsInspector, ApiError> {
    cx.api
        .dns
        .as_deref()
        .ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "This agent does not answer DNS (ports.dns is -1)"))
}

/// `GET /v1/agent/dns/explain`.
pub(crate) async fn explain(cx: AgentContext) -> Result<Reply, ApiError> {
    let name = cx.params.value("name");
    if name.is_empty() {
        return Err(ApiError::new(StatusCode::BAD_REQUEST, "Missing name: ?name=web.service.consul&type=SRV"));
    }
    let kind = Some(cx.params.value("type")).filter(|kind| !kind.is_empty()).unwrap_or("A");
    Reply::json(&explain_to_caller(&cx, own_dns(&cx)?, name, kind, cx.params.has("tcp")).await?)
}

/// Explains an answer without the instances that the caller may not read. Without permission to read the service there
/// is only what any DNS client gets.
pub async fn explain_to_caller(
    cx: &AgentContext,
    dns: &dyn DnsInspector,
    name: &str,
    kind: &str,
    over_tcp: bool,
) -> Result<Explanation, ApiError> {
    let mut explanation = dns.explain(name, kind, over_tcp).await?;
    explanation.instances.retain(|instance| cx.may_read_item(&ItemPermission::node(&instance.node)));
    if explanation.service.as_ref().is_some_and(|service| !cx.may_read_item(&ItemPermission::service(service))) {
        explanation.instances.clear();
        explanation.steps.clear();
    }
    Ok(explanation)
}

/// `GET /v1/agent/dns/instances?name=NAME`.
pub(crate) async fn instances(cx: AgentContext) -> Result<Reply, ApiError> {
    let dns = own_dns(&cx)?;
    let mut found = dns.instances(cx.params.value("name")).await?;
    // Every DNS client gets the rest.
    if !cx.may_read_item(&ItemPermission::service(&found.service)) {
        (found.critical, found.unlisted, found.service) = Default::default();
    }
    Reply::json(&found)
}

/// `GET /v1/agent/forwards`.
pub(crate) async fn forwards(cx: AgentContext) -> Result<Reply, ApiError> {
    Reply::json(&(cx.api.forwards)())
}
