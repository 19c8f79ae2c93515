//! `usher maint`: puts a service or the whole node into maintenance mode.

use std::{collections::BTreeMap, process::ExitCode};

use clap::builder::NonEmptyStringValueParser;
use serde::de::IgnoredAny;
use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::{self, ActionKind, RemoteAction};
use usher_syntax::one_line;

use super::{CommandError, error::ErrorContext, format::FormatFlags, remote_action};
use crate::output::Output;

/// ID of the check of a node in maintenance.
const NODE_CHECK: &str = "_node_maintenance";
/// Prefix of the IDs of the checks of services in maintenance.
const SERVICE_CHECK: &str = "_service_maintenance:";

/// Put a service or the whole node into maintenance mode
///
/// Maintenance adds a critical check, so that DNS and the API's lists of healthy services omit the service or node. The
/// service and its health checks keep running. It lasts until it is disabled, even if the agent restarts. Without flags
/// this lists the node and services in maintenance, with the reasons.
///
/// Examples:
///     usher maint -enable -reason='kernel upgrade'
///     usher maint -enable -service=web-1 -reason='new version'
///     usher maint -enable -id=web-1 -node=app1
///     usher maint
///     usher maint -disable -service=web-1
#[derive(clap::Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Enable maintenance mode.
    #[arg(long)]
    enable: bool,
    /// Disable maintenance mode.
    #[arg(long)]
    disable: bool,
    /// Reason for the maintenance. It is shown as the notes of the check.
    #[arg(long, value_name = "text", default_value = "", hide_default_value = true)]
    reason: String,
    /// ID of the service. The default is the whole node.
    #[arg(long, value_name = "id", value_parser = NonEmptyStringValueParser::new())]
    service: Option<String>,
    /// The same as -service.
    #[arg(long, value_name = "id", conflicts_with = "service", value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// Node to change or to list. The default is that of the agent.
    #[arg(long, value_name = "name", value_parser = NonEmptyStringValueParser::new())]
    node: Option<String>,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

impl Args {
    /// Empty for the whole node.
    fn service_id(&self) -> &str {
        self.id.as_deref().or(self.service.as_deref()).unwrap_or_default()
    }
}

/// Action of the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MaintAction {
    Show,
    Set(bool),
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let action = parse_action(args)?;
    if let Some(node) = &args.node {
        remote_action::require_target(node, args.service_id(), client).await?;
    }
    match action {
        MaintAction::Show => show(args, client, out).await?,
        MaintAction::Set(enable) => set(args, enable, client, out).await?,
    }
    Ok(ExitCode::SUCCESS)
}

fn parse_action(args: &Args) -> Result<MaintAction, CommandError> {
    let refused = match (args.enable, args.disable) {
        (true, true) => "Only one of -enable or -disable may be provided",
        (false, _) if !args.reason.is_empty() => "Reason may only be provided with -enable",
        (false, false) if !args.service_id().is_empty() => "Service requires either -enable or -disable",
        (false, false) => return Ok(MaintAction::Show),
        (enable, _) => return Ok(MaintAction::Set(enable)),
    };
    Err(CommandError::Usage(refused.into()))
}

async fn set(args: &Args, enable: bool, client: &ApiClient, out: &mut Output) -> Result<(), CommandError> {
    let (doing, done) = if enable { ("enabling", "enabled") } else { ("disabling", "disabled") };
    let (request, kind) = match args.service_id() {
        "" => (client.agent_request("/v1/agent/maintenance"), "node"),
        id => (client.agent_request("/v1/agent/service/maintenance").segment(id), "service"),
    };
    let request = request.with("enable", if enable { "true" } else { "false" }).with_nonempty("reason", &args.reason);
    let mut warnings = Vec::new();
    if let Some(node) = &args.node {
        let action =
            RemoteAction::new(if enable { ActionKind::Maintain } else { ActionKind::Resume }, node, args.service_id());
        remote_action::perform(&RemoteAction { reason: args.reason.clone(), ..action }, client, out).await?;
    } else {
        let result = client.put_for_warnings(request, None).await;
        remote_action::locate_if_missing(&result, args.service_id(), client, out).await;
        warnings = result.context(format!("Error {doing} {kind} maintenance"))?;
    }
    match args.service_id() {
        "" => out.line(format!("Node maintenance is now {done}"))?,
        id => out.line(format!("Service maintenance is now {done} for {id:?}"))?,
    }
    warnings.into_iter().for_each(|warning| out.problem(warning));
    Ok(())
}

