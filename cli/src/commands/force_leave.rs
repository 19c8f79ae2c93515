//! `usher force-leave`: forces a failed member into the status `left`.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::HttpFlags};

use super::{CommandError, error::ErrorContext};
use crate::output::Output;

/// Force a failed member into the status "left"
///
/// Use this for hosts that will not come back: otherwise agents try to reach them
/// for days. A member that is still alive rejoins automatically.
///
/// Examples:
///     usher force-leave web-17
///     usher force-leave -prune web-17
///     usher force-leave -wan server-1.dc2
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher force-leave [OPTIONS] NAME")]
pub struct Args {
    /// Remove the member completely, so that it is not listed as left either.
    #[arg(long)]
    prune: bool,
    /// Remove the member from the WAN pool, where names have the form NODE.DATACENTER.
    #[arg(long)]
    wan: bool,
    /// Node name of the member.
    #[arg(value_name = "name")]
    names: Vec<String>,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub async fn run(args: &Args, client: &ApiClient, _out: &mut Output) -> Result<ExitCode, CommandError> {
    let [name] = args.names.as_slice() else {
        return Err(CommandError::Usage("A single node name must be specified to force leave.".into()));
    };
    let request = client.agent_request("/v1/agent/force-leave").segment(name);
    let request = if args.prune { request.with("prune", "1") } else { request };
    let request = if args.wan { request.with("wan", "1") } else { request };
    client.put(request, None).await.context("Error force leaving")?;
    Ok(ExitCode::SUCCESS)
}
