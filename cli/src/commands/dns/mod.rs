//! `usher dns`: shows DNS queries, the responses to them, and the reasons, and configures the host's resolver.

mod check;
mod explain;
mod history;
mod install;
mod lookups;
mod names;
mod relay;
mod secondaries;
mod tail;
mod top;
mod uninstall;

use std::process::ExitCode;

use super::{CommandError, agent_client, block_on};
use crate::output::Output;

/// Inspect DNS queries, and configure this host's resolver
///
/// Examples:
///     sudo usher dns install
///     usher dns check web
///     usher dns explain web.service.consul SRV
///     usher dns history web
///     usher dns tail
///     usher dns top
#[derive(clap::Subcommand, Debug)]
#[command(verbatim_doc_comment)]
pub enum Command {
    Check(check::Args),
    Explain(explain::Args),
    History(history::Args),
    Install(install::Args),
    Relay(relay::Args),
    Secondaries(secondaries::Args),
    Tail(tail::Args),
    Top(top::Args),
    Uninstall(uninstall::Args),
}

impl Command {
    pub fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Check(args) => block_on(check::run(&args, &agent_client(&args.http)?, out)),
            Self::Explain(args) => block_on(explain::run(&args, &agent_client(&args.http)?, out)),
            Self::History(args) => block_on(history::run(&args, &agent_client(&args.http)?, out)),
            Self::Install(args) => block_on(install::run(&args, &agent_client(&args.http)?, out)),
            Self::Relay(args) => relay::run(args),
            Self::Secondaries(args) => block_on(secondaries::run(&args, &agent_client(&args.http)?, out)),
            Self::Tail(args) => block_on(tail::run(&args, &agent_client(&args.http)?, out)),
            Self::Top(args) => block_on(top::run(&args, &agent_client(&args.http)?, out)),
            Self::Uninstall(args) => uninstall::run(&args, out),
        }
    }
}
