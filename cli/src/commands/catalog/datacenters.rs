//! `usher catalog datacenters`.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::ClusterFlags};

use crate::{
    commands::{
        error::{CommandError, ErrorContext},
        format::FormatFlags,
    },
    output::Output,
};

/// List the known datacenters, nearest first
///
/// Examples:
///     usher catalog datacenters
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = client.agent_request("/v1/catalog/datacenters");
    let response = client.get(request).await.context("Error listing datacenters")?;
    let Some(datacenters) = args.format.print_or_parse::<Option<Vec<String>>>(out, response)? else {
        return Ok(ExitCode::SUCCESS);
    };
    for datacenter in datacenters.unwrap_or_default() {
        out.line(datacenter)?;
    }
    Ok(ExitCode::SUCCESS)
}
