//! `usher monitor`: streams the agent's log.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::HttpFlags};

use super::{CommandError, error::ErrorContext};
use crate::output::{Output, escape_controls_in};

/// Stream the log of a running agent until Ctrl-C
///
/// Shows new log lines at a level of your choice. The agent's own log may omit
/// some of them.
///
/// Examples:
///     usher monitor -log-level=debug
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Minimum level: trace, debug, info, warn or err. The default is info.
    #[arg(long, value_name = "level", default_value = "", hide_default_value = true)]
    log_level: String,
    /// Format each line as a JSON object.
    #[arg(long)]
    log_json: bool,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = client.agent_request("/v1/agent/monitor").with_nonempty("loglevel", &args.log_level);
    let request = if args.log_json { request.with("logjson", "true") } else { request };
    tokio::select! {
        result = print_log(client.stream(request), out) => result,
        _ = tokio::signal::ctrl_c() => Ok(ExitCode::SUCCESS),
    }
}

async fn print_log(
    response: impl Future<Output = Result<usher_client::ResponseStream, usher_client::ClientError>>,
    out: &mut Output,
) -> Result<ExitCode, CommandError> {
    let mut stream = response.await.context("Error starting monitor")?;
    while let Some(bytes) = stream.next().await.context("Error reading the log")? {
        out.raw(&escape_controls_in(&bytes))?;
    }
    Err(CommandError::Other("The agent closed the connection: it was stopped or has crashed.".into()))
}
