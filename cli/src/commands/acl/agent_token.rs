//! `usher acl set-agent-token`.

use std::process::ExitCode;

use serde_json::json;

use super::{AclClient, AclFlags};
use crate::{
    commands::{CommandError, error::ErrorContext},
    output::Output,
};

/// Types of tokens: the accepted words, and the API's name, which agents of all versions know.
const TYPES: [(&[&str], &str); 6] = [
    (&["default"], "default"),
    (&["agent"], "agent"),
    (&["agent_recovery", "recovery", "agent_master", "master"], "agent_master"),
    (&["replication"], "replication"),
    (&["dns"], "dns"),
    (&["config_file_service_registration"], "config_file_service_registration"),
];

/// Set a token that the agent itself uses
///
/// Types:
///     default          for requests without a token
///     agent            for the agent's updates of its own node
///     dns              for DNS queries
///     agent_recovery   local to this agent; gives access to it when no server is reachable
///     replication      for servers that copy tokens and policies from the primary datacenter
///     config_file_service_registration
///                      for services in the agent's configuration files
///
/// Examples:
///     usher acl set-agent-token default 0bc6bc46-f25e-4262-b2d9-ffbe1d96be6f
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher acl set-agent-token [OPTIONS] TYPE TOKEN")]
pub struct Args {
    /// Type of the token, and its secret.
    #[arg(value_name = "type")]
    words: Vec<String>,
    #[command(flatten)]
    pub(super) acl: AclFlags,
}

pub(super) async fn run(args: &Args, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let (word, secret) = match args.words.as_slice() {
        [] => return Err(CommandError::Usage("Error! Missing TYPE and TOKEN arguments".into())),
        [_] => return Err(CommandError::Usage("Error! Missing TOKEN argument".into())),
        [word, secret] => (word, secret),
        more => {
            return Err(CommandError::Usage(format!("Error! Too many arguments: expected 2 got {}", more.len())));
        }
    };
    let Some((_, name)) = TYPES.iter().find(|(words, _)| words.contains(&word.as_str())) else {
        // The type and the secret may have been exchanged, so the word is not shown.
        let known: Vec<&str> = TYPES.iter().filter_map(|(words, _)| words.first().copied()).collect();
        return Err(CommandError::Usage(format!("Unknown token type: expected one of {}", known.join(", "))));
    };
    let request = acl.client.agent_request("/v1/agent/token").segment(name);
    let failed = format!("Failed to set ACL token \"{word}\"");
    acl.client.put(request, Some(&json!({"Token": secret}))).await.context(failed)?;
    out.line(format!("ACL token \"{word}\" set successfully"))?;
    Ok(ExitCode::SUCCESS)
}
