//! `usher operator autopilot`: settings and state of autopilot, with which the leader manages the servers.

use std::process::ExitCode;

use serde_json::Value;
use usher_client::{ApiClient, flags::ClusterFlags};
use usher_model::api::{AutopilotConfiguration, AutopilotState};
use usher_syntax::duration;

use crate::{
    commands::{CommandError, block_on, cluster_client, error::ErrorContext, format::FormatFlags},
    output::Output,
};

const PATH: &str = "/v1/operator/autopilot/configuration";

/// Show or change the settings of autopilot, which manages the servers
///
/// Examples:
///     usher operator autopilot get-config
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    GetConfig(GetConfig),
    SetConfig(SetConfig),
    State(State),
}

/// Show the settings of autopilot
///
/// Examples:
///     usher operator autopilot get-config
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct GetConfig {
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Show the state of the servers as autopilot sees them
///
/// Shows the failure tolerance, the voters, and for each server its health and the last index of its log.
///
/// Examples:
///     usher operator autopilot state
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct State {
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Change settings of autopilot; omitted ones stay unchanged
///
/// Examples:
///     usher operator autopilot set-config -cleanup-dead-servers=false
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct SetConfig {
    /// Whether to remove failed servers once a new one has joined.
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    cleanup_dead_servers: Option<bool>,
    /// Maximum time without contact for a healthy server, such as 200ms.
    #[arg(long, value_name = "duration", value_parser = checked_duration)]
    last_contact_threshold: Option<String>,
    /// Maximum number of log entries by which a healthy server may lag.
    #[arg(long, value_name = "number")]
    max_trailing_logs: Option<u64>,
    /// Minimum number of servers that remain when failed ones are removed.
    #[arg(long, value_name = "number")]
    min_quorum: Option<u64>,
    /// Time for which a new server must be healthy before it votes, such as 10s.
    #[arg(long, value_name = "duration", value_parser = checked_duration)]
    server_stabilization_time: Option<String>,
    /// (Consul Enterprise; no effect)
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    disable_upgrade_migration: Option<bool>,
    /// (Consul Enterprise; no effect)
    #[arg(long, value_name = "name")]
    redundancy_zone_tag: Option<String>,
    /// (Consul Enterprise; no effect)
    #[arg(long, value_name = "name")]
    upgrade_version_tag: Option<String>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Validates a duration and returns its text.
fn checked_duration(text: &str) -> Result<String, duration::DurationError> {
    duration::parse(text).map(|_| text.to_owned())
}

impl Command {
    pub(super) fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::GetConfig(args) => block_on(get(&args, &cluster_client(&args.cluster)?, out)),
            Self::SetConfig(args) => block_on(set(&args, &cluster_client(&args.cluster)?, out)),
            Self::State(args) => block_on(state(&args, &cluster_client(&args.cluster)?, out)),
        }
    }
}

async fn get(args: &GetConfig, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let response = client.get(client.cluster_request(PATH)).await.context("Error querying Autopilot configuration")?;
    if let Some(config) = args.format.print_or_parse::<AutopilotConfiguration>(out, response)? {
        out.line(render_config(&config))?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn state(args: &State, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = client.cluster_request("/v1/operator/autopilot/state");
    let response = client.get(request).await.context("Error querying Autopilot state")?;
    if let Some(state) = args.format.print_or_parse(out, response)? {
        out.line(render_state(&state))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Formats the state of autopilot and of each server.
fn render_state(state: &AutopilotState) -> String {
    let mut lines = vec![
        format!("Healthy:            {}", state.healthy),
        format!("Failure Tolerance:  {}", state.failure_tolerance),
        format!("Leader:             {}", state.leader),
        "Voters:".to_owned(),
    ];
    lines.extend(state.voters.iter().map(|id| format!("   {id}")));
    lines.push("Servers:".to_owned());
    for (id, server) in &state.servers {
        lines.extend([
            format!("   {id}"),
            format!("      Name:         {}", server.name),
            format!("      Address:      {}", server.address),
            format!("      Version:      {}", server.version),
            format!("      Status:       {}", server.status),
            format!("      Node Status:  {}", server.node_status),
            format!("      Healthy:      {}", server.healthy),
            format!("      Last Contact: {}", server.last_contact),
            format!("      Last Term:    {}", server.last_term),
            format!("      Last Index:   {}", server.last_index),
        ]);
    }
    lines.join("\n")
}

/// Reads the settings, changes the given ones, and writes them unless they have changed in the meantime.
async fn set(args: &SetConfig, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let config: AutopilotConfiguration =
        client.get(client.cluster_request(PATH)).await.context("Error querying Autopilot configuration")?;
    let index = config.modify_index.to_string();
    let body = body(&merge_config(args, config))?;
    let written: bool = client
        .put_and_read(client.cluster_request(PATH).with("cas", &index), &body)
        .await
        .context("Error setting Autopilot configuration")?;
    if !written {
        return Err(CommandError::Other("Configuration could not be atomically updated, please try again".into()));
    }
    out.line("Configuration updated!")?;
    Ok(ExitCode::SUCCESS)
}

fn body(config: &AutopilotConfiguration) -> Result<Value, CommandError> {
    serde_json::to_value(config).map_err(|error| CommandError::Other(format!("cannot write JSON: {error}")))
}

fn merge_config(args: &SetConfig, config: AutopilotConfiguration) -> AutopilotConfiguration {
    let text = |given: &Option<String>, known: String| given.clone().unwrap_or(known);
    AutopilotConfiguration {
        cleanup_dead_servers: args.cleanup_dead_servers.unwrap_or(config.cleanup_dead_servers),
        last_contact_threshold: text(&args.last_contact_threshold, config.last_contact_threshold),
        max_trailing_logs: args.max_trailing_logs.unwrap_or(config.max_trailing_logs),
        min_quorum: args.min_quorum.unwrap_or(config.min_quorum),
        server_stabilization_time: text(&args.server_stabilization_time, config.server_stabilization_time),
        redundancy_zone_tag: text(&args.redundancy_zone_tag, config.redundancy_zone_tag),
        disable_upgrade_migration: args.disable_upgrade_migration.unwrap_or(config.disable_upgrade_migration),
        upgrade_version_tag: text(&args.upgrade_version_tag, config.upgrade_version_tag),
        ..config
    }
}

fn render_config(config: &AutopilotConfiguration) -> String {
    [
        format!("CleanupDeadServers = {}", config.cleanup_dead_servers),
        format!("LastContactThreshold = {}", config.last_contact_threshold),
        format!("MaxTrailingLogs = {}", config.max_trailing_logs),
        format!("MinQuorum = {}", config.min_quorum),
        format!("ServerStabilizationTime = {}", config.server_stabilization_time),
        format!("RedundancyZoneTag = {:?}", config.redundancy_zone_tag),
        format!("DisableUpgradeMigration = {}", config.disable_upgrade_migration),
        format!("UpgradeVersionTag = {:?}", config.upgrade_version_tag),
    ]
    .join("\n")
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    fn config() -> AutopilotConfiguration {
        AutopilotConfiguration {
            cleanup_dead_servers: true,
            last_contact_threshold: "200ms".into(),
            max_trailing_logs: 250,
            server_stabilization_time: "10s".into(),
            modify_index: 4,
            ..AutopilotConfiguration::default()
        }
    }

    // Consul's command prints the same settings this way.
    #[test]
    fn shows_the_settings() {
        let expected = "\
            CleanupDeadServers = true\n\
            LastContactThreshold = 200ms\n\
            MaxTrailingLogs = 250\n\
            MinQuorum = 0\n\
            ServerStabilizationTime = 10s\n\
            RedundancyZoneTag = \"\"\n\
            DisableUpgradeMigration = false\n\
            UpgradeVersionTag = \"\"";
        assert_eq!(render_config(&config()), expected);
    }

    #[test]
    fn state_lists_each_server() {
        let server =
            serde_json::json!({"Name": "n1", "Address": "a:1", "Healthy": true, "LastIndex": 7, "Status": "leader"});
        let state = serde_json::json!({
            "Healthy": true, "FailureTolerance": 1, "Leader": "i1", "Voters": ["i1"], "Servers": {"i1": server},
        });
        let text = render_state(&serde_json::from_value(state).unwrap());
        assert!(
            text.starts_with(
                "Healthy:            true\nFailure Tolerance:  1\nLeader:             i1\nVoters:\n   i1\n"
            )
        );
        assert!(text.contains("\n   i1\n      Name:         n1\n") && text.ends_with("Last Index:   7"), "{text}");
    }

    #[test]
    fn only_given_settings_change() {
        let parse = |args: &[&str]| {
            let command = SetConfig::augment_args(Command::new("set-config").no_binary_name(true));
            SetConfig::from_arg_matches(&command.try_get_matches_from(args).unwrap()).unwrap()
        };
        assert_eq!(merge_config(&parse(&[]), config()), config());
        let args = parse(&["--cleanup-dead-servers=false", "--min-quorum=3", "--last-contact-threshold=1s"]);
        let expected = AutopilotConfiguration {
            cleanup_dead_servers: false,
            min_quorum: 3,
            last_contact_threshold: "1s".into(),
            ..config()
        };
        assert_eq!(merge_config(&args, config()), expected);
        let sent = body(&expected).unwrap().to_string();
        assert!(sent.contains("\"LastContactThreshold\":\"1s\"") && sent.contains("\"MinQuorum\":3"), "{sent}");
    }
}
