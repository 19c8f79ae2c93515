//! Authorization: every operation asks for a permission before it starts.
//!
//! ```text
//!   secret ─► AclResolver ─► TokenRules, with their sources ─► CompiledRules, cached ─► Authorizer
//!                                                                                         │
//!   operation ─► Permission (access level, resource, name) ───────────────────────────────┴─► Ok or PermissionDenied
//! ```
//!
//! - `crate::rules`: rules and permissions, and the rule that decides.
//! - `acl_resolver`: finds the permissions of a secret, or of requests without one. `dns_clients`: matches DNS clients to
//!   tokens.
//! - `denial_log`: requests that are allowed only because `acl.enforce` is off.
//! - `command_authorization`: derives the permissions from the command, so any server can authorize it.
//!
//! The tokens themselves are part of the catalog ([`crate::acl`]).

mod acl_resolver;
mod command_authorization;
mod denial_log;
mod dns_clients;
mod entry_point;
#[cfg(test)]
mod tests;

pub use self::{
    acl_resolver::{AclResolver, AclSettings, AgentTokens, Authorizer, DownPolicy, NeedsSubscription},
    command_authorization::CommandRejection,
    denial_log::LoggedDenial,
    dns_clients::DnsClientMatcher,
    entry_point::EntryPoint,
};
pub use super::{
    rule_groups::{RuleGroups, SourcedRule},
    rules::{AccessDecision, CompiledRules, ReadClass, TokenRules},
};
