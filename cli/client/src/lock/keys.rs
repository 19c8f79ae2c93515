//! Keys of a lock or a semaphore in the store, and their meaning for one session.
//!
//! Pure. Keys, flags, JSON and texts are those of Consul's clients.

use std::collections::BTreeMap;

use usher_model::api::{LOCK_KEY, SEMAPHORE_FLAGS, SemaphoreValue};

use super::store::{ReadTarget, StoreRequest};
use crate::kv_pair::ApiKvPair;

/// Flags of a lock's key.
const LOCK_FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;

/// A lock or a semaphore, as one session sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockKeys {
    prefix: String,
    session: String,
    /// Maximum number of holders. More than one makes it a semaphore.
    limit: u64,
}

/// State of a lock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockState {
    pub is_mine: bool,
    /// Holders of a semaphore whose sessions have ended. Their commands may still run, so they occupy their slots.
    pub lapsed: Vec<String>,
    /// Modify index of the key. 0 if it does not exist.
    index: u64,
    /// The sessions that occupy a slot, including the lapsed ones.
    holders: BTreeMap<String, bool>,
}

impl LockState {
    /// Whether no slot is occupied.
    pub fn is_unheld(&self) -> bool {
        self.holders.is_empty()
    }

    /// Frees the slot of a lapsed holder.
    pub fn vacate(&mut self, holder: &str) {
        self.holders.remove(holder);
        self.lapsed.retain(|lapsed| lapsed != holder);
    }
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

impl LockKeys {
    /// The keys below `prefix`, for up to `limit` holders.
    pub fn new(prefix: &str, limit: u64, session: &str) -> Self {
        Self { prefix: clean(prefix), session: session.to_owned(), limit }
    }

    /// Key that all contenders compete for.
    pub fn lock_key(&self) -> String {
        self.below(LOCK_KEY)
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
        self.is_semaphore().then(|| self.acquire_key_of(&self.session))
    }

    /// Last request for a semaphore: deletes the contender's key. `None` for a lock.
    pub fn remove_contender(&self) -> Option<StoreRequest> {
        self.is_semaphore().then(|| self.delete_key_of(&self.session))
    }

    /// Request that acquires the key of a contender. It is refused during the lock delay of the contender's session.
    pub fn acquire_key_of(&self, contender: &str) -> StoreRequest {
        StoreRequest::Acquire { key: self.below(contender), flags: self.flags() }
    }

    pub fn delete_key_of(&self, contender: &str) -> StoreRequest {
        StoreRequest::Delete { key: self.below(contender), index: None }
    }

    /// Parses the state in the store.
    pub fn parse_state(&self, pairs: &[ApiKvPair]) -> Result<LockState, LockKeyError> {
        let key = self.lock_key();
        let Some(lock) = pairs.iter().find(|pair| pair.key == key) else { return Ok(LockState::default()) };
        if lock.flags != self.flags() {
            return Err(LockKeyError::Conflict(if self.is_semaphore() { "semaphore" } else { "lock" }));
        }
        let index = lock.modify_index;
        if !self.is_semaphore() {
            let holders = (!lock.session.is_empty()).then(|| (lock.session.clone(), true)).into_iter().collect();
            return Ok(LockState { is_mine: lock.session == self.session, lapsed: Vec::new(), index, holders });
        }
        let is_alive = |holder: &str| pairs.iter().any(|pair| pair.key != key && pair.session == holder);
        // The key of a lapsed holder gets deleted, so a name that leads to any other kind of key does not count.
        let is_foreign = |name: String| name == key || pairs.iter().any(|it| it.key == name && it.flags != lock.flags);
        let mut holders = self.holders(lock)?;
        holders.retain(|holder, _| is_alive(holder) || !is_foreign(self.below(holder)));
        let lapsed = holders.keys().filter(|holder| !is_alive(holder)).cloned().collect();
        Ok(LockState {
            is_mine: holders.contains_key(&self.session) && is_alive(&self.session),
            lapsed,
            index,
            holders,
        })
    }

    /// Whether these pairs show that the session contends. A lock needs no key for that.
    pub fn is_contender(&self, pairs: &[ApiKvPair]) -> bool {
        !self.is_semaphore() || pairs.iter().any(|pair| pair.session == self.session)
    }

    /// Whether a slot is free in this state.
    pub fn has_room(&self, state: &LockState) -> bool {
        u64::try_from(state.holders.len()).is_ok_and(|count| count < self.limit)
    }

    /// Whether the session occupies a slot in this state, even as a lapsed holder.
    pub fn occupies_slot(&self, state: &LockState) -> bool {
        state.holders.contains_key(&self.session)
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
