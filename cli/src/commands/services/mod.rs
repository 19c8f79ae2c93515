//! `usher services`: registrations of one agent.
//!
//! ```text
//!   flags, or files by `definition_files` ─► ServiceDefinition ─► request_body ─► the agent
//! ```

pub mod check_flags;
pub mod check_target;
pub mod definition_files;
pub mod deregister;
mod details;
pub mod drain;
mod each;
pub mod fail_open;
pub mod field_flags;
pub mod lease;
pub mod list;
pub mod register;
mod rule_endpoint;
pub mod traffic;
mod wait;

use std::process::ExitCode;

use super::{CommandError, block_on, cluster_client};
use crate::output::Output;

/// List, register and deregister services
///
/// A service is registered with the agent on its host, and stays registered until
/// it is removed from the same agent.
///
/// Examples:
///     usher services register -name=web -port=8080
///     usher services register web.json
///     usher services list web
///     usher services deregister -id=web
///     usher services traffic web v2=10
///     usher services fail-open web -below=50
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    Deregister(Box<deregister::Args>),
    Drain(Box<drain::Args>),
    FailOpen(Box<fail_open::Args>),
    List(Box<list::Args>),
    Register(Box<register::Args>),
    Traffic(Box<traffic::Args>),
}

impl Command {
    pub fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Deregister(args) => block_on(deregister::run(&args, &cluster_client(&args.cluster)?, out)),
            Self::Drain(args) => block_on(drain::run(&args, &cluster_client(&args.cluster)?, out)),
            Self::FailOpen(args) => block_on(fail_open::run(&args, &cluster_client(&args.cluster)?, out)),
            Self::List(args) => block_on(list::run(&args, &cluster_client(&args.cluster)?, out)),
            Self::Register(args) => block_on(register::run(&args, &cluster_client(&args.cluster)?, out)),
            Self::Traffic(args) => block_on(traffic::run(&args, &cluster_client(&args.cluster)?, out)),
        }
    }
}
