//! Locks in the cluster's key-value store, for one or several holders. They are stored exactly as Consul's clients do
//! it, so these locks and those of its libraries or of `consul lock` exclude each other.
//!
//! ```text
//!   a procedure (acquire, monitor, release, cleanup, renewal) ──LockAction──► session ──► /v1/kv, /v1/session
//!            ▲                                                                   │
//!            └───────────────────────────────LockEvent───────────────────────────┘
//! ```
//!
//! - [`keys`]: keys of a lock and of a semaphore, and their meaning for one session. Pure.
//! - [`procedure`]: actions and events between a procedure and the session that runs it.
//! - [`acquire`], [`monitor`], [`release`], [`cleanup`], [`renewal`]: the procedures, each a state machine. Pure.
//! - [`session`]: runs them over the HTTP API.
//!
//! A lock is a key that a session holds. A semaphore is a key with the list of its holders, changed only by
//! compare-and-set, and one key for each contender that lives as long as its session.

pub mod acquire;
pub mod cleanup;
pub mod keys;
pub mod monitor;
pub mod procedure;
pub mod release;
pub mod renewal;
pub mod session;

#[cfg(test)]
mod tests;
