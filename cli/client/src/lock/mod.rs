//! Locks in the cluster's key-value store, for one or several holders. They are stored exactly as Consul's clients do
//! it, so these locks and those of its libraries or of `consul lock` exclude each other.
//!
//! ```text
//!   acquire, hold, release ──► LockStore: session ──► /v1/kv, /v1/session
//! ```
//!
//! [`keys`] has the keys of a lock and of a semaphore, and their meaning for one session. Each step is a future that may be
//! dropped at any time.
//!
//! A lock is a key that a session holds. A semaphore is a key with the list of its holders, changed only by
//! compare-and-set, and one key for each contender that lives as long as its session. A holder whose session has
//! ended keeps its slot until the lock delay on its own key is over.

pub mod acquire;
pub mod hold;
pub mod keys;
pub mod release;
pub mod session;
pub mod stop_notice;
pub mod store;

#[cfg(test)]
mod tests;
