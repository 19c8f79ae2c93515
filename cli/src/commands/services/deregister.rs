//! `usher services deregister`.

use std::{cell::Cell, path::PathBuf, process::ExitCode, time::Duration};

use clap::builder::NonEmptyStringValueParser;
use serde_json::{Map, Value};
use tokio::time::sleep;
use usher_client::{ApiClient, ChangeReport, ClientError, flags::ClusterFlags};
use usher_model::{
    SERF_HEALTH, ServiceOrigin,
    api::{ActionKind, NodeService, RemoteAction},
};
use usher_syntax::{duration, values::go_duration};

use super::{definition_files, drain::set_draining, each::InstanceBatch};
use crate::{
    commands::{
        error::{CommandError, ErrorContext},
        format::FormatFlags,
        remote_action,
        typo::closest_name,
    },
    output::{Output, progress::waiting_for},
};

/// Time for which services drain beyond `-drain`, so that they do not return before their removal.
const REMOVAL_TIME: Duration = Duration::from_secs(5);

/// Deregister services from the agent
///
/// Removes a service by its ID, or all services in files that 'services register' accepts. Use the agent with which the
/// service was registered. Removing a service that does not exist is not an error.
///
/// With -node any agent removes a service of that node, also one without an agent.
///
/// With -drain the services first drain for that time, so that clients and load balancers move to other instances. If
/// the command is interrupted, they stay registered, and return to service 5s after that time.
///
/// Examples:
///     usher services deregister -id=web
///     usher services deregister -id=web -drain=30s
///     usher services deregister -id=web -node=app1
///     usher services deregister web.json
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// ID of the service, or its name if it was registered without an ID.
    #[arg(long, value_name = "id", default_value = "", hide_default_value = true)]
    id: String,
    /// Node that has the service. The default is that of the agent.
    #[arg(long, value_name = "name", value_parser = NonEmptyStringValueParser::new())]
    node: Option<String>,
    /// Time to drain the services before they are removed, such as 30s. Use at least their previous TTL.
    #[arg(long, value_name = "time", value_parser = go_duration)]
    drain: Option<Duration>,
    /// (Consul Enterprise; agents refuse any)
    #[arg(long, value_name = "name", default_value = "", hide = true, conflicts_with = "node")]
    namespace: String,
    /// Files with definitions in JSON or HCL, or directories of them. "-" is standard input.
    #[arg(value_name = "file")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let ids = ids(args, out)?;
    if let Some(node) = &args.node {
        remote_action::require_target(node, "", client).await?;
    }
    let mut batch = InstanceBatch::new(&ids, String::clone, args.format, out);
    if let Some(time) = args.drain {
        // On another node the first service also drains while the others are confirmed.
        let removals = if args.node.is_some() { ids.len().try_into().unwrap_or(u32::MAX) } else { 1 };
        let limit = time.saturating_add(REMOVAL_TIME.saturating_mul(removals));
        batch
            .for_each(out, async |id, _, out| {
                match &args.node {
                    Some(node) => drain_at_node(id, node, limit, client, out).await?,
                    None => drain(id, limit, client, out).await?,
                }
                Ok(out.step(format!("Draining service for {}: {id}", duration::format(time)))?)
            })
            .await?;
        if batch.has_any_left() {
            waiting_for("the end of the draining", sleep(time)).await;
        }
    }
    let has_hinted = Cell::new(false);
    batch
        .for_each(out, async |id, outcome, out| {
            outcome.changed = match &args.node {
                Some(node) => Some(deregister_at_node(id, node, client, out).await?),
                None => deregister(id, &args.namespace, client, out).await?,
            };
            if outcome.changed == Some(false) {
                // A hint reads all services, so only the first unknown ID gets one.
                let hints = match has_hinted.replace(true) {
                    false => hints_for_missing(id, args, client).await,
                    true => Vec::new(),
                };
                let owner = args.node.as_ref().map_or("This agent".to_owned(), |node| format!("Node {node:?}"));
                out.problem(format!("{owner} has no service {id:?}. {}", hints.join(" ")).trim_end());
            }
            // Scripts get this line from Consul even for an unknown ID. A person would be misled by it.
            if outcome.changed != Some(false) || !out.is_terminal() {
                out.step(format!("Deregistered service: {id}"))?;
            }
            Ok(())
        })
        .await?;
    batch.finish(out)
}

async fn drain(id: &str, limit: Duration, client: &ApiClient, out: &mut Output) -> Result<(), CommandError> {
    let warnings = match set_draining(id, true, Some(limit), client).await {
        Err(ClientError::Status { code: 404, .. }) => Vec::new(),
        result => result.context(format!("Error draining service \"{id}\""))?,
    };
    warnings.into_iter().for_each(|warning| out.problem(warning));
    Ok(())
}

