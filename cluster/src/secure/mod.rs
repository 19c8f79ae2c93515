//! The secrets of an agent that was started with `-secure`: their files, and how they follow those of the cluster.
//!
//! ```text
//!   join_string ─► directory: DATA/secure ◄─ own_secrets: what the running agent uses ◄─ host_secrets: asks a server
//!   member_security: what members say about their secrets ─► rotation_steps: whom a rotation waits for
//! ```
//!
//! The leader drives a rotation (`leader::rotation`), servers follow it in the catalog (`agent::server_secrets`), and admit
//! hosts by the rules in `admission_rules`.

pub(crate) mod admission_rules;
mod authority_rules;
mod directory;
mod error;
pub(crate) mod host_secrets;
mod join_string;
pub(crate) mod member_security;
pub(crate) mod own_secrets;
pub(crate) mod rotation_steps;

pub use self::{
    directory::SecureDirectory,
    error::SecureError,
    join_string::{JOIN_VARIABLE, JoinBundle, JoinString, JoinTicket, ServerSecrets},
    member_security::MemberSecurity,
};
