//! `usher reload`: makes the agent reload its configuration.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::HttpFlags};

use super::{CommandError, IgnoredArgs, error::ErrorContext};
use crate::output::Output;

/// Tell the agent to reload its configuration
///
/// Does the same as the signal SIGHUP. Settings that need a restart keep their
/// value.
///
/// Example:
///     usher reload
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    #[command(flatten)]
    ignored: IgnoredArgs,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

/// Runs the command.
pub async fn run(_args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    client.put(client.agent_request("/v1/agent/reload"), None).await.context("Error reloading")?;
    out.line("Configuration reload triggered")?;
    Ok(ExitCode::SUCCESS)
}
