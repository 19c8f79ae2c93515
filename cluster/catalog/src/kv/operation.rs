//! Operations on keys: the verbs of transactions. A plain write uses one of them, too.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// One operation on a key, or on all keys with a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KvOperation {
    pub verb: KvVerb,
    /// The key, or the prefix for operations on a tree.
    pub key: String,
    #[serde(with = "usher_model::binary")]
    pub value: Vec<u8>,
    /// The new flags.
    pub flags: u64,
    /// The index that must have last changed the key; 0 if it must not exist.
    pub index: u64,
    /// The session that acquires, releases or must hold the lock.
    pub session: Option<Uuid>,
}

impl KvOperation {
    /// Maximum length of a key, in bytes.
    pub const MAX_KEY_BYTES: usize = 4095;
}

/// Kinds of operations on a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum KvVerb {
    /// Writes the key. A lock on it stays.
    #[default]
    Set,
    /// Writes the key if the given index last changed it.
    Cas,
    /// Writes the key and locks it for a session.
    Lock,
    /// Writes the key and releases the lock.
    Unlock,
    /// Reads the key, which must exist.
    Get,
    /// Reads all keys with the prefix.
    GetTree,
    /// Fails unless the given index last changed the key.
    CheckIndex,
    /// Fails unless the given session holds the lock.
    CheckSession,
    /// Fails if the key exists.
    CheckNotExists,
    /// Deletes the key, locked or not.
    Delete,
    /// Deletes the key if the given index last changed it.
    DeleteCas,
    DeleteTree,
    /// Reads the key. A missing one is returned without a value.
    GetOrEmpty,
}

impl KvVerb {
    /// Whether it only returns keys. Each key in the result is then filtered by permission.
    pub fn is_get(self) -> bool {
        matches!(self, Self::Get | Self::GetOrEmpty | Self::GetTree)
    }

    /// Whether it changes nothing.
    pub fn is_read_only(self) -> bool {
        self.is_get() || matches!(self, Self::CheckIndex | Self::CheckSession | Self::CheckNotExists)
    }
}
