//! `usher dns check`: finds out why applications of this host do not find a service by its name.
//!
//! ```text
//!   probes: the agent, the system's resolver, its settings ─► HostFacts ─► findings, with `remedy` ─► text or JSON
//! ```

mod facts;
mod findings;
mod probes;
mod remedy;

use std::process::ExitCode;

use serde_json::json;
use usher_client::{ApiClient, ClientError, flags::HttpFlags};
use usher_model::{api::AgentSelf, discoverability::are_host_labels};

use self::{
    findings::{FindingStatus, ResolverFinding},
    remedy::RemedyStep,
};
use super::names;
use crate::{
    commands::{error::CommandError, format::FormatFlags},
    output::{
        Output,
        style::{StyledText, TextStyle, paint_state},
    },
};

/// Exit code if applications do not find the name.
const NOT_FOUND: u8 = 2;
/// Width of the column with the status.
const STATUS_WIDTH: usize = 9;

/// Check that this host's resolver finds services
///
/// Looks up a name at the agent, and then through the system's resolver, as applications do. If that fails, explains
/// why and prints the command that configures this system, without running it. On a host with the relay, also checks that
/// it answers for other names. The exit code is 0 if the names resolve, 2 if they do not, and 1 if the agent is unreachable.
///
/// Examples:
///     usher dns check
///     usher dns check web
///     usher dns check v2.web.service.consul
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Name to look up. A name without dots is a service name. The default is consul, the servers' own service.
    #[arg(value_name = "name", default_value = findings::SERVERS, hide_default_value = true)]
    name: String,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let agent = match client.agent_self().await {
        Ok(agent) => agent,
        Err(ClientError::Status { code: 403, .. }) => {
            out.problem(
                "Without agent:read the agent's settings cannot be read, so port 8600 and the domain consul are assumed."
            );
            AgentSelf::default()
        }
        Err(error @ ClientError::Unreachable { .. }) => {
            return Err(CommandError::Other(format!("Error querying agent: {error}. To start one: usher agent -dev")));
        }
        Err(source) => return Err(CommandError::Request { context: "Error querying agent".to_owned(), source }),
    };
    let domain = names::domain_of(&agent);
    let name = names::complete(&args.name, domain, client).await.trim_end_matches('.').to_ascii_lowercase();
    // Both become part of commands that are pasted into a shell.
    if let Some(text) = [domain, &name].into_iter().find(|text| !are_host_labels(text)) {
        return Err(CommandError::Usage(format!(
            "{text:?} is not a host name. Give a name such as web.service.consul."
        )));
    }
    let findings = findings::of(&probes::gather(&name, &agent, client).await?);
    let is_found = findings.iter().all(|finding| finding.status != FindingStatus::Failed);
    if !args.format.print_if_json(out, &json!({"Name": name, "Found": is_found, "Findings": findings}))? {
        out.styled(&StyledText::from_lines(findings.iter().map(render)))?;
    }
    Ok(if is_found { ExitCode::SUCCESS } else { ExitCode::from(NOT_FOUND) })
}

fn render(finding: &ResolverFinding) -> StyledText {
    let status = finding.status.name();
    let mut text = paint_state(status) + " ".repeat(STATUS_WIDTH - status.len()) + finding.text.as_str();
    let indent = " ".repeat(STATUS_WIDTH);
    for RemedyStep { text: step, commands } in &finding.steps {
        text += format!("\n{indent}{step}");
        for command in commands {
            text += TextStyle::Strong.paint(format!("\n{indent}    {command}"));
        }
    }
    text
}
