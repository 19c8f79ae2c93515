//! The flag `-node` of `maint`, `services drain` and `services deregister`.
//!
//! An action reaches the agent of its node by gossip, which has no response. So it is done once the catalog shows it.

use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};
use usher_client::{ApiClient, ClientError};
use usher_model::{
    NODE_MAINTENANCE_ID, SERVICE_MAINTENANCE_PREFIX,
    api::{ActionKind, AgentCheck, InstanceReport, NodeService, NodeServices, RemoteAction},
};

use super::error::{CommandError, ErrorContext};
use crate::output::{Output, progress::waiting_for};

/// Time in which the catalog has to show an action.
const CONFIRMATION_TIME: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Nodes that a hint names. The others are only counted.
const MAX_NAMED: usize = 10;

/// Performs an action, and waits for its effect.
pub(super) async fn perform(action: &RemoteAction, client: &ApiClient, out: &mut Output) -> Result<(), CommandError> {
    let node = action.node.as_str();
    let body = json!(action);
    let sent = client.put_for_warnings(client.cluster_request(RemoteAction::PATH), Some(&body)).await;
    sent.context(format!("Error changing node {node:?}"))?.into_iter().for_each(|warning| out.problem(warning));
    let deadline = Instant::now() + CONFIRMATION_TIME;
    let confirmation = async {
        while !has_effect(action, client).await? {
            if Instant::now() >= deadline {
                return Err(CommandError::Other(describe_timeout(action)));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    waiting_for("the change in the catalog", confirmation).await
}

/// Fails unless the catalog has the node, and the instance if there is an `id`.
pub(super) async fn require_target(node: &str, id: &str, client: &ApiClient) -> Result<(), CommandError> {
    let missing = match fetch_node(node, client).await? {
        None => format!("The catalog has no node {node:?}"),
        Some(entry) if id.is_empty() || find_instance(&entry, id).is_some() => return Ok(()),
        Some(_) => format!("Node {node:?} has no service {id:?}"),
    };
    let hint = locate(id, client).await.unwrap_or_else(|| "'usher services list' shows all nodes and IDs.".to_owned());
    Err(CommandError::Other(format!("{missing}, or the token may not read it. {hint}")))
}

/// A sentence with the nodes that have an instance with this ID, if there are any.
pub(super) async fn locate(id: &str, client: &ApiClient) -> Option<String> {
    if id.is_empty() {
        return None;
    }
    // The caller has a message without this hint, so an error is not worth a second one.
    let report: InstanceReport =
        client.get(client.cluster_request("/v1/status/instances").with("id", id)).await.ok()?;
    let nodes: Vec<&str> = report.instances.iter().map(|it| &*it.node).collect();
    let (named, others) = nodes.split_at(nodes.len().min(MAX_NAMED));
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    match named {
        [] => None,
        [node] => Some(format!("The ID {id:?} is registered on {node}: use -node={node}.")),
        _ => Some(format!("The ID {id:?} is registered on {}{more}: select one with -node.", named.join(", "))),
    }
}

/// Names the nodes that have an ID, if `result` says that the agent does not.
pub(super) async fn locate_if_missing<T>(
    result: &Result<T, ClientError>,
    id: &str,
    client: &ApiClient,
    out: &mut Output,
) {
    if matches!(result, Err(ClientError::Status { code: 404, .. }))
        && let Some(hint) = locate(id, client).await
    {
        out.problem(hint);
    }
}

/// The checks of a node and of its services in the catalog.
pub(super) async fn fetch_checks(node: &str, client: &ApiClient) -> Result<Vec<AgentCheck>, CommandError> {
    client.get(client.cluster_request_for("/v1/health/node", node)).await.context("Error getting checks")
}

/// An instance in the catalog.
pub(super) async fn fetch_instance(
    node: &str,
    id: &str,
    client: &ApiClient,
) -> Result<Option<NodeService>, CommandError> {
    Ok(fetch_node(node, client).await?.and_then(|entry| find_instance(&entry, id).cloned()))
}

async fn fetch_node(node: &str, client: &ApiClient) -> Result<Option<NodeServices>, CommandError> {
    client
        .get(client.cluster_request_for("/v1/catalog/node", node))
        .await
        .context(format!("Error reading node {node:?}"))
}

fn find_instance<'n>(node: &'n NodeServices, id: &str) -> Option<&'n NodeService> {
    node.services.iter().find(|(own, _)| own.eq_ignore_ascii_case(id)).map(|(_, service)| service)
}

async fn has_effect(action: &RemoteAction, client: &ApiClient) -> Result<bool, CommandError> {
    let RemoteAction { node, service_id: id, kind, .. } = action;
    Ok(match kind {
        ActionKind::Remove => fetch_instance(node, id, client).await?.is_none(),
        ActionKind::Drain | ActionKind::Undrain => {
            let instance = fetch_instance(node, id, client).await?;
            instance.is_none_or(|instance| instance.draining == (*kind == ActionKind::Drain))
        }
        ActionKind::Maintain | ActionKind::Resume => {
            let check = if id.is_empty() { NODE_MAINTENANCE_ID } else { &format!("{SERVICE_MAINTENANCE_PREFIX}{id}") };
            let has_check = fetch_checks(node, client).await?.iter().any(|it| it.check_id.eq_ignore_ascii_case(check));
            has_check == (*kind == ActionKind::Maintain)
        }
    })
}

fn describe_timeout(action: &RemoteAction) -> String {
    let hint = match action.kind {
        ActionKind::Undrain => " The service's definition may set Draining.",
        ActionKind::Remove => " A program may also have registered the service again.",
        ActionKind::Drain | ActionKind::Maintain | ActionKind::Resume => "",
    };
    format!(
        "The catalog does not show the change after {} s. The agent of {} may be down or slow: see its log.{hint}",
        CONFIRMATION_TIME.as_secs(),
        action.node
    )
}
