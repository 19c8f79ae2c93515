//! `usher snapshot`: saves and restores the complete state of the cluster.

mod decode;
mod inspect;
mod restore;
mod save;

use std::{fs::File, process::ExitCode};

use super::{CommandError, block_on, cluster_client};
use crate::output::Output;

/// Save the state of the cluster to a file, or restore it
///
/// A snapshot contains everything that the servers replicate at one point in
/// time: nodes, services, checks, KV entries, sessions and ACLs. The cluster keeps running
/// while a snapshot is saved or restored.
///
/// Examples:
///     usher snapshot save backup.snap
///     usher snapshot inspect backup.snap
///     usher snapshot restore backup.snap
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    Decode(decode::Args),
    Inspect(inspect::Args),
    Restore(restore::Args),
    Save(save::Args),
}

impl Command {
    pub(super) fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Decode(args) => decode::run(&args, out),
            Self::Inspect(args) => inspect::run(&args, out),
            Self::Restore(args) => block_on(restore::run(&args, &cluster_client(&args.cluster)?, out)),
            Self::Save(args) => block_on(save::run(&args, &cluster_client(&args.cluster)?, out)),
        }
    }
}

/// The only file in the arguments.
fn file(files: &[String]) -> Result<&str, CommandError> {
    match files {
        [] => Err(CommandError::Usage("Missing FILE argument".into())),
        [file] => Ok(file),
        files => Err(CommandError::Usage(format!("Too many arguments (expected 1, got {})", files.len()))),
    }
}

fn open(path: &str) -> Result<File, CommandError> {
    File::open(path).map_err(|error| CommandError::Other(format!("Error opening snapshot file: {path}: {error}")))
}
