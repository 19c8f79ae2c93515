//! `GET /v1/agent/metrics`, and the same as a stream.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use metrics::Label;
use usher_catalog::{CatalogState, ServiceEntry};
use usher_cluster::agent::{ClusterHealth, Datacenter, ServerRole};
use usher_gossip::membership::API_VERSION;
use usher_http::{
    context::{AgentContext, ItemPermission, render_report},
    options::Options,
    reply::{ApiError, Reply, ReplyBody},
    state::ApiState,
};
use usher_model::HealthStatus;
use usher_telemetry::metrics::{AgentMetrics, SEND_INTERVAL, wait_for_interval_end};

use crate::problems;

/// Services without a healthy instance that get a series of their own. The others are only counted.
const MAX_NAMED_SERVICES: usize = 500;

/// `GET /v1/agent/metrics`: JSON, or Prometheus' text format with `?format=prometheus` or if the client accepts only
/// text.
pub(crate) async fn metrics(cx: AgentContext) -> Result<Reply, ApiError> {
    render_report(cx, render_metrics).await
}

fn render_metrics(cx: &AgentContext) -> Result<Reply, ApiError> {
    if cx.params.value("format") == "prometheus" || (cx.wants_text && !cx.params.has("format")) {
        let mut text = current_metrics(&cx.api).render_prometheus();
        if cx.api.agent.is_server() {
            let datacenter = cx.api.agent.datacenter("", &cx.authorizer)?;
            text += &render_down_services(cx);
            text += &render_critical_problems(cx, &datacenter);
        }
        return Ok(Reply::text("text/plain; version=0.0.4; charset=utf-8", text));
    }
    Reply::json(&current_metrics(&cx.api).summary())
}

/// A series for each service without a healthy instance that the caller may read.
fn render_down_services(cx: &AgentContext) -> String {
    let state = cx.api.agent.catalog().state();
    let is_readable = |name: &&str| ItemPermission::service(name).is_granted_to(&cx.authorizer);
    let names = down_services(&cx.options, &state).filter(is_readable);
    cx.api.metrics.render_flags("usher.service.down", ["service"], names.take(MAX_NAMED_SERVICES).map(|name| [name]))
}

/// A series for each kind of problem that `usher status` calls critical, and for each of its nodes that the caller may read.
fn render_critical_problems(cx: &AgentContext, datacenter: &Datacenter) -> String {
    let kinds = problems::critical_kinds(cx, datacenter);
    let nodes = kinds.iter().flat_map(|(kind, nodes)| nodes.iter().map(move |node| [kind.as_str(), node]));
    let readable = nodes.filter(|[_, node]| ItemPermission::node(node).is_granted_to(&cx.authorizer));
    let by_kind = cx.api.metrics.render_flags("usher.problem.critical", ["kind"], kinds.keys().map(|it| [it.as_str()]));
    by_kind + &cx.api.metrics.render_flags("usher.node.critical", ["kind", "node"], readable)
}

/// Names of the services for which DNS has no healthy instance.
fn down_services<'s>(options: &Options, state: &'s CatalogState) -> impl Iterator<Item = &'s str> + use<'s> {
    state.select_services(|entry| !options.dns_criteria.has_healthy_instance(entry)).into_iter().map(ServiceEntry::name)
}

/// `GET /v1/agent/metrics/stream`: a line of JSON at the end of each interval of ten seconds, until the client
/// disconnects.
pub(crate) async fn stream(cx: AgentContext) -> Result<Reply, ApiError> {
    let lines = stream::unfold(Arc::clone(&cx.api), async |api| {
        wait_for_interval_end().await;
        let mut line = serde_json::to_vec(&current_metrics(&api).summary()).ok()?;
        line.push(b'\n');
        Some((Bytes::from(line), api))
    });
    Ok(Reply { body: ReplyBody::Endless(lines.boxed()), ..Reply::empty() })
}

/// The metrics, after the gauges that are computed on demand have been updated.
pub(crate) fn current_metrics(api: &ApiState) -> &AgentMetrics {
    let ApiState { agent, metrics, .. } = api;
    let set = |name, value| metrics.set_gauge(name, Vec::new(), value);
    metrics.set_gauge("version", vec![Label::new("version", API_VERSION), Label::new("pre_release", "")], 1.0);
    let status = agent.status();
    set("raft.applied_index", status.applied_index as f64);
    set("raft.last_index", status.last_log_index as f64);
    if agent.is_server() {
        set("server.isLeader", f64::from(u8::from(status.is_leader)));
        // Only the leader knows the health of servers; elsewhere these gauges are NaN.
        let health = agent.server().and_then(ServerRole::cluster_health);
        let value_of = |figure: fn(&ClusterHealth) -> f64| health.as_ref().map_or(f64::NAN, figure);
        set("autopilot.healthy", value_of(|health| f64::from(u8::from(health.healthy))));
        set("autopilot.failure_tolerance", value_of(|health| health.failure_tolerance as f64));
        let state = agent.catalog().state();
        set("state.nodes", state.node_count() as f64);
        set("state.services", state.service_count() as f64);
        set("state.service_instances", state.instance_count() as f64);
        set("usher.services.down", down_services(&api.options.load(), &state).count() as f64);
        set("state.kv_entries", state.key_count() as f64);
        let (servers, clients): (Vec<_>, Vec<_>) =
            agent.pools().members_lan().into_iter().partition(|member| member.is_server());
        set("members.servers", servers.len() as f64);
        set("members.clients", clients.len() as f64);
    }
    set("usher.agent.without_server", f64::from(u8::from(agent.role().server_outage().is_some())));
    let local = agent.local().state();
    set("agent.services", local.services.len() as f64);
    let in_state = |status: &HealthStatus| local.checks.values().filter(|check| check.status == *status).count() as f64;
    set("agent.checks.passing", in_state(&HealthStatus::Passing));
    set("agent.checks.warning", in_state(&HealthStatus::Warning));
    set("agent.checks.critical", in_state(&HealthStatus::Critical));
    metrics
}

/// Sends metrics at each interval if destinations are configured, until it is dropped.
pub async fn export_metrics(api: Arc<ApiState>) {
    let mut ticks = tokio::time::interval(SEND_INTERVAL);
    loop {
        ticks.tick().await;
        let sinks = &api.options.load().metrics_sinks;
        if !sinks.is_empty() {
            sinks.send_summary(&current_metrics(&api).summary()).await;
        }
    }
}
