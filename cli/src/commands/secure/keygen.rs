//! `usher secure keygen`.

use std::process::ExitCode;

use usher_cluster::secure::{JoinBundle, JoinString};

use crate::{commands::CommandError, output::Output};

/// Generate the secrets of a new secured cluster
///
/// Prints the string for USHER_JOIN with which all servers of a new cluster can start at once. It contains the CA key, the
/// gossip key and the first tokens, so its holder controls the cluster. Needs no agent.
///
/// Examples:
///     usher secure keygen > join-servers
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {}

pub(super) fn run(out: &mut Output) -> Result<ExitCode, CommandError> {
    let bundle = JoinBundle::for_new_cluster().map_err(|error| CommandError::Other(error.to_string()))?;
    out.line(JoinString::Bundle(Box::new(bundle)).to_text())?;
    Ok(ExitCode::SUCCESS)
}
