//! Removes or drains an instance, or puts it into maintenance mode, through the agent that registered it. That agent would
//! register an instance again that was removed from the catalog alone.
//!
//! ```text
//!   PUT /v1/internal/ui/order ─► this agent, if the instance is its own
//!                            ├─► a user event ─► the agent of that node, which updates the catalog
//!                            └─► the catalog, if that node has no live agent
//! ```
//!
//! The request is a user event that only agents may send, because client agents accept no RPCs.
//!
//! `node:write` permits every action. `service:write` permits draining and maintenance of the service's instances. A server
//! then takes the service from its catalog, and the instance's agent checks that it agrees.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use http::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::error::RecvError;
use usher_catalog::{
    acl::Secret,
    authz::CompiledRules,
    authz::{Authorizer, EntryPoint},
    command::{Command, Deregistration},
};
use usher_cluster::agent::{Agent, Destination};
use usher_gossip::{
    event::{ACTION_EVENT, NewEvent},
    membership::MemberStatus,
};
use usher_http::{
    context::{AgentContext, ItemPermission},
    forward,
    reply::{ApiError, Reply},
    warnings,
};
use usher_model::{
    CONSUL_SERVICE, NodeName, SERF_HEALTH, ServiceId,
    api::{ActionKind, AgentCheck, HealthEntry, RemoteAction},
    permission::{Permission, Resource},
};
use usher_platform::{blocking, tasks};
use usher_rpc::message::{ApiRequest, ApiResponse};

/// Stands for the agents whose names the caller may not read.
const UNNAMED_AGENT: &str = "another agent";

/// A virtual node whose instances any agent can drain, or put into maintenance mode.
#[derive(Clone, Copy)]
pub struct AgentlessNode {
    pub name: &'static str,
    /// Whether `perform` handles an action.
    pub applies: fn(&RemoteAction) -> bool,
    pub perform: ActionHandler,
}

type ActionHandler = for<'a> fn(&'a AgentContext, &'a RemoteAction) -> BoxFuture<'a, Result<Reply, ApiError>>;

/// `PUT /v1/internal/ui/order`.
pub(crate) async fn submit_action(cx: AgentContext, agentless: Option<AgentlessNode>) -> Result<Reply, ApiError> {
    let mut action: RemoteAction = serde_json::from_slice(&cx.body).map_err(ApiError::decode_failed)?;
    if let Some(node) = agentless
        && (node.applies)(&action)
        && cx.datacenter.is_ok()
    {
        return (node.perform)(&cx, &action).await;
    }
    let agent = &cx.api.agent;
    let is_own_node = action.node == agent.options().node_name;
    let owner = match needs_service_permission(&cx, &action) {
        false => None,
        true if is_own_node => local_service_name(agent, &action.service_id),
        true if agent.is_server() => catalog_service_name(&cx, &action),
        true => return forward_action(&cx, &action).await,
    };
    match &owner {
        Some(service) => cx.authorize(&Permission::write(Resource::Service, service))?,
        None => cx.authorize(&Permission::write(Resource::Node, &action.node))?,
    }
    action.service = owner.unwrap_or_default();
    if action.kind == ActionKind::Remove && action.service_id.is_empty() {
        return Err(ApiError::bad_request("Missing ServiceID: use `usher force-leave` to remove a whole node"));
    }
    if matches!(action.kind, ActionKind::Drain | ActionKind::Undrain) && action.service_id.is_empty() {
        return Err(ApiError::bad_request("Missing ServiceID: only an instance can drain"));
    }
    if action.kind == ActionKind::Remove
        && action.service_id.eq_ignore_ascii_case(CONSUL_SERVICE)
        && is_server(&cx.api.agent, &action.node)
    {
        return Err(ApiError::bad_request(
            "The leader keeps this service for each server: use `usher leave` to remove one",
        ));
    }
    // This datacenter may have a node of the same name.
    let datacenter = cx.params.datacenter();
    if !datacenter.is_empty() && !datacenter.eq_ignore_ascii_case(agent.own_datacenter()) {
        let text = format!("{} is in datacenter {datacenter}: use an agent there", action.node);
        return Err(ApiError::new(StatusCode::CONFLICT, text));
    }
    if is_own_node {
        perform(agent, &action, &cx.authorizer).await.map_err(ApiError::failed)?;
        return Ok(Reply::empty());
    }
    let node_agent = find_agent_of(&cx, &action.node).await?;
    if node_agent == NodeAgent::Running {
        let payload = serde_json::to_vec(&action).map_err(ApiError::failed)?;
        let event = NewEvent { name: ACTION_EVENT.to_owned(), payload, ..NewEvent::default() };
        event.validate().map_err(|error| {
            ApiError::bad_request(format_args!("Shorten the reason, or use the agent of that node: {error}"))
        })?;
        cx.datacenter()?.fire(event).await?;
        return Ok(Reply::empty());
    }
    if action.kind != ActionKind::Remove {
        let text = format!("{} has no running agent, so its services can only be deregistered", action.node);
        return Err(ApiError::new(StatusCode::CONFLICT, text));
    }
    cx.datacenter()?.write(deregister_command(&action)).await?.outcome?;
    let warning =
        format!("The agent of {} is not running. If it returns, it registers the service again.", action.node);
    Ok(warnings::report(Reply::empty(), (node_agent == NodeAgent::Stopped).then_some(warning).as_slice()))
}

