//! `/v1/agent/…`: the agent that receives the request. Its state, the gossip members it knows, its registrations, and
//! commands such as join and leave.
//!
//! No endpoint here takes a datacenter.

mod content_hash;
pub(crate) mod definitions;
pub mod dns;
pub(crate) mod health;
pub(crate) mod host;
pub(crate) mod maintenance;
pub(crate) mod metrics;
pub(crate) mod monitor;
pub(crate) mod pprof;
pub mod query_stats;
pub(crate) mod query_tail;
pub(crate) mod readiness;
pub(crate) mod registration;
mod replacement;
pub(crate) mod reports;
pub(crate) mod self_info;
pub(crate) mod services;
pub(crate) mod tokens;
mod views;

use std::sync::Arc;

use http::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::sync::oneshot;
use usher_cluster::agent::Destination;
use usher_gossip::membership::Member;
use usher_http::{
    context::{AgentContext, ItemPermission},
    reply::{ApiError, Reply},
    state::Control,
};
use usher_local::LocalState;
use usher_model::{Check, Service, TagKey};
use usher_rpc::message::ApiRequest;

use self::views::{MEMBER, member_view};

/// `GET /v1/agent/members`. Any value of `?wan=` selects the members of the WAN pool.
pub(crate) fn members(cx: &AgentContext) -> Result<Reply, ApiError> {
    let segment = cx.params.value("segment");
    if !matches!(segment, "" | "_all") {
        return Err(ApiError::internal("Network segments are not supported in this version"));
    }
    let filter = cx.compile_filter(MEMBER)?;
    let agent = &cx.api.agent;
    let mut members =
        if cx.params.value("wan").is_empty() { agent.pools().members_lan() } else { agent.pools().members_wan() };
    cx.retain_readable(&mut members, |member| ItemPermission::node(member_node(member)));
    let mut views: Vec<_> = members.into_iter().map(member_view).collect();
    filter.retain(&mut views, |view| view);
    Reply::json(&views)
}

/// The node name of a member: in the WAN pool, member names end in `.DATACENTER`.
fn member_node(member: &Member) -> &str {
    let suffix = member.tags.get(TagKey::Datacenter).unwrap_or_default();
    member.name.strip_suffix(suffix).and_then(|name| name.strip_suffix('.')).unwrap_or(&member.name)
}

/// `PUT /v1/agent/join/:address`.
pub(crate) async fn join(cx: AgentContext) -> Result<Reply, ApiError> {
    let wan = !cx.params.value("wan").is_empty();
    cx.api.agent.pools().join(std::slice::from_ref(&cx.path_param), wan).await.map_err(ApiError::failed)?;
    Ok(Reply::empty())
}

/// `PUT /v1/agent/force-leave/:node`. `?prune` removes the member at once.
pub(crate) async fn force_leave(cx: AgentContext) -> Result<Reply, ApiError> {
    let prune = cx.params.has("prune");
    let wan_alone = cx.params.has("wan");
    if !cx.api.agent.is_server() && cx.api.agent.pools().has_access_control() {
        confirm_by_server(&cx, prune).await?;
    }
    cx.api.agent.pools().force_leave(&cx.path_param, prune, wan_alone).await.map_err(ApiError::failed)?;
    Ok(Reply::empty())
}

/// Has a server mark the member, too: the servers of a cluster with access control believe no one else. Without a server
/// this agent's mark has to do.
async fn confirm_by_server(cx: &AgentContext, prune: bool) -> Result<(), ApiError> {
    let node = utf8_percent_encode(&cx.path_param, NON_ALPHANUMERIC);
    let request = ApiRequest {
        method: "PUT".to_owned(),
        uri: format!("/v1/agent/force-leave/{node}{}", if prune { "?prune" } else { "" }),
        token: cx.authorizer.secret().to_owned(),
        ..ApiRequest::default()
    };
    let Ok(response) = cx.api.agent.role().forward(request, Destination::Any).await else { return Ok(()) };
    // A server that refuses the request itself needs no confirmation.
    match response.is_denial() {
        true => Err(ApiError::new(StatusCode::FORBIDDEN, String::from_utf8_lossy(&response.body))),
        false => Ok(()),
    }
}

/// `PUT /v1/agent/leave`. The reply is sent when the agent has left the cluster, before it exits.
pub(crate) async fn leave(cx: AgentContext) -> Result<Reply, ApiError> {
    let (done, left) = oneshot::channel();
    send_control(&cx, Control::Leave(done)).await?;
    left.await.map_err(|_| stopping_error())?;
    Ok(Reply::empty())
}

/// `PUT /v1/agent/reload`. The reply is sent when the configuration is reloaded, or has the error. With
/// `?changes` it names the settings and instances that have changed, and those that the servers refuse.
pub(crate) async fn reload(cx: AgentContext) -> Result<Reply, ApiError> {
    let (done, reloaded) = oneshot::channel();
    send_control(&cx, Control::Reload(done)).await?;
    let changed = reloaded.await.map_err(|_| stopping_error())?.map_err(ApiError::failed)?;
    if cx.params.has("changes") { Reply::json(&changed) } else { Ok(Reply::empty()) }
}

async fn send_control(cx: &AgentContext, control: Control) -> Result<(), ApiError> {
    cx.api.control.send(control).await.map_err(|_| stopping_error())
}

fn stopping_error() -> ApiError {
    ApiError::internal("the agent is stopping")
}

/// Finds a check by ID, ignoring case as registration does.
fn find_check<'a>(state: &'a LocalState, id: &str) -> Option<&'a Arc<Check>> {
    // The exact ID is the fast path.
    state.checks.get(id).or_else(|| state.checks.values().find(|check| check.id == id))
}

/// Finds a service by ID, also a reaped one that may return, or returns 404.
fn require_service(cx: &AgentContext, id: &str) -> Result<Arc<Service>, ApiError> {
    let local = cx.api.agent.local();
    local.state().service(id).cloned().or_else(|| local.reaped_service(&id.into())).ok_or_else(|| unknown_service(id))
}

fn unknown_service(id: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, format!("No service registered with ID {id:?}"))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use usher_gossip::membership::{Member, MemberInfo, MemberStatus};
    use usher_model::TagKey;

    use super::member_node;

    #[test]
    fn members_between_datacenters_are_nodes_too() {
        let member = |name: &str| {
            Member::from(MemberInfo {
                name: name.to_owned(),
                address: Ipv4Addr::LOCALHOST.into(),
                port: 1,
                tags: [(TagKey::Datacenter, "dc1")].into_iter().collect(),
                status: MemberStatus::Alive,
            })
        };
        assert_eq!(member_node(&member("n1")), "n1");
        assert_eq!(member_node(&member("n1.dc1")), "n1");
        assert_eq!(member_node(&member("n1dc1")), "n1dc1");
    }
}
