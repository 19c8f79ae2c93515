//! `usher operator start-over`.

use std::process::ExitCode;

use serde_json::json;
use usher_client::{ApiClient, flags::ClusterFlags};

use crate::{
    commands::{CommandError, error::ErrorContext},
    output::Output,
};

/// Give up the data of a lost cluster, and take over its client agents
///
/// Run it on a server of a new cluster that is waiting for a snapshot, if you have
/// none. The client agents drop their caches, and register their services again.
/// Keys, tokens and services of the catalog API do not come back.
///
/// Examples:
///     usher operator start-over
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub(super) async fn run(client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = client.cluster_request("/v1/operator/start-over");
    let _done: bool = client.post(request, &json!({})).await.context("Error starting over (run it on a server)")?;
    out.line("This cluster takes over the client agents of the former one")?;
    Ok(ExitCode::SUCCESS)
}
