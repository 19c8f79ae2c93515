//! The secrets of an agent that was started with `-secure`: their files, and how they follow those of the cluster.
//!
//! ```text
//!   join_string ─► directory: DATA/secure ◄─ own_secrets: what the running agent uses ◄─ host_secrets: asks a server
//!   member_security: what members say about their secrets ─► rotation_steps: whom a rotation waits for
//! ```
//!
//! - `first_start` creates `secure/`. `certificate`, `gossip_key` and `join_addresses` keep an agent connected.
//! - `operator` begins a rotation, the leader drives it (`rotation`), and servers follow it (`server_secrets`).
//! - `host_admission` admits hosts by the `admission_rules`.

mod admission_rules;
mod agent_secrets;
mod authority_rules;
mod certificate;
mod directory;
mod error;
mod first_start;
mod gossip_key;
pub(crate) mod host_admission;
mod host_secrets;
mod join_addresses;
mod join_string;
pub(crate) mod member_security;
mod operator;
pub(crate) mod own_secrets;
mod rotation;
mod rotation_steps;
mod server_secrets;
mod tasks;

pub use self::{
    agent_secrets::AgentSecrets,
    directory::SecureDirectory,
    error::SecureError,
    first_start::FirstStart,
    join_string::{JOIN_VARIABLE, JoinBundle, JoinString, JoinTicket, ServerSecrets},
    member_security::MemberSecurity,
    operator::{RotationError, TicketsUnavailable},
};
