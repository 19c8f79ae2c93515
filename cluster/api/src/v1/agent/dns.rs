//! This agent's DNS and forwarded ports: how it answers a query and why, the instances of a name, and the secondaries that
//! it notifies. Consul has none of these routes.

use std::sync::Arc;

use http::StatusCode;
use usher_http::{
    context::{AgentContext, ItemPermission, render_report},
    reply::{ApiError, Reply},
};
use usher_model::{
    api::{DnsInspector, Explanation},
    permission::{Permission, Resource},
};

use crate::v1::catalog::query_reports::absolute_name;

/// `GET /v1/agent/dns/secondaries`.
pub(crate) async fn secondaries(cx: AgentContext) -> Result<Reply, ApiError> {
    let dns = own_dns(&cx)?;
    Reply::json(&dns.secondaries())
}

/// The handle to this agent's DNS.
pub(crate) fn own_dns(cx: &AgentContext) -> Result<&Arc<dyn DnsInspector>, ApiError> {
    cx.api
        .dns
        .as_ref()
        .ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "This agent does not answer DNS (ports.dns is -1)"))
}

/// Passes if the caller may read the service of a name. A name without one belongs to this agent.
pub(super) fn authorize_service(cx: &AgentContext, service: &str) -> Result<(), ApiError> {
    match service {
        "" => cx.authorize(&Permission::read(Resource::Agent, &cx.api.agent.options().node_name)),
        service => cx.authorize(&Permission::read(Resource::Service, service)),
    }
}

/// `GET /v1/agent/dns/explain`, with `?name=`, or with `?service=` for a name below `service` in this agent's domain.
pub(crate) async fn explain(cx: AgentContext) -> Result<Reply, ApiError> {
    let name = &match cx.params.value("service") {
        "" => cx.params.value("name").to_owned(),
        service => format!("{service}.service.{}", cx.options.ui.domain),
    };
    let kind = Some(cx.params.value("type")).filter(|kind| !kind.is_empty()).unwrap_or("A");
    let explanation = explain_to_caller(&cx, name, kind, cx.params.has("tcp")).await?;
    render_report(cx, move |_| Reply::json(&explanation)).await
}

/// Explains an answer without the instances that the caller may not read. It needs the permission to read the name's service or
/// this agent. With the latter alone there is only what any DNS client gets.
pub async fn explain_to_caller(
    cx: &AgentContext,
    name: &str,
    kind: &str,
    over_tcp: bool,
) -> Result<Explanation, ApiError> {
    let authorize = |service: Option<&str>| {
        let of_agent = Permission::read(Resource::Agent, &cx.api.agent.options().node_name);
        if cx.authorizer.explain(&of_agent).allowed {
            Ok(())
        } else {
            authorize_service(cx, service.unwrap_or_default())
        }
    };
    // The service of a prepared query, or of a name in another datacenter, may be known only after the lookup.
    let service = cx.api.dns.as_ref().and_then(|dns| dns.service_of(name));
    let is_in_domain = absolute_name(name).ends_with(&absolute_name(&format!(".{}", cx.options.ui.domain)));
    if service.is_some() || !is_in_domain || cx.api.dns.is_none() {
        authorize(service.as_deref())?;
    }
    if name.is_empty() {
        return Err(ApiError::new(StatusCode::BAD_REQUEST, "Missing name: ?name=web.service.consul&type=SRV"));
    }
    let (dns, name, kind) = (own_dns(cx)?.clone(), name.to_owned(), kind.to_owned());
    let explain = Box::pin(async move { dns.explain(&name, &kind, over_tcp).await });
    let mut explanation = cx.begin_report(explain).await??;
    authorize(explanation.service.as_deref().or(service.as_deref()))?;
    explanation.instances.retain(|instance| cx.may_read_item(&ItemPermission::node(&instance.node)));
    if explanation.service.as_ref().is_some_and(|service| !cx.may_read_item(&ItemPermission::service(service))) {
        explanation.instances.clear();
        explanation.steps.clear();
    }
    Ok(explanation)
}

/// `GET /v1/agent/dns/instances?name=NAME`.
pub(crate) async fn instances(cx: AgentContext) -> Result<Reply, ApiError> {
    let (dns, name) = (own_dns(&cx)?.clone(), cx.params.value("name").to_owned());
    let mut found = cx.begin_report(Box::pin(async move { dns.instances(&name).await })).await??;
    // Every DNS client gets the rest.
    if !cx.may_read_item(&ItemPermission::service(&found.service)) {
        (found.critical, found.unlisted, found.service) = Default::default();
    }
    render_report(cx, move |_| Reply::json(&found)).await
}

/// `GET /v1/agent/forwards`.
pub(crate) async fn forwards(cx: AgentContext) -> Result<Reply, ApiError> {
    Reply::json(&(cx.api.forwards)())
}
