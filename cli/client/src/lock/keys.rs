//! Keys of a lock or a semaphore in the store, and their meaning for one session.
//!
//! Pure. Keys, flags, JSON and texts are those of Consul's clients.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::store::{ReadTarget, StoreRequest};
use crate::kv_pair::ApiKvPair;

/// Flags of a lock's key.
const LOCK_FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;
/// Flags of a semaphore's keys.
const SEMAPHORE_FLAGS: u64 = 0xe0f6_9a2b_aa41_4de0;
/// Name of the key that all contenders compete for.
const LOCK: &str = ".lock";

/// A lock or a semaphore, as one session sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockKeys {
    prefix: String,
    session: String,
    /// Maximum number of holders. More than one makes it a semaphore.
    limit: u64,
}

/// State of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockState {
    pub is_mine: bool,
    pub has_room: bool,
    /// Whether no session holds it.
    pub is_unheld: bool,
    /// Modify index of the key. 0 if it does not exist.
    index: u64,
    holders: BTreeMap<String, bool>,
}

/// Reason why a key cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LockKeyError {
    #[error("Existing key does not match {0} use")]
    Conflict(&'static str),
    #[error("semaphore limit conflict (lock: {theirs}, local: {ours})")]
    Limit {
        /// Limit in the store.
        theirs: u64,
        /// Requested limit.
        ours: u64,
    },
    /// The list of holders cannot be parsed.
    #[error("lock decoding failed: {0}")]
    Decoding(String),
}

/// Value of a semaphore's key.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct SemaphoreValue {
    limit: u64,
    #[serde(default)]
    holders: Option<BTreeMap<String, bool>>,
}

impl LockKeys {
    /// The keys below `prefix`, for up to `limit` holders.
    pub fn new(prefix: &str, limit: u64, session: &str) -> Self {
        Self { prefix: clean(prefix), session: session.to_owned(), limit }
    }

    /// Key that all contenders compete for.
    pub fn lock_key(&self) -> String {
        self.below(LOCK)
    }

    /// Key that marks this session as a contender for a semaphore.
    fn contender_key(&self) -> Option<String> {
        self.is_semaphore().then(|| self.below(&self.session))
    }

    fn below(&self, name: &str) -> String {
        if self.prefix.is_empty() { name.to_owned() } else { format!("{}/{name}", self.prefix) }
    }

    /// Whether several sessions may hold it.
    pub fn is_semaphore(&self) -> bool {
        self.limit > 1
    }

    fn flags(&self) -> u64 {
        if self.is_semaphore() { SEMAPHORE_FLAGS } else { LOCK_FLAGS }
    }

    /// Key or prefix to read.
    pub fn read_target(&self) -> ReadTarget {
        if self.is_semaphore() { ReadTarget::Prefix(self.below("")) } else { ReadTarget::Key(self.lock_key()) }
    }

    /// First request for a semaphore: adds the contender's key. `None` for a lock.
    pub fn add_contender(&self) -> Option<StoreRequest> {
        self.contender_key().map(|key| StoreRequest::Acquire { key, flags: self.flags() })
    }

    /// Last request for a semaphore: deletes the contender's key. `None` for a lock.
    pub fn remove_contender(&self) -> Option<StoreRequest> {
        self.contender_key().map(|key| StoreRequest::Delete { key, index: None })
    }

    /// Parses the state in the store.
    pub fn parse_state(&self, pairs: &[ApiKvPair]) -> Result<LockState, LockKeyError> {
        let key = self.lock_key();
        let Some(lock) = pairs.iter().find(|pair| pair.key == key) else {
            return Ok(LockState {
                is_mine: false,
                has_room: true,
                is_unheld: true,
                index: 0,
                holders: BTreeMap::new(),
            });
        };
        if lock.flags != self.flags() {
            return Err(LockKeyError::Conflict(if self.is_semaphore() { "semaphore" } else { "lock" }));
        }
        let index = lock.modify_index;
        if !self.is_semaphore() {
            let unused = lock.session.is_empty();
            let mine = lock.session == self.session;
            return Ok(LockState {
                is_mine: mine,
                has_room: unused,
                is_unheld: unused,
                index,
                holders: BTreeMap::new(),
            });
        }
        let mut holders = self.holders(lock)?;
        // A holder without a contender's key does not count: its session has ended.
        holders.retain(|holder, _| pairs.iter().any(|pair| pair.key != key && pair.session == *holder));
        let free = u64::try_from(holders.len()).is_ok_and(|count| count < self.limit);
        Ok(LockState {
            is_mine: holders.contains_key(&self.session),
            has_room: free,
            is_unheld: holders.is_empty(),
            index,
            holders,
        })
    }

    fn holders(&self, lock: &ApiKvPair) -> Result<BTreeMap<String, bool>, LockKeyError> {
        if lock.value.is_empty() {
            return Ok(BTreeMap::new());
        }
        let read: Result<SemaphoreValue, _> = serde_json::from_slice(&lock.value);
        match read.map_err(|error| LockKeyError::Decoding(error.to_string()))? {
            SemaphoreValue { limit, .. } if limit != self.limit => {
                Err(LockKeyError::Limit { theirs: limit, ours: self.limit })
            }
            SemaphoreValue { holders, .. } => Ok(holders.unwrap_or_default()),
        }
    }

    /// Request that acquires the lock in this state.
    pub fn acquire_request(&self, state: LockState) -> StoreRequest {
        if !self.is_semaphore() {
            return StoreRequest::Acquire { key: self.lock_key(), flags: self.flags() };
        }
        let mut holders = state.holders;
        holders.insert(self.session.clone(), true);
        self.write_holders(holders, state.index)
    }

    /// Request that releases the lock in this state.
    pub fn release_request(&self, state: LockState) -> StoreRequest {
        if !self.is_semaphore() {
            return StoreRequest::Release { key: self.lock_key(), flags: self.flags() };
        }
        let mut holders = state.holders;
        holders.remove(&self.session);
        self.write_holders(holders, state.index)
    }

    /// Request that deletes the key in this state. `None` if there is no key.
    pub fn delete_request(&self, state: &LockState) -> Option<StoreRequest> {
        (state.index > 0).then(|| StoreRequest::Delete { key: self.lock_key(), index: Some(state.index) })
    }

    fn write_holders(&self, holders: BTreeMap<String, bool>, index: u64) -> StoreRequest {
        // The format of `SemaphoreValue`. Built this way, it cannot fail.
        let value = serde_json::json!({ "Limit": self.limit, "Holders": holders }).to_string().into_bytes();
        StoreRequest::Write { key: self.lock_key(), flags: self.flags(), value, index }
    }
}

/// Cleans a prefix like the paths of Consul's command: removes empty parts, and resolves `.` and `..`.
fn clean(prefix: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in prefix.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}
