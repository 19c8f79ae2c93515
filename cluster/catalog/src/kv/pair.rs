//! A key with its value.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A key with its value and lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KvPair {
    pub key: Box<str>,
    /// The value: any bytes.
    #[serde(with = "usher_model::binary")]
    pub value: Box<[u8]>,
    /// A number that the user may set.
    pub flags: u64,
    /// Number of times the key was locked since it was last written without a lock operation.
    pub lock_index: u64,
    /// The session that holds the lock.
    pub session: Option<Uuid>,
    pub create_index: u64,
    /// The Raft index that last changed it.
    pub modify_index: u64,
}
