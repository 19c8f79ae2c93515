//! Applies the commands that concern several tables: first checks whether a command is refused, then carries it out
//! without failing.
//!
//! ```text
//!   Registration ─► validation: refused, or a NodeAction ─► NodeWriter: node, service, checks ─► finish
//!   Deregistration ───────────────────────────────────────► NodeWriter: remove
//!   everything else ─► a file for each table
//! ```
//!
//! A table that no other depends on applies its changes itself ([`crate::acl`], [`crate::autopilot`],
//! [`crate::signing_keys`]).
//!
//! Data that a command leaves unchanged keeps its indexes and wakes no watchers: agents repeat their registrations forever.

mod instance_writer;
pub(super) mod kv;
pub(super) mod node_coordinates;
mod node_writer;
pub(super) mod prepared_query;
pub(super) mod registration;
pub(super) mod restore;
pub(super) mod rotation;
pub(super) mod service_rules;
pub(super) mod session;
mod subscription;
pub(super) mod transaction;
mod validation;
