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

use super::{CommandError, agent_client, block_on, diagnosis};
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
            Self::Check(args) => {
                diagnosis::run(agent_client(&args.http)?, async |client| check::run(&args, client, out).await)
            }
            Self::Explain(args) => {
                diagnosis::run(agent_client(&args.http)?, async |client| explain::run(&args, client, out).await)
            }
            Self::History(args) => {
                diagnosis::run(agent_client(&args.http)?, async |client| history::run(&args, client, out).await)
            }
            Self::Install(args) => {
                diagnosis::run(agent_client(&args.http)?, async |client| install::run(&args, client, out).await)
            }
            Self::Relay(args) => relay::run(args),
            Self::Secondaries(args) => block_on(secondaries::run(&args, &agent_client(&args.http)?, out)),
            Self::Tail(args) => block_on(tail::run(&args, &agent_client(&args.http)?, out)),
            Self::Top(args) => {
                diagnosis::run(agent_client(&args.http)?, async |client| top::run(&args, client, out).await)
            }
            Self::Uninstall(args) => uninstall::run(&args, out),
        }
    }
}