async fn fetch_own_checks(client: &ApiClient) -> Result<Vec<api::AgentCheck>, CommandError> {
    // Without permission to read the agent, the list of checks is shorter and would wrongly show no maintenance.
    let _agent: IgnoredAny =
        client.get(client.agent_request("/v1/agent/self")).await.context("Error querying agent")?;
    let request = client.agent_request("/v1/agent/checks").with_flag("kept-maintenance");
    let checks: BTreeMap<String, api::AgentCheck> = client.get(request).await.context("Error getting checks")?;
    Ok(checks.into_values().collect())
}

async fn show(args: &Args, client: &ApiClient, out: &mut Output) -> Result<(), CommandError> {
    let checks = match &args.node {
        Some(node) => remote_action::fetch_checks(node, client).await?,
        None => fetch_own_checks(client).await?,
    };
    let is_maintenance =
        |check: &&api::AgentCheck| check.check_id == NODE_CHECK || check.check_id.starts_with(SERVICE_CHECK);
    if args.format.print_if_json(out, &checks.iter().filter(is_maintenance).collect::<Vec<_>>())? {
        return Ok(());
    }
    for line in render_lines(checks.iter()) {
        out.line(line)?;
    }
    Ok(())
}

/// Lines for everything in maintenance, the node first.
fn render_lines<'a>(checks: impl Iterator<Item = &'a api::AgentCheck> + Clone) -> Vec<String> {
    let node = checks.clone().filter(|check| check.check_id == NODE_CHECK);
    let services = checks.filter(|check| check.check_id.starts_with(SERVICE_CHECK));
    let entry = |kind: &str, name: &str, value: &str, check: &api::AgentCheck| {
        [
            format!("{kind}:"),
            format!("  {name}   {value}"),
            format!("  Reason: {}", one_line(&check.notes)),
            String::new(),
        ]
    };
    node.flat_map(|check| entry("Node", "Name:", &check.node, check))
        .chain(services.flat_map(|check| entry("Service", "ID:  ", &check.service_id, check)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_select_the_action() {
        let args = |enable, disable, reason: &str, service: &str| Args {
            enable,
            disable,
            reason: reason.into(),
            service: Some(service.into()),
            ..Args::default()
        };
        for (args, expected) in [
            (args(false, false, "", ""), Ok(MaintAction::Show)),
            (args(true, false, "why", "web"), Ok(MaintAction::Set(true))),
            (args(false, true, "", "web"), Ok(MaintAction::Set(false))),
            (args(true, true, "", ""), Err("Only one of -enable or -disable may be provided")),
            (args(false, false, "why", ""), Err("Reason may only be provided with -enable")),
            (args(false, true, "why", ""), Err("Reason may only be provided with -enable")),
            (args(false, false, "", "web"), Err("Service requires either -enable or -disable")),
        ] {
            assert_eq!(
                parse_action(&args).map_err(|error| error.to_string()),
                expected.map_err(str::to_owned),
                "{args:?}"
            );
        }
    }

    // Consul's command prints the same lines, and scripts parse them.
    #[test]
    fn maintenance_is_listed() {
        let check = |id: &str, service: &str, notes: &str| api::AgentCheck {
            node: "n1".into(),
            check_id: id.into(),
            service_id: service.into(),
            notes: notes.into(),
            ..Default::default()
        };
        let checks = [
            check("_service_maintenance:w1", "w1", "new version"),
            check("other", "w1", "n"),
            check("_node_maintenance", "", "upgrade"),
        ];
        let expected =
            ["Node:", "  Name:   n1", "  Reason: upgrade", "", "Service:", "  ID:     w1", "  Reason: new version", ""];
        assert_eq!(render_lines(checks.iter()), expected);
        assert!(render_lines([].iter()).is_empty());
    }
}
