//! Registrations of this agent: `/v1/agent/services`, `/v1/agent/service/:id`, `/v1/agent/checks`.

use std::{collections::BTreeMap, sync::Arc};

use http::StatusCode;
use tokio::time::Instant;
use usher_http::{
    context::{AgentContext, ItemPermission},
    query::{self, QueryOptions},
    reply::{ApiError, Reply},
};
use usher_local::LocalState;
use usher_model::permission::{Permission, Resource};

use super::{content_hash, views::AgentServiceView};
use crate::v1::catalog::{selectors, views::CheckView};

/// `GET /v1/agent/services`: the services by ID.
pub(crate) fn services(cx: &AgentContext) -> Result<Reply, ApiError> {
    let filter = cx.compile_filter(selectors::SERVICE)?;
    let state = cx.api.agent.local().state();
    let mut services: Vec<_> = state.services.iter().collect();
    cx.retain_readable(&mut services, |(_, service)| ItemPermission::service(&service.name));
    filter.retain(&mut services, |(_, service)| service);
    let datacenter = cx.api.agent.own_datacenter();
    let views: BTreeMap<&str, AgentServiceView<'_>> =
        services.into_iter().map(|(id, service)| (id.as_str(), AgentServiceView::new(service, datacenter))).collect();
    Reply::json(&views)
}

/// `GET /v1/agent/checks`: the checks by ID. `?kept-maintenance` adds the marks of instances that have ended.
pub(crate) fn checks(cx: &AgentContext) -> Result<Reply, ApiError> {
    let filter = cx.compile_filter(selectors::CHECK)?;
    let state = cx.api.agent.local().state();
    let kept = if cx.params.has("kept-maintenance") { cx.api.agent.local().kept_maintenance() } else { Vec::new() };
    let mut checks: Vec<_> = state.checks.values().map(Arc::as_ref).chain(&kept).collect();
    // On the agent, read permission for a service covers its checks; the node's is not needed.
    cx.retain_readable(&mut checks, |check| match check.service_name.as_str() {
        "" => ItemPermission::node(&check.node),
        service => ItemPermission::service(service),
    });
    filter.retain(&mut checks, |check| check);
    let views: BTreeMap<&str, CheckView<'_>> =
        checks.into_iter().map(|check| (check.id.as_str(), CheckView::from(check))).collect();
    Reply::json(&views)
}

/// `GET /v1/agent/service/:id`. With `?hash=`, blocks until the service's hash differs from it.
pub(crate) async fn service(cx: AgentContext) -> Result<Reply, ApiError> {
    let query = QueryOptions::of(&cx)?;
    let known = cx.params.value("hash");
    let deadline = Instant::now() + query::with_jitter(query.wait);
    loop {
        let state = cx.api.agent.local().state();
        let (reply, hash) = service_reply(&cx, &state)?;
        if known.is_empty() || hash != known {
            return Ok(reply);
        }
        let change = cx.api.agent.local().wait_for_definition(&cx.path_param, state);
        if !cx.wait(deadline, change).await? {
            // Timeout: read once more, for a change at the last moment.
            return Ok(service_reply(&cx, &cx.api.agent.local().state())?.0);
        }
    }
}

/// Returns the service that the path names, and its content hash.
fn service_reply(cx: &AgentContext, state: &Arc<LocalState>) -> Result<(Reply, String), ApiError> {
    let id = &cx.path_param;
    let unknown = || ApiError::new(StatusCode::NOT_FOUND, format!("unknown service ID: {id}"));
    let service = state.service(id).filter(|service| service.id.is_spelled(id)).ok_or_else(unknown)?;
    cx.authorize(&Permission::read(Resource::Service, &service.name))?;
    let hash = content_hash::service_hash(service);
    let view = AgentServiceView::new(service, cx.api.agent.own_datacenter()).with_hash(&hash);
    Ok((Reply::json(&view)?.with_header("x-consul-contenthash", hash.clone()), hash))
}
