//! `usher leave`: makes the agent leave its cluster and exit.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::HttpFlags};

use super::{CommandError, error::ErrorContext};
use crate::output::Output;

/// Tell the agent to leave the cluster and exit
///
/// The agent announces that it leaves, so that the others do not treat it as
/// failed, and its process ends.
///
/// Examples:
///     usher leave
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub async fn run(_args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    client.put(client.agent_request("/v1/agent/leave"), None).await.context("Error leaving")?;
    out.line("Graceful leave complete")?;
    Ok(ExitCode::SUCCESS)
}
