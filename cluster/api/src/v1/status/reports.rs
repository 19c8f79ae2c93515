//! `GET /v1/status/problems` and `GET /v1/status/instances`. Consul has neither.
//!
//! ```text
//!   client agent ─► any server ─► the leader, which alone knows the servers that lag
//! ```
//!
//! Both are needed most in an outage, so an agent that gets no answer in time reports what it knows by itself.

use std::time::Duration;

use http::StatusCode;
use usher_cluster::agent::Destination;
use usher_http::{
    context::{AgentContext, render_in_queue, render_report},
    forward::{self, ForwardedRequest},
    reply::{ApiError, Reply},
};
use usher_model::api::StatusReport;
use usher_rpc::message::ApiRequest;

use crate::problems::{self, ClusterFacts, InstanceFilter};

/// Time for which a follower waits for the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a client agent waits for a server, which may wait for the leader.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

/// `GET /v1/status/problems`.
pub(crate) async fn problems(mut cx: AgentContext) -> Result<Reply, ApiError> {
    let source = ask_better_informed(&mut cx, "/v1/status/problems").await?;
    let has_conditions =
        !cx.api.agent.is_remote_datacenter(cx.params.datacenter()) && !cx.api.agent.conditions().active().is_empty();
    let conditions = if has_conditions {
        problems::own_conditions(&ClusterFacts::gather(&cx, cx.datacenter()?))
    } else {
        Vec::new()
    };
    let reply = match source {
        ReportSource::Other(reply) => reply,
        ReportSource::Own { server_error } => {
            render_report(cx, |cx| Reply::json(&problems::find_problems(&own_facts(cx, server_error)?))).await?
        }
    };
    if conditions.is_empty() || reply.status != StatusCode::OK {
        return Ok(reply);
    }
    // Whoever has written the report, only this agent has the details of its conditions.
    let json = reply.body.collect().await.ok_or_else(|| ApiError::internal("the server has sent no report"))?;
    let parsed = serde_json::from_slice(&json);
    let mut report: StatusReport =
        parsed.map_err(|error| ApiError::internal(format!("the server's report is invalid: {error}")))?;
    problems::merge_conditions(&mut report, conditions);
    Reply::json(&report)
}

/// `GET /v1/status/instances`, all or those with `?service=` and `?id=`. With `?failing` only those with a reason.
/// `?detailed` adds what the catalog has of their definitions.
pub(crate) async fn instances(mut cx: AgentContext) -> Result<Reply, ApiError> {
    let server_error = match ask_better_informed(&mut cx, "/v1/status/instances").await? {
        ReportSource::Other(reply) => return Ok(reply),
        ReportSource::Own { server_error } => server_error,
    };
    let render = |cx: &AgentContext| {
        let [service, id] = ["service", "id"].map(|name| cx.params.value(name));
        let [only_failing, with_definitions] = ["failing", "detailed"].map(|name| cx.params.has(name));
        let filter = InstanceFilter { service, id, only_failing, with_definitions };
        Reply::json(&problems::list_instances(&own_facts(cx, server_error)?, filter))
    };
    render_in_queue(cx, render).await
}

/// The best informed agent that responds.
enum ReportSource {
    Other(Reply),
    Own { server_error: Option<String> },
}

async fn ask_better_informed(cx: &mut AgentContext, path: &str) -> Result<ReportSource, ApiError> {
    let uri = forwarded_uri(cx, path);
    let datacenter = cx.params.datacenter().to_owned();
    let mut server_error = None;
    if cx.api.agent.is_remote_datacenter(&datacenter) {
        let request = ForwardedRequest { method: "GET", uri };
        if let Some(reply) = forward::forward_to_datacenter(&cx.api, &mut cx.cx, request, &datacenter).await? {
            return Ok(ReportSource::Other(reply));
        }
    } else if !cx.api.agent.is_server() {
        match ask_server(cx, uri).await {
            Ok(reply) => return Ok(ReportSource::Other(reply)),
            Err(error) => server_error = Some(error),
        }
    } else if let Some(reply) = ask_leader(cx, uri).await {
        return Ok(ReportSource::Other(reply));
    }
    Ok(ReportSource::Own { server_error })
}

fn own_facts(cx: &AgentContext, server_error: Option<String>) -> Result<ClusterFacts<'_>, ApiError> {
    let mut facts = ClusterFacts::gather(cx, cx.datacenter()?);
    facts.server_error = server_error;
    Ok(facts)
}

/// The path with the parameters that choose the result. A token travels beside it.
fn forwarded_uri(cx: &AgentContext, path: &str) -> String {
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    let pairs =
        [("dc", cx.params.datacenter()), ("service", cx.params.value("service")), ("id", cx.params.value("id"))];
    query.extend_pairs(pairs.iter().filter(|(_, value)| !value.is_empty()));
    query.extend_pairs(["failing", "detailed"].into_iter().filter(|flag| cx.params.has(flag)).map(|flag| (flag, "")));
    query.append_pair(problems::ONLY_PASSING_PARAM, &problems::dns_criteria(cx).only_passing.to_string());
    format!("{path}?{}", query.finish())
}

/// The reply of any server to a client agent, or the reason why there is none.
async fn ask_server(cx: &AgentContext, uri: String) -> Result<Reply, String> {
    match cx.api.agent.role().server_outage() {
        Some(reason) => Err(reason),
        None => ask(cx, uri, Destination::Any, SERVER_TIMEOUT).await,
    }
}

/// The leader's report, if this server follows one and gets it.
async fn ask_leader(cx: &AgentContext, uri: String) -> Option<Reply> {
    let leadership = cx.api.agent.leadership();
    if !leadership.has_leader() || leadership.is_leader || cx.datacenter.is_err() {
        return None;
    }
    ask(cx, uri, Destination::Leader, LEADER_TIMEOUT).await.ok().filter(|reply| reply.status == StatusCode::OK)
}

async fn ask(cx: &AgentContext, uri: String, destination: Destination, limit: Duration) -> Result<Reply, String> {
    let request = ApiRequest {
        method: "GET".to_owned(),
        uri,
        node: cx.source_node.clone(),
        client: cx.client_ip.map_or_default(|client| client.to_string()),
        token: cx.authorizer.secret_for_reads(),
        ..ApiRequest::default()
    };
    let agent = &cx.api.agent;
    match tokio::time::timeout(limit, agent.role().forward(request, destination)).await {
        Ok(response) => response.map(forward::reply_from_agent).map_err(|error| error.to_string()),
        Err(_) => Err(agent
            .role()
            .last_call_error()
            .unwrap_or_else(|| format!("none responded within {} s", limit.as_secs()))),
    }
}
