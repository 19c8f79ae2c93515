//! Keeps a lock: renews its session, and detects its loss.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{
    keys::LockKeys,
    store::{LockStore, ReadRequest},
};

/// Maximum time for which a query waits for a change.
const MAX_WAIT: Duration = Duration::from_secs(300);
/// Pause before the next attempt if the agent or the leader is not available.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns when the lock is lost or its state is unknown. Tolerates `retries` temporary errors in a row.
pub async fn wait_until_lost(store: &impl LockStore, keys: &LockKeys, retries: u32) {
    let mut after = 0;
    let mut retries_left = retries;
    loop {
        match store.read(ReadRequest { target: keys.read_target(), after, wait: MAX_WAIT, is_consistent: true }).await {
            Ok(response) if keys.parse_state(&response.pairs).is_ok_and(|state| state.is_mine) => {
                after = response.index;
                retries_left = retries;
            }
            Err(failure) if failure.is_temporary && retries_left > 0 => {
                // A read that does not wait shows at once whether the store is back.
                after = 0;
                retries_left -= 1;
                sleep(RETRY_PAUSE).await;
            }
            _ => return,
        }
    }
}

/// Reason why a session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEnd {
    /// The cluster does not know the session.
    Unknown,
    /// The session could not be renewed within its TTL, so others may hold its locks.
    Expired,
}

/// Renews the session until it may have ended. `opened_at` is a time before its creation.
pub async fn keep_session(store: &impl LockStore, opened_at: Instant, ttl: Duration) -> SessionEnd {
    let mut expires_at = opened_at + ttl;
    let mut pause = ttl / 2;
    loop {
        sleep_until(expires_at.min(Instant::now() + pause)).await;
        let sent_at = Instant::now();
        if sent_at >= expires_at {
            return SessionEnd::Expired;
        }
        match timeout_at(expires_at.min(sent_at + RENEWAL_TIMEOUT), store.renew()).await {
            Ok(Ok(true)) => {
                // The leader counts from a later moment, so this side gives up first.
                expires_at = sent_at + ttl;
                pause = ttl / 2;
            }
            Ok(Ok(false)) => return SessionEnd::Unknown,
            Ok(Err(_)) | Err(_) => pause = RETRY_PAUSE,
        }
    }
}