async fn drain_at_node(
    id: &str,
    node: &str,
    limit: Duration,
    client: &ApiClient,
    out: &mut Output,
) -> Result<(), CommandError> {
    if find_at_node(id, node, client).await?.is_none() {
        return Ok(());
    }
    let seconds = u32::try_from(limit.as_secs().saturating_add(1)).ok();
    remote_action::perform(&RemoteAction { seconds, ..RemoteAction::new(ActionKind::Drain, node, id) }, client, out)
        .await
}

/// An instance in the catalog. Fails if ACLs may hide it.
async fn find_at_node(id: &str, node: &str, client: &ApiClient) -> Result<Option<NodeService>, CommandError> {
    let found = remote_action::fetch_instance(node, id, client).await?;
    if found.is_none() && client.has_filtered_results() {
        remote_action::require_target(node, id, client).await?;
    }
    Ok(found)
}

/// Returns whether the node had the instance.
async fn deregister_at_node(id: &str, node: &str, client: &ApiClient, out: &mut Output) -> Result<bool, CommandError> {
    let Some(service) = find_at_node(id, node, client).await? else {
        return Ok(false);
    };
    let advice = advice_for_node(&service, node, client).await?;
    remote_action::perform(&RemoteAction::new(ActionKind::Remove, node, id), client, out).await?;
    advice.into_iter().for_each(|advice| out.problem(advice));
    Ok(true)
}

/// Returns whether the agent had the instance, if it tells. As in Consul, it is no error if it had not.
async fn deregister(
    id: &str,
    namespace: &str,
    client: &ApiClient,
    out: &mut Output,
) -> Result<Option<bool>, CommandError> {
    let request = client.agent_request("/v1/agent/service/deregister").segment(id).with_nonempty("ns", namespace);
    let ChangeReport { changed, warnings } =
        match client.put_for_report(request.with_flag("report-changes"), None).await {
            // The agent's response with ACLs.
            Err(ClientError::Status { text, .. }) if text.starts_with("Unknown service") => {
                ChangeReport { changed: Some(false), warnings: Vec::new() }
            }
            result => result.context(format!("Error deregistering service \"{id}\""))?,
        };
    warnings.into_iter().for_each(|warning| out.problem(warning));
    Ok(changed)
}

/// Sentences about where an ID is registered instead, and about what may be meant by it.
async fn hints_for_missing(id: &str, args: &Args, client: &ApiClient) -> Vec<String> {
    let mut hints = Vec::from_iter(remote_action::locate(id, client).await);
    if args.node.is_none() {
        hints.extend(match client.get(client.agent_request("/v1/agent/services")).await {
            Ok(known) => advice_for_missing(id, &known),
            Err(error) => Some(format!("Cannot list its services: {error}")),
        });
        if hints.is_empty() {
            hints.push("Deregister a service at the agent that has it.".to_owned());
        }
    }
    hints
}

/// Says what may undo the removal of an instance on another node, whose agent alone knows its source.
async fn advice_for_node(
    service: &NodeService,
    node: &str,
    client: &ApiClient,
) -> Result<Option<String>, CommandError> {
    if let Some(advice) = ServiceOrigin::of_request("", &service.meta).advice() {
        return Ok(Some(advice));
    }
    let has_agent = remote_action::fetch_checks(node, client).await?.iter().any(|check| check.check_id == SERF_HEALTH);
    Ok(has_agent
        .then(|| format!("If a file or -exec on {node} has registered it, it returns until you remove it there.")))
}

/// Names what may be meant by an unknown ID. `known` has the agent's services by their IDs.
fn advice_for_missing(id: &str, known: &Map<String, Value>) -> Option<String> {
    let of_name = known.iter().filter(|(_, service)| service.get("Service").is_some_and(|name| name == id));
    let of_name: Vec<&str> = of_name.map(|(id, _)| id.as_str()).collect();
    if !of_name.is_empty() {
        return Some(format!("That is a name, and its IDs here are: {}", of_name.join(", ")));
    }
    closest_name(id, known.keys().map(String::as_str)).map(|meant| format!("Did you mean -id={meant}?"))
}

fn ids(args: &Args, out: &mut Output) -> Result<Vec<String>, CommandError> {
    match (args.id.as_str(), args.files.as_slice()) {
        ("", []) => Err(CommandError::Usage("Service deregistration requires at least one argument or -id.".into())),
        ("", files) => match definition_files::load_ids(files, out)? {
            ids if ids.iter().any(String::is_empty) => {
                Err(CommandError::Other("a service has neither an ID nor a name: nothing was deregistered".into()))
            }
            ids => Ok(ids),
        },
        (id, []) => Ok(vec![id.to_owned()]),
        _ => Err(CommandError::Usage("Give -id or files, not both.".into())),
    }
}
