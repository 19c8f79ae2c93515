//! `usher operator`: tools for operators of the cluster.

mod autopilot;
mod raft;
mod start_over;
mod usage;

use std::process::ExitCode;

use super::{CommandError, block_on, cluster_client};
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
    StartOver(start_over::Args),
    #[command(subcommand)]
    Usage(usage::Command),
}

impl Command {
    pub fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Autopilot(command) => command.run(out),
            Self::Raft(command) => command.run(out),
            Self::StartOver(args) => block_on(start_over::run(&cluster_client(&args.cluster)?, out)),
            Self::Usage(command) => command.run(out),
        }
    }
}
