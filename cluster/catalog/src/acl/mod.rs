//! Access control data: tokens, policies, roles, auth methods. It is part of the catalog, so every server and every snapshot
//! has it.
//!
//! ```text
//!   AclChange ─► changes ─► AclTables ─► crate::query (lists and single entries)
//!                              └──► token_rules: the rules of a token, with their sources ─► crate::authz
//! ```
//!
//! Pure: commands carry ids, secrets and times. Secrets are compared by their SHA-256, so that the time it takes reveals
//! nothing about them.

mod built_in_policies;
mod changes;
mod membership;
mod model;
mod replicated;
mod restored;
mod table;
#[cfg(test)]
mod tests;
mod token_rules;

pub(crate) use self::{changes::apply, restored::after_restore, table::AclTables};
pub use self::{
    membership::Ticket,
    model::{
        AclChange, AclDefaults, AclPolicy, AclRecord, AclRole, AclTemplatedPolicy, AclToken, AuthMethod, BindType,
        BindingRule, NodeIdentity, ServiceIdentity,
    },
    replicated::{AclRecordId, ReplicatedAcl},
    token_rules::template_rules,
};
pub use crate::secret::{Secret, SecretDigest};
