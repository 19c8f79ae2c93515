//! `usher acl`: access control.
//!
//! ```text
//!   flags ─► links (policies, roles, identities) ─► client (the API) ─► render (text, JSON)
//! ```
//!
//! Each kind of entry has a file with its flags and its commands to create and update one. [`entry`] has the others.
//!
//! Text is made from the types of the API. An update and `-format=json` use the response as it is, which preserves the
//! fields that only other versions know.

mod agent_token;
mod auth_method;
mod binding_rule;
mod bootstrap;
mod client;
mod entry;
mod explain;
mod links;
mod policy;
mod refused;
mod render;
mod role;
mod templated_policy;
mod token;

use std::process::ExitCode;

pub use self::client::{AclClient, AclFlags};
use super::{CommandError, block_on};
use crate::output::Output;

/// Manage ACLs
///
/// Applications and operators authenticate to agents with a token. Policies define what a token may do, and a role
/// combines several policies. The first token comes from 'usher acl bootstrap'.
///
/// Examples:
///     usher acl bootstrap
///     usher acl policy create -name=web -rules='service "web" { policy = "write" }'
///     usher acl token create -description="web servers" -policy-name=web
///     usher acl set-agent-token default 0bc6bc46-f25e-4262-b2d9-ffbe1d96be6f
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    #[command(subcommand)]
    AuthMethod(auth_method::Command),
    #[command(subcommand)]
    BindingRule(binding_rule::Command),
    Bootstrap(bootstrap::Args),
    Explain(explain::Args),
    #[command(subcommand)]
    Policy(policy::Command),
    Refused(refused::Args),
    #[command(subcommand)]
    Role(role::Command),
    SetAgentToken(agent_token::Args),
    #[command(subcommand)]
    TemplatedPolicy(templated_policy::Command),
    #[command(subcommand)]
    Token(token::Command),
}

impl Command {
    pub fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::AuthMethod(command) => command.run(out),
            Self::BindingRule(command) => command.run(out),
            Self::Bootstrap(args) => block_on(bootstrap::run(&args, &AclClient::new(&args.acl)?, out)),
            Self::Explain(args) => block_on(explain::run(&args, out)),
            Self::Policy(command) => command.run(out),
            Self::Refused(args) => block_on(refused::run(&args, &AclClient::new(&args.acl)?, out)),
            Self::Role(command) => command.run(out),
            Self::SetAgentToken(args) => block_on(agent_token::run(&args, &AclClient::new(&args.acl)?, out)),
            Self::TemplatedPolicy(command) => command.run(out),
            Self::Token(command) => command.run(out),
        }
    }
}

#[cfg(test)]
mod tests;
