//! Applies operations on keys. An operation is applied completely, or refused with a reason and changes nothing.

use std::sync::Arc;

use uuid::Uuid;

use crate::{
    kv::{KvOperation, KvPair, KvVerb},
    outcome::{CommandRefusal, OperationResult},
    state::CatalogState,
    watch::ChangeSet,
};

/// Result of an operation on keys: the pairs it read or wrote.
type KvOutcome = Result<Vec<OperationResult>, CommandRefusal>;

/// Applies one operation at Raft index `index`.
pub(crate) fn apply(
    state: &mut CatalogState,
    index: u64,
    operation: KvOperation,
    changes: &mut ChangeSet,
) -> KvOutcome {
    if operation.key.is_empty() && !matches!(operation.verb, KvVerb::GetTree | KvVerb::DeleteTree) {
        return Err(CommandRefusal::Invalid("Must provide key".to_owned()));
    }
    if operation.key.len() > KvOperation::MAX_KEY_BYTES {
        let length = operation.key.len();
        let max = KvOperation::MAX_KEY_BYTES;
        return Err(CommandRefusal::Invalid(format!("the key has {length} bytes, at most {max} are allowed")));
    }
    match operation.verb {
        KvVerb::Set => Ok(put_pair(state, index, operation, LockChange::Keep, changes)),
        KvVerb::Cas => match is_at_index(state, &operation) {
            true => Ok(put_pair(state, index, operation, LockChange::Keep, changes)),
            false => Err(CommandRefusal::Outdated(format!("failed to set key {:?}, index is stale", operation.key))),
        },
        KvVerb::Lock => lock(state, index, operation, changes),
        KvVerb::Unlock => unlock(state, index, operation, changes),
        KvVerb::Delete => {
            remove_key(state, index, &operation.key, changes);
            Ok(Vec::new())
        }
        KvVerb::DeleteCas => {
            let is_gone = state.kv.get(&operation.key).is_none();
            if !is_gone && !is_at_index(state, &operation) {
                return Err(CommandRefusal::Outdated(format!(
                    "failed to delete key {:?}, index is stale",
                    operation.key
                )));
            }
            remove_key(state, index, &operation.key, changes);
            Ok(Vec::new())
        }
        KvVerb::DeleteTree => {
            let keys: Vec<_> = state.kv.with_prefix(&operation.key).cloned().collect();
            keys.iter().for_each(|pair| remove_key(state, index, &pair.key, changes));
            Ok(Vec::new())
        }
        KvVerb::Get
        | KvVerb::GetOrEmpty
        | KvVerb::GetTree
        | KvVerb::CheckIndex
        | KvVerb::CheckSession
        | KvVerb::CheckNotExists => read(state, &operation),
    }
}

fn read(state: &CatalogState, operation: &KvOperation) -> KvOutcome {
    let key = operation.key.as_str();
    let found = state.kv.get(key);
    match (operation.verb, found) {
        (KvVerb::GetTree, _) => Ok(state.kv.with_prefix(key).cloned().map(OperationResult::Key).collect()),
        (KvVerb::CheckNotExists, None) => Ok(Vec::new()),
        (KvVerb::CheckNotExists, Some(_)) => Err(unmet(format!("key {key:?} exists"))),
        (KvVerb::CheckIndex, None) => Err(unmet(format!("failed to check index, key {key:?} doesn't exist"))),
        (KvVerb::CheckIndex, Some(pair)) if pair.modify_index != operation.index => Err(unmet(format!(
            "failed index check for key {key:?}, current modify index {} != {}",
            pair.modify_index, operation.index
        ))),
        (KvVerb::CheckSession, None) => Err(unmet(format!("failed to check session, key {key:?} doesn't exist"))),
        (KvVerb::CheckSession, Some(pair)) if pair.session != operation.session => Err(unmet(format!(
            "failed session check for key {key:?}, current session {:?} != {:?}",
            session_text(pair.session),
            session_text(operation.session)
        ))),
        (KvVerb::CheckIndex | KvVerb::CheckSession, Some(pair)) => Ok(vec![OperationResult::key_without_value(pair)]),
        (_, Some(pair)) => Ok(vec![OperationResult::Key(pair.clone())]),
        (KvVerb::GetOrEmpty, None) => {
            let key = operation.key.clone().into_boxed_str();
            let flags = operation.flags;
            Ok(vec![OperationResult::Key(Arc::new(KvPair { key, flags, ..KvPair::default() }))])
        }
        (_, None) => Err(unmet(format!("key {key:?} doesn't exist"))),
    }
}

