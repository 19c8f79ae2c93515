//! Keeps a lock: renews its session, and detects its loss.
//!
//! There is one deadline. A session that is confirmed to exist at some time cannot lose its lock to another until
//! its lock delay later, so the holder has stopped by then. Until then no error matters.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{
    keys::LockKeys,
    stop_notice::StopNotice,
    store::{FailureKind, LockStore, ReadRequest, ReadTarget, StoreFailure},
};

/// Time that a holder may take to stop after its deadline.
pub const STOP_TIME: Duration = usher_model::SESSION_GRACE;
/// Pause between two renewals. Shorter than [`STOP_TIME`], as [`confirmed_by_absence`] requires.
const RENEWAL_INTERVAL: Duration = usher_model::STALL_TIME;
/// Pause after a renewal has failed. It is short, so that an agent cannot return unnoticed.
const RENEWAL_RETRY_PAUSE: Duration = Duration::from_millis(250);
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for which a query waits for a change.
const MAX_WAIT: Duration = Duration::from_secs(300);
/// Pause before any other request is repeated.
pub const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Returns when a response shows that the lock is lost, or after more than `retries` errors in a row.
///
/// Its query is open nearly all the time, so an agent that stops has a response to put its notice in.
pub async fn wait_until_lost(store: &impl LockStore, keys: &LockKeys, retries: Option<u32>) {
    let mut after = 0;
    let mut failures = 0_u32;
    loop {
        let request = ReadRequest { target: keys.read_target(), after, wait: MAX_WAIT, is_consistent: true };
        match store.read(request).await {
            _ if store.stop_notice().is_some_and(StopNotice::ends_sessions) => return,
            Ok(response) if keys.parse_state(&response.pairs).is_ok_and(|state| state.is_mine) => {
                after = response.index;
                failures = 0;
            }
            Err(_) if retries.is_none_or(|retries| failures < retries) => {
                // A read that does not wait shows at once whether the store is back.
                after = 0;
                failures = failures.saturating_add(1);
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
    /// The session was not confirmed in time, so others may get its locks.
    Expired,
    /// The agent leaves, or its host shuts down.
    AgentGone,
}

/// Renews the session until its locks may pass to others. `opened_at` is a time before its creation.
pub async fn keep_session(store: &impl LockStore, keys: &LockKeys, opened_at: Instant) -> SessionEnd {
    let mut confirmed_at = opened_at;
    let mut pause = RENEWAL_INTERVAL;
    loop {
        let deadline = confirmed_at + store.lock_delay() - STOP_TIME;
        sleep_until(deadline.min(Instant::now() + pause)).await;
        let sent_at = Instant::now();
        if sent_at >= deadline {
            return SessionEnd::Expired;
        }
        let result = timeout_at(deadline.min(sent_at + RENEWAL_TIMEOUT), confirm(store, keys)).await;
        pause = RENEWAL_RETRY_PAUSE;
        match (result, store.stop_notice()) {
            (_, Some(notice)) if notice.ends_sessions() => return SessionEnd::AgentGone,
            // The session may have ended while the response was on its way.
            (Ok(Ok(true)), _) => (confirmed_at, pause) = (sent_at, RENEWAL_INTERVAL),
            (Ok(Ok(false)), _) => return SessionEnd::Unknown,
            (Ok(Err(StoreFailure { kind: FailureKind::AgentAway, .. })), Some(notice)) => {
                confirmed_at = confirmed_by_absence(confirmed_at, notice, sent_at);
            }
            _ => {}
        }
    }
}

/// Renews the session, and returns whether it exists.
async fn confirm(store: &impl LockStore, keys: &LockKeys) -> Result<bool, StoreFailure> {
    // A leader that has lost its quorum may still accept a renewal, but answers no consistent read.
    store.read(ReadRequest { is_consistent: true, ..ReadRequest::current(ReadTarget::Key(keys.lock_key())) }).await?;
    store.renew().await
}

/// The time of the last confirmation, given that the agent was away at `away_at` after this notice.
///
/// The servers keep the lock from others for the grace while the agent is away. An agent that is back can fail like any
/// other, so the notice alone confirms nothing.
fn confirmed_by_absence(confirmed_at: Instant, notice: StopNotice, away_at: Instant) -> Instant {
    // The grace does not help a session that had the time to end before the announcement.
    let has_lasted = notice.heard_at <= confirmed_at + STOP_TIME;
    if has_lasted { confirmed_at.max(away_at.min(notice.announced_after + notice.grace)) } else { confirmed_at }
}
