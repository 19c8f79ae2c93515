//! `usher keygen`: generates a gossip key. Sends no request.

use std::process::ExitCode;

use super::CommandError;
use crate::output::Output;

/// Generate a gossip encryption key
///
/// Prints 32 random bytes in base64, for the agent's -encrypt flag or its
/// 'encrypt' setting. All agents of a cluster use the same key.
///
/// Examples:
///     usher keygen
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {}

pub fn run(_args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    out.line(usher_gossip::generate_key())?;
    Ok(ExitCode::SUCCESS)
}