/// Whether only the permission for its service can permit an action. The tokens of hosts are confined to their nodes.
fn needs_service_permission(cx: &AgentContext, action: &RemoteAction) -> bool {
    action.kind != ActionKind::Remove
        && !action.service_id.is_empty()
        && !cx.api.agent.is_remote_datacenter(cx.params.datacenter())
        && !cx.authorizer.explain(&Permission::write(Resource::Node, &action.node)).allowed
        && !has_token_of_host(cx)
}

/// Whether the caller's token is one of this agent, or was made for hosts: it has a node identity, or may write a member.
fn has_token_of_host(cx: &AgentContext) -> bool {
    let (agent, secret) = (&cx.api.agent, Secret::from(cx.authorizer.secret()));
    let stored = agent.is_server().then(|| agent.catalog().load().token_by_secret(&secret)).flatten();
    let writes_member = |rules: Arc<CompiledRules>| {
        agent.pools().members_lan().iter().any(|member| rules.allows(&Permission::write(Resource::Node, &member.name)))
    };
    agent.acl_resolver().is_agent_token(&secret)
        || stored.is_some_and(|token| !token.nodes.is_empty() || token.is_shared_by_agents())
        || cx.authorizer.compiled_rules().is_some_and(writes_member)
}

/// `None` also if the caller may not read the service, so that a refusal does not name it.
fn catalog_service_name(cx: &AgentContext, action: &RemoteAction) -> Option<String> {
    let name = cx.api.agent.catalog().load().stored_node(&action.node)?.service(&action.service_id)?.name.to_string();
    cx.authorizer.explain(&Permission::read(Resource::Service, &name)).allowed.then_some(name)
}

fn local_service_name(agent: &Agent, id: &str) -> Option<String> {
    let (local, id) = (agent.local(), ServiceId::from(id));
    let service = local.state().services.values().find(|service| service.id == id).cloned();
    Some(service.or_else(|| local.reaped_service(&id))?.name.to_string())
}

/// Has a server decide on an action, and perform it.
pub async fn forward_action(cx: &AgentContext, action: &RemoteAction) -> Result<Reply, ApiError> {
    let request = ApiRequest {
        method: "PUT".to_owned(),
        uri: RemoteAction::PATH.to_owned(),
        node: cx.source_node.clone(),
        client: cx.client_ip.map_or_default(|client| client.to_string()),
        token: cx.authorizer.secret().to_owned(),
        body: serde_json::to_vec(action).map_err(ApiError::failed)?,
        ..ApiRequest::default()
    };
    Ok(forward::reply_from_agent(cx.api.agent.role().forward(request, Destination::Any).await?))
}

/// Whether a node has an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodeAgent {
    Running,
    Stopped,
    Absent,
}

/// The catalog has a new host before gossip has told every agent of it, so the leader is asked about a node that is no member.
async fn find_agent_of(cx: &AgentContext, node: &NodeName) -> Result<NodeAgent, ApiError> {
    let members = cx.api.agent.pools().members_lan();
    let statuses: Vec<_> = members.iter().filter(|it| *node == it.name).map(|it| it.status).collect();
    if statuses.contains(&MemberStatus::Alive) {
        return Ok(NodeAgent::Running);
    }
    if !statuses.is_empty() {
        return Ok(NodeAgent::Stopped);
    }
    let request = ApiRequest {
        method: "GET".to_owned(),
        uri: format!("/v1/health/node/{}", utf8_percent_encode(node, NON_ALPHANUMERIC)),
        token: cx.authorizer.secret().to_owned(),
        ..ApiRequest::default()
    };
    let response = cx.api.agent.role().forward(request, Destination::Leader).await?;
    let status = response.status;
    let checks: Vec<AgentCheck> = read_list(Some(response)).await.ok_or_else(|| {
        ApiError::internal(format!("The leader does not tell whether {node} has an agent (status {status}): try again"))
    })?;
    Ok(match checks.iter().find(|check| check.check_id == SERF_HEALTH) {
        Some(check) if check.is_critical() => NodeAgent::Stopped,
        Some(_) => NodeAgent::Running,
        None => NodeAgent::Absent,
    })
}

