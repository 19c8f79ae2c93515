//! `usher reload`: makes the agent reload its configuration.

use std::{path::Path, process::ExitCode};

use serde::Deserialize;
use usher_agent::reload_socket;
use usher_client::{ApiClient, error::without_os_codes, flags::HttpFlags, settings::process_environment};

use super::{CommandError, agent_client, error::ErrorContext};
use crate::output::Output;

/// Exit code of a reload that fails under a service manager. The agent's unit counts 1 as success.
const FAILED_IN_UNIT: u8 = 2;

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
    http: HttpFlags,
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

pub async fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    let Some(path) = process_environment(reload_socket::VARIABLE) else {
        return reload_by_api(&agent_client(&args.http)?, out).await;
    };
    let Err(failure) = reload_socket::request(Path::new(&path)).await else { return Ok(ExitCode::SUCCESS) };
    out.problem(without_os_codes(&format!("Error reloading: {failure}")));
    Ok(ExitCode::from(FAILED_IN_UNIT))
}

async fn reload_by_api(client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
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
