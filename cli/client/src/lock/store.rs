//! The requests that a lock makes for its session.

use std::time::Duration;

use super::stop_notice::StopNotice;
use crate::kv_pair::ApiKvPair;

/// The key-value store, as one session uses it.
pub trait LockStore {
    fn read(&self, request: ReadRequest) -> impl Future<Output = Result<ReadResponse, StoreFailure>>;

    /// Returns whether the change was made.
    fn change(&self, request: StoreRequest) -> impl Future<Output = Result<bool, StoreFailure>>;

    /// Renews the session. Returns whether it exists.
    fn renew(&self) -> impl Future<Output = Result<bool, StoreFailure>>;

    /// Time after the end of the session in which nobody can acquire its keys.
    fn lock_delay(&self) -> Duration;

    /// The stop notice in the latest responses.
    fn stop_notice(&self) -> Option<StopNotice>;
}

/// Error of a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct StoreFailure {
    pub text: String,
    pub kind: FailureKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// Nothing listens at the agent's address.
    AgentAway,
    /// There was no response or no leader.
    Temporary,
    /// A retry would fail in the same way.
    Permanent,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    pub target: ReadTarget,
    /// Wait for a change after this index. 0 reads the current state.
    pub after: u64,
    pub wait: Duration,
    /// Whether the result must not be stale.
    pub is_consistent: bool,
}

impl ReadRequest {
    /// A read that does not wait.
    pub fn current(target: ReadTarget) -> Self {
        Self { target, after: 0, wait: Duration::ZERO, is_consistent: false }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadTarget {
    Key(String),
    Prefix(String),
}

pub struct ReadResponse {
    /// The next read can wait for a change after this index.
    pub index: u64,
    /// Sorted by key.
    pub pairs: Vec<ApiKvPair>,
}

/// A change of the store. Each `key` is complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreRequest {
    Acquire {
        key: String,
        flags: u64,
    },
    /// Releases a key that the session holds.
    Release {
        key: String,
        flags: u64,
    },
    /// Writes a value, unless the key has changed since `index`. 0 stands for a key that does not exist.
    Write {
        key: String,
        flags: u64,
        value: Vec<u8>,
        /// Expected modify index.
        index: u64,
    },
    /// Deletes a key. With an index, only if the key has not changed since.
    Delete {
        key: String,
        /// Expected modify index.
        index: Option<u64>,
    },
}
