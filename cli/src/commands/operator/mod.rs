//! `usher operator`: tools for operators of the cluster.

mod autopilot;
mod raft;
mod usage;

use std::process::ExitCode;

use super::CommandError;
use crate::output::Output;

/// Manage Raft servers and autopilot
///
/// Examples:
///     usher operator raft list-peers
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    #[command(subcommand)]
    Autopilot(autopilot::Command),
    #[command(subcommand)]
    Raft(raft::Command),
    #[command(subcommand)]
    Usage(usage::Command),
}

impl Command {
    pub fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Autopilot(command) => command.run(out),
            Self::Raft(command) => command.run(out),
            Self::Usage(command) => command.run(out),
        }
    }
}
