//! `GET /v1/status/ready`: whether this agent can answer, for containers and load balancers. Consul has no such endpoint.
//!
//! An agent stays ready in an outage, because its DNS answers from the last known state: a balancer that took all agents
//! out would turn the loss of the quorum into that of all names. The route is public, so its texts name nothing.

use std::time::Duration;

use http::StatusCode;
use usher_cluster::agent::Agent;
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_model::api::ReadinessView;
use usher_rpc::subscription::registered_texts;

/// `GET /v1/status/ready`: status 200 or 503. With `?current` an old catalog is not enough, and with `?rollout` this
/// process must have caught up with its cluster once.
pub(crate) async fn ready(cx: AgentContext) -> Result<Reply, ApiError> {
    let mut view = readiness(&cx.api.agent, cx.options.dns_max_stale);
    if view.ready && cx.params.has("rollout") && !cx.api.agent.is_ready_for_rollout().await {
        let reason = match cx.api.agent.is_server() {
            true => "this server has not been a voter with a current log since its start",
            false => "this agent has not reached a server with a leader since its start",
        };
        view = ReadinessView { ready: false, current: false, reason: reason.to_owned() };
    }
    let is_enough = if cx.params.has("current") { view.current } else { view.ready };
    Ok(Reply::json(&view)?.with_status(if is_enough { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }))
}

/// Whether the agent can answer queries from a catalog of at most this age.
pub fn readiness(agent: &Agent, max_stale: Duration) -> ReadinessView {
    let view = |ready, reason: &str| ReadinessView { ready, current: reason.is_empty(), reason: reason.to_owned() };
    let state = agent.catalog().state();
    let staleness = agent.catalog().staleness().unwrap_or_default();
    let leadership = agent.leadership();
    if !agent.is_server() && state.subscription_index(&registered_texts()).is_none() {
        return view(false, "this agent has no catalog yet: it has not reached a server that has one");
    }
    // A first leader registers the servers.
    if agent.is_server() && (!state.is_complete() || state.agent_nodes().next().is_none()) {
        return view(false, "this server has no catalog yet: it waits for a leader");
    }
    if staleness.freshness.is_behind() || staleness.leader_data.is_some() && !staleness.freshness.is_current() {
        return view(false, "this server lacks changes that the other servers have");
    }
    match staleness.freshness.age() {
        Some(age) if age > max_stale => view(false, "the catalog of this agent is older than dns_config.max_stale"),
        _ if leadership.stall.is_some() => view(true, "this server has a leader, but its writes make no progress"),
        Some(age) => view(true, &format!("no leader or no reachable server for {} s", age.as_secs())),
        None if agent.is_server() && !leadership.is_known => view(true, "no leader"),
        None => view(true, ""),
    }
}
