//! The keys of a semaphore, as Consul's clients write them.

use std::collections::BTreeMap;

use serde::Deserialize;

/// Flags of a semaphore's keys.
pub const SEMAPHORE_FLAGS: u64 = 0xe0f6_9a2b_aa41_4de0;
/// Name of the key that all contenders for a lock or a semaphore compete for.
pub const LOCK_KEY: &str = ".lock";

/// Value of that key in a semaphore. Beside it, each contender holds a key that has the ID of its session as its name.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SemaphoreValue {
    pub limit: u64,
    #[serde(default)]
    pub holders: Option<BTreeMap<String, bool>>,
}
