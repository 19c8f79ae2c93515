//! The commands that change the catalog, as the Raft log carries them, and the code that applies each.
//!
//! A command is complete: applying it needs no clock, no randomness and no data but the catalog, so that every server
//! reaches the same state. The codec in `usher_raft` encodes commands.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    acl::{self, AclChange},
    apply,
    autopilot::{self, AutopilotChange},
    fail_open::FailOpenRule,
    kv::KvOperation,
    node_coordinates::CoordinateEntry,
    prepared_query::QueryChange,
    restore::RestoreStep,
    rotation::RotationChange,
    service_rules::{RuleChange, ServiceRule as _},
    session::SessionChange,
    signing_keys::{self, SigningChange},
    state::CatalogState,
    traffic::TrafficRule,
    transaction::TxnOp,
    watch::ChangeSet,
};
pub use super::{
    outcome::{CommandOutcome, CommandRefusal, FailedOperation, OperationResult},
    registration::{Deregistration, Registration, StopNotice},
};

/// Maximum size of a command, in bytes. Every command in the log has to reach every server: in an RPC (8 MiB) when the
/// leader is another server, and then among the leader's entries (16 MiB).
pub const MAX_COMMAND_BYTES: usize = 8 * 1024 * 1024 - 4096;
/// Approximate maximum size of a command that carries a batch, in bytes, so that other commands do not wait long behind it.
pub const MAX_BATCH_BYTES: usize = 1024 * 1024;

/// Splits a list into batches for one command each: at most `count` items and about [`MAX_BATCH_BYTES`] bytes.
pub fn split_into_batches<T: Serialize>(items: Vec<T>, count: usize) -> Vec<Vec<T>> {
    let mut batches = Vec::new();
    let mut bytes = 0;
    for item in items {
        let length = usher_model::msgpack::encoded_length(&item);
        match batches.last_mut().filter(|batch: &&mut Vec<T>| batch.len() < count && bytes + length <= MAX_BATCH_BYTES)
        {
            Some(batch) => {
                batch.push(item);
                bytes += length;
            }
            None => {
                batches.push(vec![item]);
                bytes = length;
            }
        }
    }
    batches
}

/// The command is too large to reach every server. It never enters the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a change of {0} bytes is too large for the cluster's log, whose limit is {MAX_COMMAND_BYTES}")]
pub struct CommandTooLarge(pub usize);

/// One change of the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "most commands are registrations")]
pub enum Command {
    /// Adds or replaces a node, with at most one service instance and any number of checks.
    Register(Registration),
    /// Removes a node, an instance or a check.
    Deregister(Deregistration),
    Autopilot(AutopilotChange),
    /// Runs an operation on a key, or on all keys with a prefix.
    Key(KvOperation),
    /// Creates or ends a session, or ends lock delays.
    Session(SessionChange),
    /// Runs several operations, or none of them.
    Transaction(Vec<TxnOp>),
    /// A step of replacing the catalog by a snapshot.
    Restore(RestoreStep),
    /// Adds, replaces or removes a prepared query.
    Query(QueryChange),
    /// Updates node coordinates, at most [`super::MAX_COORDINATES_PER_COMMAND`] of them.
    #[serde(rename = "Locate")]
    UpdateCoordinates(Vec<CoordinateEntry>),
    /// Changes tokens, policies and the rest of access control.
    Access(AclChange),
    Signing(SigningChange),
    /// Changes the rules by which services fail open.
    FailOpen(RuleChange<FailOpenRule>),
    /// A step of replacing the secrets of the cluster.
    Rotation(RotationChange),
    /// Changes the rules that divide the traffic of services.
    Traffic(RuleChange<TrafficRule>),
}

