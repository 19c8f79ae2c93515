//! Renews a session, and detects when it may have expired. Pure.

use std::time::Duration;

use super::procedure::{LockAction, LockEvent, Procedure, StoreRequest};

/// Pause after a failed renewal.
const RETRY: Duration = Duration::from_secs(1);
/// Maximum time for one renewal.
const WITHIN: Duration = Duration::from_secs(5);

/// Reason why a session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEnd {
    /// The cluster does not know the session.
    Unknown,
    /// The session could not be renewed within its TTL, so others may hold its locks.
    Expired,
}

/// Procedure that ends when the session may have ended.
#[derive(Debug)]
pub struct SessionRenewal {
    ttl: Duration,
    /// Time at which the last successful renewal was sent. The TTL counts from a later moment.
    renewed: Duration,
    sent_at: Duration,
}

impl SessionRenewal {
    /// For a session that was just created with this TTL.
    pub fn new(ttl: Duration) -> Self {
        Self { ttl, renewed: Duration::ZERO, sent_at: Duration::ZERO }
    }

    fn time_left(&self, elapsed: Duration) -> Duration {
        (self.renewed + self.ttl).saturating_sub(elapsed)
    }
}

impl Procedure for SessionRenewal {
    type Outcome = SessionEnd;

    fn next(&mut self, event: LockEvent, elapsed: Duration) -> LockAction<SessionEnd> {
        if matches!(event, LockEvent::Done(true)) {
            self.renewed = self.sent_at;
        }
        let left = self.time_left(elapsed);
        match event {
            LockEvent::Done(false) => LockAction::Finish(SessionEnd::Unknown),
            _ if left.is_zero() => LockAction::Finish(SessionEnd::Expired),
            LockEvent::Started | LockEvent::Done(true) => LockAction::Sleep(left.min(self.ttl / 2)),
            LockEvent::Failed(_) => LockAction::Sleep(left.min(RETRY)),
            LockEvent::Woke | LockEvent::Read { .. } => {
                self.sent_at = elapsed;
                LockAction::Request(StoreRequest::Renew { within: left.min(WITHIN) })
            }
        }
    }
}
