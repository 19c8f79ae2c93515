//! Releases a lock, and deletes its key.

use super::{
    keys::{LockKeyError, LockKeys},
    store::{LockStore, ReadRequest, StoreFailure},
};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("failed to release lock: {0}")]
pub struct ReleaseError(#[from] StoreFailure);

/// Frees the session's slot if it has one, and stops contending for the lock.
pub async fn release(store: &impl LockStore, keys: &LockKeys) -> Result<(), ReleaseError> {
    loop {
        let response = store.read(ReadRequest::current(keys.read_target())).await?;
        let is_released = match keys.parse_state(&response.pairs) {
            // Refused if the lock was lost meanwhile, or another contender has changed the list of holders.
            Ok(state) if keys.occupies_slot(&state) => store.change(keys.release_request(state)).await?,
            // A lock that is not held, or a key with another use, needs no release.
            _ => true,
        };
        if is_released {
            break;
        }
    }
    if let Some(request) = keys.remove_contender() {
        store.change(request).await?;
    }
    Ok(())
}

/// Result of a cleanup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleanupOutcome {
    /// The key does not exist any more.
    Gone,
    InUse,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CleanupError {
    #[error(transparent)]
    Key(#[from] LockKeyError),
    #[error("failed to remove lock entry: {0}")]
    Store(#[from] StoreFailure),
}

/// Deletes the key of the lock, unless it is in use.
pub async fn clean_up(store: &impl LockStore, keys: &LockKeys) -> Result<CleanupOutcome, CleanupError> {
    let response = store.read(ReadRequest::current(keys.read_target())).await?;
    let state = keys.parse_state(&response.pairs)?;
    if !state.is_unheld() {
        return Ok(CleanupOutcome::InUse);
    }
    let Some(request) = keys.delete_request(&state) else { return Ok(CleanupOutcome::Gone) };
    Ok(if store.change(request).await? { CleanupOutcome::Gone } else { CleanupOutcome::InUse })
}