fn is_server(agent: &Agent, node: &NodeName) -> bool {
    agent.pools().members_lan().iter().any(|it| *node == it.name && it.is_server() && it.status == MemberStatus::Alive)
}

/// `GET /v1/internal/ui/followers/:service`: the client agents that subscribe to a service at this server.
pub(crate) async fn list_subscribers(cx: AgentContext) -> Result<Reply, ApiError> {
    let service = cx.require_path_param("Missing service name")?;
    cx.authorize(&Permission::read(Resource::Service, service))?;
    let view = |(agent, current)| SubscribedAgentView { agent: readable_name(&cx, agent), current };
    let subscribers = cx
        .api
        .agent
        .server()
        .into_iter()
        .flat_map(|server| server.subscribers(service, &cx.api.agent.pools().members_lan()));
    Reply::json(&subscribers.map(view).collect::<Vec<_>>())
}

/// The name of an agent, if the caller may read its node.
fn readable_name(cx: &AgentContext, agent: String) -> String {
    let may_read = ItemPermission::node(&agent).is_granted_to(&cx.authorizer);
    if may_read { agent } else { UNNAMED_AGENT.to_owned() }
}

/// A client agent that subscribes to a service.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SubscribedAgentView {
    agent: String,
    /// Whether it has the newest state.
    current: bool,
}

/// `GET /v1/internal/ui/answering?service=&node=&id=`: agents by whether they return an instance in DNS answers. A
/// client agent returns the same as its server once it has the server's newest state. Agents on nodes that the caller
/// may not read have no name.
pub(crate) async fn answering_agents(cx: AgentContext) -> Result<Reply, ApiError> {
    let [service, node, id] = ["service", "node", "id"].map(|name| cx.params.value(name));
    cx.authorize(&Permission::read(Resource::Service, service))?;
    let request = |path: &str| ApiRequest {
        method: "GET".to_owned(),
        uri: format!("{path}{}?stale", utf8_percent_encode(service, NON_ALPHANUMERIC)),
        token: cx.authorizer.secret().to_owned(),
        ..ApiRequest::default()
    };
    let mut view = AnsweringAgentsView::default();
    let is_it = |entry: &HealthEntry| entry.node.node == node && entry.service.id == id;
    let is_healthy = |entry: &HealthEntry| !entry.checks.iter().any(AgentCheck::is_critical);
    let mut servers: HashMap<String, bool> = HashMap::new();
    for (server, response) in cx.api.agent.pools().query_each_server(request("/v1/health/service/")).await {
        let Some(known) = read_list::<HealthEntry>(response).await else {
            view.silent.push(server);
            continue;
        };
        let answers = known.iter().any(|entry| is_it(entry) && is_healthy(entry));
        view.list_for(answers).push(server.clone());
        servers.insert(server, answers);
    }
    // Must follow the first round: an agent that is current by now has at least the state that its server reported
    // there.
    for (server, response) in cx.api.agent.pools().query_each_server(request("/v1/internal/ui/followers/")).await {
        let Some(answers) = servers.get(&server) else { continue };
        view.add_subscribers(server, *answers, response).await;
    }
    for list in [&mut view.with, &mut view.without, &mut view.silent] {
        *list = std::mem::take(list).into_iter().map(|agent| readable_name(&cx, agent)).collect();
        list.sort();
        list.dedup();
    }
    Reply::json(&view)
}

/// Reads a server's response. A large one arrives in pieces, and takes too long to parse on the runtime.
async fn read_list<T: for<'de> Deserialize<'de> + Send + 'static>(response: Option<ApiResponse>) -> Option<Vec<T>> {
    let body = forward::reply_from_agent(response?).body.collect().await?;
    blocking::run(move || serde_json::from_slice(&body).ok()).await.ok()?
}

/// Agents by whether they return an instance.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct AnsweringAgentsView {
    with: Vec<String>,
    without: Vec<String>,
    /// Servers that do not respond.
    silent: Vec<String>,
}

