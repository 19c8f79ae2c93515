//! `usher secure check`.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::api::{AgentSecurity, SecurityDifference};

use crate::{
    commands::{CommandError, error::ErrorContext, format::FormatFlags},
    output::{Output, columns::columns},
};

/// Exit code if agents differ.
const DIFFERENT: u8 = 2;

/// Find agents whose security settings differ from the cluster
///
/// Compares the ACL settings, TLS settings, gossip keys and clocks of all agents, and prints each difference with its
/// fix. Also reports revoked or refused members, expired certificates and a rotation in progress. The exit code is 0
/// without findings, 2 with findings, and 1 if the agents cannot be queried.
///
/// Examples:
///     usher secure check
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = client.agent_request("/v1/operator/security");
    let agents: Vec<AgentSecurity> = client.get(request).await.context("Error querying the agents")?;
    let rows: Vec<Vec<String>> = agents.iter().flat_map(rows).collect();
    if args.format.print_if_json(out, &agents)? {
        return Ok(if rows.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(DIFFERENT) });
    }
    if rows.is_empty() {
        out.line(summary(&agents))?;
        return Ok(ExitCode::SUCCESS);
    }
    let head = ["Node", "Subject", "Difference", "What to do"].map(str::to_owned).to_vec();
    out.line(columns([head].into_iter().chain(rows)))?;
    Ok(ExitCode::from(DIFFERENT))
}

/// A row for each difference of an agent.
fn rows(agent: &AgentSecurity) -> Vec<Vec<String>> {
    let row = |it: &SecurityDifference| [&agent.node, &it.subject, &it.problem, &it.advice].map(String::clone).to_vec();
    agent.differences.iter().map(row).collect()
}

/// One line with the settings that all agents have.
fn summary(agents: &[AgentSecurity]) -> String {
    let first = agents.iter().find(|agent| agent.server).or(agents.first());
    let settings = first.and_then(|agent| agent.settings.clone()).unwrap_or_default();
    format!(
        "No differences (agents: {}): access control {}, TLS {}, gossip {}",
        agents.len(),
        settings.access_control,
        if settings.tls.is_empty() { "off" } else { "on" },
        if settings.gossip_key.is_empty() { "not encrypted" } else { "encrypted" },
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn differences_are_rows() {
        let difference = json!({"Subject": "clock", "Problem": "4.0 s ahead", "Advice": "synchronise it"});
        let agent = json!({"Node": "c1", "Differences": [difference]});
        assert_eq!(rows(&serde_json::from_value(agent).unwrap()), [["c1", "clock", "4.0 s ahead", "synchronise it"]]);
        assert!(rows(&AgentSecurity::default()).is_empty());
    }

    #[test]
    fn the_summary_says_how_all_are_secured() {
        let agent = json!({"Server": true, "Settings": {"AccessControl": "deny", "TLS": ["x"], "GossipKey": ""}});
        let expected = "No differences (agents: 1): access control deny, TLS on, gossip not encrypted";
        assert_eq!(summary(&[serde_json::from_value(agent).unwrap()]), expected);
    }
}
