//! The reasons why records do not form a catalog.

use uuid::Uuid;

/// The reason why records do not form a catalog.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// An instance or check is on a node without an earlier record.
    #[error("{what} is on node {node:?}, which has no earlier record")]
    UnknownNode {
        /// The instance or check.
        what: String,
        node: String,
    },
    #[error("check {check:?} on node {node:?} is of service {service:?}, which has no earlier record")]
    UnknownService {
        check: String,
        node: String,
        /// The instance's id.
        service: String,
    },
    #[error("key {key:?} is held by session {session}, which has no earlier record")]
    UnknownSession { key: String, session: Uuid },
    #[error("prepared query {0}")]
    Query(String),
    #[error("recorded twice: {0}")]
    Duplicate(String),
    #[error("instances and indexes of service {0:?} do not match")]
    ServiceIndexes(String),
    #[error("a chunk of a snapshot that is being restored: {0}")]
    Staged(String),
    /// The record of the tables' indexes is missing: the sequence is truncated.
    #[error("the records end before their last one")]
    Incomplete,
    #[error("there are records after the last one")]
    AfterLast,
}
