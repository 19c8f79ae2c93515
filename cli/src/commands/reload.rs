//! `usher reload`: makes the agent reload its configuration.

use std::{path::Path, process::ExitCode};

use usher_agent::reload_socket;
use usher_client::{ApiClient, error::without_os_codes, flags::HttpFlags, settings::process_environment};
use usher_model::api::ReloadReport;
use usher_syntax::one_line;

use super::{CommandError, agent_client, error::ErrorContext};
use crate::output::Output;

/// Exit code of a reload that fails under a service manager. The agent's unit counts 1 as success.
const FAILED_IN_UNIT: u8 = 2;

/// Tell the agent to reload its configuration
///
/// Equivalent to SIGHUP, and also lists the settings and instances that have changed, and the warnings of 'usher validate'.
/// Settings that need a restart keep their value. It fails if the servers refuse a new or changed instance, and applies the rest.
///
/// Examples:
///     usher reload
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    #[command(flatten)]
    http: HttpFlags,
}

pub async fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    let Some(path) = process_environment(reload_socket::VARIABLE) else {
        return reload_by_api(&agent_client(&args.http)?, out).await;
    };
    match reload_socket::request(Path::new(&path)).await {
        Ok(report) => Ok(print_report(report, ExitCode::from(FAILED_IN_UNIT), out)),
        Err(failure) => {
            out.problem(without_os_codes(&format!("Error reloading: {failure}")));
            Ok(ExitCode::from(FAILED_IN_UNIT))
        }
    }
}

async fn reload_by_api(client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    // Agents that do not report changes send an empty body.
    let request = client.agent_request("/v1/agent/reload").with_flag("changes");
    let report = client.put_for_optional(request).await.context("Error reloading")?;
    out.line("Configuration reload triggered")?;
    Ok(print_report(report, ExitCode::FAILURE, out))
}

/// Returns `failure` if the servers refuse an instance. Scripts compare standard output with that of Consul.
fn print_report(report: Option<ReloadReport>, failure: ExitCode, out: &mut Output) -> ExitCode {
    let Some(report) = report else { return ExitCode::SUCCESS };
    describe(&report).iter().for_each(|line| out.problem(one_line(line)));
    if report.refused_services.is_empty() { ExitCode::SUCCESS } else { failure }
}

fn describe(report: &ReloadReport) -> Vec<String> {
    let accepted =
        |ids: &[String]| Vec::from_iter(ids.iter().filter(|id| !report.refused_services.contains_key(*id)).cloned());
    let lists = [
        ("Changed and applied", &report.in_force),
        ("Changed, but needs a restart", &report.after_restart),
        ("Registered services", &accepted(&report.added_services)),
        ("Changed services", &accepted(&report.changed_services)),
        ("Deregistered services", &report.removed_services),
    ];
    let lines = lists.into_iter().filter(|(_, names)| !names.is_empty());
    let mut lines: Vec<String> = lines.map(|(state, names)| format!("{state}: {}", names.join(", "))).collect();
    if lines.is_empty() && report.refused_services.is_empty() {
        lines.push("No setting has changed. Zone files and certificates were read again.".to_owned());
    }
    lines.extend(report.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.extend(
        report
            .refused_services
            .iter()
            .map(|(id, reason)| format!("Error: the servers refuse service \"{id}\": {reason}")),
    );
    if !report.refused_services.is_empty() {
        lines.push("The rest is applied. The agent keeps the refused definitions, and goes on trying.".to_owned());
    }
    lines
}