impl CatalogState {
    /// Applies one command, the content of log entry `entry`, and adds the topics to wake to `changes`. Entries must
    /// ascend. A refused command changes nothing.
    pub fn apply(&mut self, entry: u64, command: Command, changes: &mut ChangeSet) -> CommandOutcome {
        let index = self.index_offset.client_index(entry);
        let applied = match command {
            Command::Register(registration) => {
                return apply::registration::register(self, index, registration, changes);
            }
            Command::Deregister(deregistration) => {
                apply::registration::deregister(self, index, &deregistration, changes);
                Ok(())
            }
            Command::Autopilot(change) => autopilot::apply(&mut self.autopilot, index, change),
            Command::Key(operation) => return apply::kv::apply(self, index, operation, changes),
            Command::Session(change) => apply::session::apply(self, index, change, changes),
            Command::Transaction(operations) => return apply::transaction::apply(self, index, operations, changes),
            Command::Restore(step) => return apply::restore::apply(self, entry, step, changes),
            Command::Query(change) => apply::prepared_query::apply(self, index, change, changes),
            Command::UpdateCoordinates(entries) => {
                apply::node_coordinates::update_coordinates(self, index, entries, changes);
                Ok(())
            }
            Command::Access(change) => acl::apply(&mut self.acl, index, change, changes),
            Command::Signing(change) => signing_keys::apply(&mut self.signing_keys, index, change, changes),
            Command::FailOpen(change) => {
                apply::service_rules::apply(self, index, |state| &mut state.fail_open, change, changes)
            }
            Command::Traffic(change) => {
                apply::service_rules::apply(self, index, |state| &mut state.traffic, change, changes)
            }
            Command::Rotation(change) => apply::rotation::apply(self, index, change, changes),
        };
        applied.map(|()| Vec::new())
    }
}

/// Text for logs.
impl fmt::Display for Command {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Register(registration) => write!(formatter, "register {}", registration.node),
            Self::Deregister(deregistration) => write!(formatter, "deregister {}", deregistration.node),
            Self::Autopilot(_) => formatter.write_str("autopilot"),
            Self::Key(operation) => write!(formatter, "key {}", operation.key),
            Self::Session(_) => formatter.write_str("session"),
            Self::Transaction(operations) => write!(formatter, "transaction of {}", operations.len()),
            Self::Restore(_) => formatter.write_str("restore"),
            Self::Query(_) => formatter.write_str("prepared query"),
            Self::UpdateCoordinates(entries) => write!(formatter, "locate {} nodes", entries.len()),
            Self::Access(_) => formatter.write_str("access control"),
            Self::Signing(_) => formatter.write_str("DNSSEC keys"),
            Self::FailOpen(_) => formatter.write_str(FailOpenRule::KIND),
            Self::Traffic(_) => formatter.write_str(TrafficRule::KIND),
            Self::Rotation(_) => formatter.write_str("rotation of secrets"),
        }
    }
}

impl Command {
    /// Version of the command set that this build reads. Agents announce it to each other; it grows with every new kind.
    pub const GENERATION: u32 = 9;

    /// The lowest [`Command::GENERATION`] of a server that can have this command in its log; `None` if the servers of the
    /// release before can. A new kind, operation or field that they would drop returns its generation here.
    pub fn needed_generation(&self) -> Option<u32> {
        match self {
            Self::Register(_)
            | Self::Deregister(_)
            | Self::Autopilot(_)
            | Self::Key(_)
            | Self::Session(_)
            | Self::Transaction(_)
            | Self::Restore(_)
            | Self::Query(_)
            | Self::UpdateCoordinates(_)
            | Self::Access(_)
            | Self::Signing(_)
            | Self::FailOpen(_)
            | Self::Traffic(_)
            | Self::Rotation(_) => None,
        }
    }

    /// Refuses a command larger than [`MAX_COMMAND_BYTES`].
    pub fn check_size(&self) -> Result<(), CommandTooLarge> {
        match usher_model::msgpack::encoded_length(self) {
            length if length > MAX_COMMAND_BYTES => Err(CommandTooLarge(length)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_limited_by_count_and_size() {
        let text = |bytes: usize| "x".repeat(bytes);
        let cut = |sizes: &[usize], count| -> Vec<usize> {
            split_into_batches(sizes.iter().map(|size| text(*size)).collect(), count).iter().map(Vec::len).collect()
        };
        assert_eq!(cut(&[1; 7], 3), [3, 3, 1]);
        assert_eq!(cut(&[1, 600_000, 600_000, 9_000_000, 1], 100), [2, 1, 1, 1]);
        assert!(cut(&[], 3).is_empty());
    }

    #[test]
    fn oversized_commands_are_refused() {
        let register =
            |bytes| Command::Register(Registration { node: "x".repeat(bytes).into(), ..Registration::default() });
        assert_eq!(register(MAX_COMMAND_BYTES - 1000).check_size(), Ok(()));
        let error = register(MAX_COMMAND_BYTES).check_size().unwrap_err();
        assert!(error.0 > MAX_COMMAND_BYTES && error.to_string().contains("8384512"), "{error}");
    }
}