fn lock(state: &mut CatalogState, index: u64, operation: KvOperation, changes: &mut ChangeSet) -> KvOutcome {
    let Some(session) = operation.session else {
        return Err(CommandRefusal::Invalid("missing session".to_owned()));
    };
    if state.sessions.get(&session).is_none() {
        return Err(CommandRefusal::Invalid(format!("invalid session {:?}", session.to_string())));
    }
    if state.sessions.is_lock_delayed(&operation.key) {
        return Err(unmet(format!("failed to lock key {:?} due to lock delay", operation.key)));
    }
    let holder = state.kv.get(&operation.key).and_then(|pair| pair.session);
    if holder.is_some_and(|holder| holder != session) {
        return Err(unmet(format!("failed to lock key {:?}, lock is already held", operation.key)));
    }
    Ok(put_pair(state, index, operation, LockChange::Acquire(session), changes))
}

fn unlock(state: &mut CatalogState, index: u64, operation: KvOperation, changes: &mut ChangeSet) -> KvOutcome {
    let Some(session) = operation.session else {
        return Err(CommandRefusal::Invalid("missing session".to_owned()));
    };
    if state.kv.get(&operation.key).and_then(|pair| pair.session) != Some(session) {
        let key = &operation.key;
        return Err(unmet(format!("failed to unlock key {key:?}, lock isn't held, or is held by another session")));
    }
    Ok(put_pair(state, index, operation, LockChange::Release, changes))
}

/// Effect of a write on the lock of a key.
enum LockChange {
    /// The holder stays, and the lock count starts again from 0 (as in Consul).
    Keep,
    /// This session holds the lock.
    Acquire(Uuid),
    Release,
}

/// Writes a key. An identical pair keeps its index.
fn put_pair(
    state: &mut CatalogState,
    index: u64,
    operation: KvOperation,
    lock_change: LockChange,
    changes: &mut ChangeSet,
) -> Vec<OperationResult> {
    let old = state.kv.get(&operation.key).cloned();
    let (holder, lock_count) = old.as_ref().map_or((None, 0), |old| (old.session, old.lock_index));
    let (session, lock_index) = match lock_change {
        LockChange::Keep => (holder, 0),
        LockChange::Acquire(session) if holder == Some(session) => (holder, lock_count),
        LockChange::Acquire(session) => (Some(session), lock_count + 1),
        LockChange::Release => (None, lock_count),
    };
    let pair = KvPair {
        key: operation.key.into_boxed_str(),
        value: operation.value.into_boxed_slice(),
        flags: operation.flags,
        lock_index,
        session,
        create_index: old.as_ref().map_or(index, |old| old.create_index),
        modify_index: old.as_ref().map_or(index, |old| old.modify_index),
    };
    if let Some(old) = old.filter(|old| **old == pair) {
        return vec![OperationResult::key_without_value(&old)];
    }
    let pair = Arc::new(KvPair { modify_index: index, ..pair });
    if holder != session {
        state.sessions.change_lock_holder(&pair.key, holder, session);
    }
    changes.add_key(&pair.key);
    let found = OperationResult::key_without_value(&pair);
    state.kv.put(pair);
    vec![found]
}

/// Releases the lock on a key, which stays.
pub(super) fn release_lock(state: &mut CatalogState, index: u64, key: &str, changes: &mut ChangeSet) {
    let Some(pair) = state.kv.get(key) else { return };
    let pair = KvPair { session: None, modify_index: index, ..KvPair::clone(pair) };
    changes.add_key(key);
    state.kv.put(Arc::new(pair));
}

/// Removes a key, locked or not.
pub(super) fn remove_key(state: &mut CatalogState, index: u64, key: &str, changes: &mut ChangeSet) {
    let Some(pair) = state.kv.remove(key, index) else { return };
    state.sessions.change_lock_holder(key, pair.session, None);
    changes.add_key(key);
}

/// Whether the operation's index last changed the key; index 0 stands for a missing key.
fn is_at_index(state: &CatalogState, operation: &KvOperation) -> bool {
    state.kv.get(&operation.key).map_or(0, |pair| pair.modify_index) == operation.index
}

fn unmet(reason: String) -> CommandRefusal {
    CommandRefusal::Unmet(reason)
}

fn session_text(session: Option<Uuid>) -> String {
    session.map_or_else(String::new, |session| session.to_string())
}
