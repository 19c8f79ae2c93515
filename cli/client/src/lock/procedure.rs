//! Interface between a procedure and the session that runs it.

use std::time::Duration;

use crate::kv_pair::ApiKvPair;

/// A state machine that gets an event and returns the next action.
pub trait Procedure {
    /// Result of the procedure.
    type Outcome;

    /// `elapsed` is the time since the procedure began.
    fn next(&mut self, event: LockEvent, elapsed: Duration) -> LockAction<Self::Outcome>;
}

/// An event for a procedure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockEvent {
    Started,
    /// A sleep is over.
    Woke,
    Read {
        /// Index of the result. The next read can wait for a change after it.
        index: u64,
        /// The pairs, sorted by key.
        pairs: Vec<ApiKvPair>,
    },
    /// Whether a request was carried out.
    Done(bool),
    Failed(StoreFailure),
}

/// Error of a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct StoreFailure {
    pub text: String,
    /// Whether a retry may succeed: there was no response or no leader.
    pub is_temporary: bool,
}

/// Next action of a procedure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockAction<End> {
    Request(StoreRequest),
    Sleep(Duration),
    Finish(End),
}

/// A request to the store. Each `key` is complete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreRequest {
    Read {
        /// The key or prefix.
        what: ReadTarget,
        /// Wait for a change after this index. 0 reads the current state.
        after: u64,
        wait: Duration,
        /// Whether the result must not be stale.
        consistent: bool,
    },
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
    /// Renews the session. It is not carried out if the session does not exist any more.
    Renew {
        within: Duration,
    },
}

/// Target of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadTarget {
    Key(String),
    Prefix(String),
}