impl AnsweringAgentsView {
    /// Adds the client agents in the `response` of a server, which `answers` with the instance or does not.
    async fn add_subscribers(&mut self, server: String, answers: bool, response: Option<ApiResponse>) {
        let Some(subscribers) = read_list::<SubscribedAgentView>(response).await else {
            // Its client agents are unknown, so the lists are incomplete.
            return self.silent.push(server);
        };
        for SubscribedAgentView { agent, current } in subscribers {
            self.list_for(answers == current).push(agent);
        }
    }

    fn list_for(&mut self, answers: bool) -> &mut Vec<String> {
        if answers { &mut self.with } else { &mut self.without }
    }
}

/// Performs the actions that other agents send as events. Ends when the agent does.
pub fn perform_remote_actions(agent: Agent) -> BoxFuture<'static, ()> {
    let mut events = agent.pools().events();
    Box::pin(async move {
        loop {
            match events.recv().await {
                Ok(event) if event.event.name == ACTION_EVENT => {
                    let agent = agent.clone();
                    tasks::spawn(async move { handle_event(&agent, &event.event.payload).await });
                }
                Ok(_) => {}
                Err(RecvError::Lagged(missed)) => {
                    tracing::warn!(target: "agent", missed, "too many events at once: requests of other agents may be lost");
                }
                Err(RecvError::Closed) => return,
            }
        }
    })
}

/// Performs an action from another agent, if it is for this one.
async fn handle_event(agent: &Agent, payload: &[u8]) {
    let action: RemoteAction = match serde_json::from_slice(payload) {
        Ok(action) => action,
        Err(error) => return tracing::warn!(target: "agent", %error, "ignoring an invalid request of another agent"),
    };
    if action.node != agent.options().node_name {
        return;
    }
    let RemoteAction { service_id, kind, reason, .. } = &action;
    // The agent that received the request has checked the caller's permission. This agent acts with its own token.
    let token = agent.acl_resolver().agent_tokens().agent_token().clone();
    match perform(agent, &action, &agent.resolve_token(token.reveal(), EntryPoint::Http).await).await {
        Ok(()) => {
            tracing::info!(target: "agent", service_id, deed = kind.name(), reason, "Changed a registration")
        }
        Err(error) => {
            tracing::error!(target: "agent", service_id, deed = kind.name(), %error, "Cannot change a registration")
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum ActionError {
    #[error(transparent)]
    Local(#[from] usher_local::LocalError),
    #[error(transparent)]
    Cluster(#[from] usher_catalog::proposal::ClusterError),
    #[error("this agent has no such instance of the service {0:?}")]
    OtherService(String),
}

/// Performs an action on this agent.
async fn perform(agent: &Agent, action: &RemoteAction, authorizer: &Authorizer) -> Result<(), ActionError> {
    let local = agent.local();
    let has_other_service = || local_service_name(agent, &action.service_id).as_ref() != Some(&action.service);
    if !action.service.is_empty() && has_other_service() {
        return Err(ActionError::OtherService(action.service.clone()));
    }
    let service = Some(action.service_id.as_str()).filter(|id| !id.is_empty());
    match action.kind {
        ActionKind::Remove => {
            let was_here = local.deregister_service(&action.service_id).await?;
            if !was_here {
                // It is registered in the catalog alone.
                let datacenter = agent.datacenter("", authorizer)?;
                datacenter.write(deregister_command(action)).await?;
            }
            Ok(())
        }
        ActionKind::Drain | ActionKind::Undrain => {
            let time = action.seconds.map(|seconds| Duration::from_secs(seconds.into()));
            Ok(local.set_draining(&action.service_id.as_str().into(), action.kind == ActionKind::Drain, time).await?)
        }
        ActionKind::Maintain | ActionKind::Resume => {
            let enable = action.kind == ActionKind::Maintain;
            local.set_maintenance(service, enable, &action.reason, authorizer.secret()).await?;
            Ok(())
        }
    }
}

fn deregister_command(action: &RemoteAction) -> Command {
    let node = action.node.clone();
    let service_id = action.service_id.clone();
    Command::Deregister(Deregistration { node, service_id: service_id.into(), ..Deregistration::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_server_that_does_not_list_its_subscribers_is_reported() {
        let body = br#"[{"Agent": "c1", "Current": true}, {"Agent": "c2", "Current": false}]"#.to_vec();
        let headers = vec![("content-type".to_owned(), "application/json".to_owned())];
        let listed = ApiResponse { status: 200, headers, body, ..ApiResponse::default() };
        let mut view = AnsweringAgentsView::default();
        view.add_subscribers("s1".to_owned(), true, Some(listed)).await;
        view.add_subscribers("s2".to_owned(), true, None).await;
        assert_eq!([view.with, view.without, view.silent], [["c1"], ["c2"], ["s2"]]);
    }
}
