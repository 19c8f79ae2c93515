//! `usher reload`: makes the agent reload its configuration.

use std::process::ExitCode;

use serde::Deserialize;
use usher_client::{ApiClient, flags::HttpFlags};

use super::{CommandError, error::ErrorContext};
use crate::output::Output;

/// Tell the agent to reload its configuration
///
/// Equivalent to SIGHUP, and also lists the settings that have changed. Those that need a restart keep their value.
///
/// Examples:
///     usher reload
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

/// Names of changed settings.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ChangedSettings {
    in_force: Vec<String>,
    after_restart: Vec<String>,
    #[serde(default)]
    removed_services: Vec<String>,
}

/// Runs the command.
pub async fn run(_args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    // Agents that do not report changes send an empty body.
    let request = client.agent_request("/v1/agent/reload").with_flag("changes");
    let changed: Option<ChangedSettings> = client.put_for_optional(request).await.context("Error reloading")?;
    out.line("Configuration reload triggered")?;
    // Scripts compare standard output with that of Consul.
    changed.iter().flat_map(describe).for_each(|line| out.problem(line));
    Ok(ExitCode::SUCCESS)
}

fn describe(changed: &ChangedSettings) -> Vec<String> {
    let lists = [
        ("Changed and applied", &changed.in_force),
        ("Changed, but needs a restart", &changed.after_restart),
        ("Deregistered services", &changed.removed_services),
    ];
    let lines = lists.into_iter().filter(|(_, names)| !names.is_empty());
    let lines: Vec<String> = lines.map(|(state, names)| format!("{state}: {}", names.join(", "))).collect();
    if lines.is_empty() {
        vec!["No setting has changed. Zone files and certificates were read again.".to_owned()]
    } else {
        lines
    }
}
