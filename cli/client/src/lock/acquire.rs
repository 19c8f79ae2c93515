//! Acquires a lock or a semaphore.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{
    hold::RETRY_PAUSE,
    keys::{LockKeyError, LockKeys, LockState},
    store::{FailureKind, LockStore, ReadRequest, StoreFailure},
};

/// Maximum time for which a query waits for the holder to release the lock.
const MAX_WAIT: Duration = Duration::from_secs(15);

/// Result of an acquisition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireOutcome {
    /// The session holds the lock.
    Held,
    /// The time limit was reached.
    TimedOut,
}

/// Reason why the lock cannot be acquired.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AcquireError {
    #[error("{0}")]
    Key(#[from] LockKeyError),
    /// The contender's key cannot be written.
    #[error("failed to make contender entry: {0}")]
    Contender(StoreFailure),
    #[error("failed to read lock: {0}")]
    Read(StoreFailure),
    #[error("failed to acquire lock: {0}")]
    Take(StoreFailure),
}

/// Tries at least once, and for no longer than `limit`. Temporary errors are retried, so the caller must end this when the
/// session ends.
pub async fn acquire(
    store: &impl LockStore,
    keys: &LockKeys,
    limit: Option<Duration>,
) -> Result<AcquireOutcome, AcquireError> {
    let started = Instant::now();
    let time_left = || limit.map_or(Duration::MAX, |limit| limit.saturating_sub(started.elapsed()));
    loop {
        match contend(store, keys, time_left).await {
            Err(AcquireError::Contender(failure) | AcquireError::Read(failure) | AcquireError::Take(failure))
                if failure.kind != FailureKind::Permanent && !time_left().is_zero() =>
            {
                sleep(time_left().min(RETRY_PAUSE)).await;
            }
            result => return result,
        }
    }
}

/// Like [`acquire`], but returns the first error.
async fn contend(
    store: &impl LockStore,
    keys: &LockKeys,
    time_left: impl Fn() -> Duration,
) -> Result<AcquireOutcome, AcquireError> {
    // The key of a contender goes with its session, and cannot be acquired afterwards.
    let no_contender =
        |text: &str| Err(AcquireError::Contender(StoreFailure { text: text.to_owned(), kind: FailureKind::Temporary }));
    if let Some(request) = keys.add_contender()
        && !store.change(request).await.map_err(AcquireError::Contender)?
    {
        return no_contender("it is held");
    }
    let mut request = ReadRequest::current(keys.read_target());
    let mut was_refused = false;
    loop {
        let response = store.read(request).await.map_err(AcquireError::Read)?;
        request = ReadRequest::current(keys.read_target());
        let mut state = keys.parse_state(&response.pairs)?;
        if state.is_mine {
            return Ok(AcquireOutcome::Held);
        }
        if !keys.is_contender(&response.pairs) {
            // The list of holders would accept a session that has ended.
            return no_contender("it was deleted");
        }
        vacate_lapsed(store, keys, &mut state).await.map_err(AcquireError::Take)?;
        if keys.has_room(&state) && !was_refused {
            if store.change(keys.acquire_request(state)).await.map_err(AcquireError::Take)? {
                return Ok(AcquireOutcome::Held);
            }
            // Another contender has changed the holders of a semaphore, so it is tried again at once.
            was_refused = !keys.is_semaphore();
            continue;
        }
        was_refused = false;
        let time_left = time_left();
        if time_left.is_zero() {
            return Ok(AcquireOutcome::TimedOut);
        }
        if keys.has_room(&state) || !state.lapsed.is_empty() {
            // The end of a lock delay changes no index.
            sleep(time_left.min(RETRY_PAUSE)).await;
        } else {
            request.after = response.index;
            request.wait = time_left.min(MAX_WAIT);
        }
    }
}

/// Frees the slots of those lapsed holders whose lock delay is over. The API shows that only by granting their keys.
async fn vacate_lapsed(store: &impl LockStore, keys: &LockKeys, state: &mut LockState) -> Result<(), StoreFailure> {
    for holder in state.lapsed.clone() {
        if store.change(keys.acquire_key_of(&holder)).await? {
            store.change(keys.delete_key_of(&holder)).await?;
            state.vacate(&holder);
        }
    }
    Ok(())
}
