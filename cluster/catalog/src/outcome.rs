//! Results of commands, and the reasons why they are refused.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use usher_model::{Check, Node, Service};

use super::kv::KvPair;

/// The reason why the catalog refused a command. The state is unchanged. Clients match the texts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum CommandRefusal {
    #[error("failed inserting check: Missing service registration on node {node:?}")]
    MissingService { node: String },
    /// The node's name is held by another, live node.
    #[error("{0}")]
    Conflict(String),
    /// The compared index (`cas`) is not the current one.
    #[error("the settings were changed in the meantime")]
    Stale,
    /// The operation rests on a key, node or instance that has changed since it was read.
    #[error("{0}")]
    Outdated(String),
    #[error("Invalid Token: AccessorID is already in use")]
    AccessorInUse,
    #[error("Permission denied: ACL bootstrap no longer allowed (reset index: {reset_index})")]
    BootstrapUsed { reset_index: u64 },
    /// Another condition of the operation is not met: the key's lock holder, or whether it exists.
    #[error("{0}")]
    Unmet(String),
    #[error("{} of the transaction's operations failed", .0.len())]
    Transaction(Vec<FailedOperation>),
    #[error("{0}")]
    Invalid(String),
}

/// An operation of a transaction that was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedOperation {
    /// Its position in the transaction, from 0.
    pub operation: usize,
    pub reason: String,
    /// See [`CommandRefusal::is_stale`].
    #[serde(default)]
    pub is_stale: bool,
}

impl FailedOperation {
    pub fn of(operation: usize, refusal: &CommandRefusal) -> Self {
        Self { operation, reason: refusal.to_string(), is_stale: refusal.is_stale() }
    }
}

impl CommandRefusal {
    /// Whether the command rested on data that has changed since it was read. Reading again and repeating helps.
    pub fn is_stale(&self) -> bool {
        match self {
            Self::Stale | Self::Outdated(_) => true,
            // The other operations may have failed only because of this one.
            Self::Transaction(failed) => failed.iter().any(|operation| operation.is_stale),
            _ => false,
        }
    }
}

/// Result of one operation on a key or in a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationResult {
    /// A key; without its value if it was written or only checked.
    Key(Arc<KvPair>),
    Node(Arc<Node>),
    Service(Arc<Service>),
    Check(Arc<Check>),
    /// A line for the operator who has restored a snapshot.
    Note(String),
}

impl OperationResult {
    /// A key without its value.
    pub(super) fn key_without_value(pair: &KvPair) -> Self {
        let KvPair { key, value: _, flags, lock_index, session, create_index, modify_index } = pair;
        let flags = *flags;
        let lock_index = *lock_index;
        let session = *session;
        let create_index = *create_index;
        let modify_index = *modify_index;
        let key = key.clone();
        Self::Key(Arc::new(KvPair {
            key,
            value: Box::default(),
            flags,
            lock_index,
            session,
            create_index,
            modify_index,
        }))
    }
}

/// The results of a command's operations, if it has any, or its refusal.
pub type CommandOutcome = Result<Vec<OperationResult>, CommandRefusal>;
