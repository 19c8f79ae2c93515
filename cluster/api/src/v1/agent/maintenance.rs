//! Maintenance mode and draining: take a service of this agent, or the whole node, out of service, and back.

use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply},
    warnings,
};
use usher_local::LocalError;
use usher_model::{
    api::{ActionKind, RemoteAction},
    permission::{Permission, Resource},
};
use usher_syntax::values::{go_bool, go_duration};

use super::{require_service, unknown_service};
use crate::v1::remote_action::AgentlessNode;

/// `PUT /v1/agent/service/maintenance/:id?enable=&reason=`.
pub(crate) async fn service(cx: AgentContext, agentless: Option<AgentlessNode>) -> Result<Reply, ApiError> {
    let id = cx.require_path_param("Missing service ID")?;
    let enable = enable(&cx)?;
    let kind = if enable { ActionKind::Maintain } else { ActionKind::Resume };
    if let Some(mark) = cx.api.agent.local().kept_maintenance().iter().find(|mark| mark.service_id == id) {
        cx.authorize(&Permission::write(Resource::Service, &mark.service_name))?;
        return set(&cx, Some(id), enable).await;
    }
    if let Some(node) = agentless
        && let Some(action) = agentless_action(&cx, node, kind)
    {
        return (node.perform)(&cx, &action).await;
    }
    let service = require_service(&cx, id)?;
    cx.authorize(&Permission::write(Resource::Service, &service.name))?;
    set(&cx, Some(&service.id), enable).await
}

/// `PUT /v1/agent/service/drain/:id?enable=&ttl=`. Consul has no such endpoint.
pub(crate) async fn drain(cx: AgentContext, agentless: Option<AgentlessNode>) -> Result<Reply, ApiError> {
    let id = cx.require_path_param("Missing service ID")?;
    let enable = enable(&cx)?;
    let kind = if enable { ActionKind::Drain } else { ActionKind::Undrain };
    if let Some(node) = agentless
        && let Some(action) = agentless_action(&cx, node, kind)
    {
        return (node.perform)(&cx, &action).await;
    }
    let service = require_service(&cx, id)?;
    cx.authorize(&Permission::write(Resource::Service, &service.name))?;
    let time = cx.params.has("ttl").then(|| go_duration(cx.params.value("ttl"))).transpose();
    let time = time.map_err(|error| ApiError::plain_bad_request(format!("Invalid value for ttl: {error}")))?;
    cx.api.agent.local().set_draining(&service.id, enable, time).await?;
    if !enable && require_service(&cx, id)?.draining {
        let text = format!("The definition of service {id:?} sets Draining. Register it again without that.");
        return Err(ApiError::plain_bad_request(text));
    }
    Ok(warnings::report_unsent(&cx.api.agent))
}

/// `PUT /v1/agent/maintenance?enable=&reason=`.
pub(crate) async fn node(cx: AgentContext) -> Result<Reply, ApiError> {
    let enable = enable(&cx)?;
    cx.authorize(&Permission::write(Resource::Node, &cx.api.agent.options().node_name))?;
    set(&cx, None, enable).await
}

/// The action for an ID that this agent lacks, if it may be that of an instance on `node`.
fn agentless_action(cx: &AgentContext, node: AgentlessNode, kind: ActionKind) -> Option<RemoteAction> {
    if require_service(cx, &cx.path_param).is_ok() || cx.params.has("ttl") {
        return None;
    }
    let action = RemoteAction::new(kind, node.name, &cx.path_param);
    Some(RemoteAction { reason: cx.params.value("reason").to_owned(), ..action }).filter(node.applies)
}

/// Parses `?enable=`, which is required.
fn enable(cx: &AgentContext) -> Result<bool, ApiError> {
    if !cx.params.has("enable") {
        return Err(ApiError::plain_bad_request("Missing value for enable"));
    }
    let value = cx.params.value("enable");
    go_bool(value).ok_or_else(|| ApiError::plain_bad_request(format!("Invalid value for enable: {value:?}")))
}

async fn set(cx: &AgentContext, service_id: Option<&str>, enable: bool) -> Result<Reply, ApiError> {
    let reason = cx.params.value("reason");
    let token = cx.registration_token();
    let set = cx.api.agent.local().set_maintenance(service_id, enable, reason, &token).await;
    set.map_err(|error| match error {
        // Deregistered since the lookup above.
        LocalError::UnknownService(id) => unknown_service(&id),
        error => error.into(),
    })?;
    Ok(warnings::report_unsent(&cx.api.agent))
}
