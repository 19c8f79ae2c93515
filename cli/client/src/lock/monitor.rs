//! Detects the loss of a lock. Pure.

use std::time::Duration;

use super::{
    keys::LockKeys,
    procedure::{LockAction, LockEvent, Procedure, StoreFailure, StoreRequest},
};

/// Maximum time for which a query waits for a change.
const WAIT: Duration = Duration::from_secs(300);
/// Pause before the next attempt if the agent or the leader is not available.
const RETRY: Duration = Duration::from_secs(1);

/// The lock is lost, or its state is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockLost;

/// Procedure that ends when the lock is lost.
#[derive(Debug)]
pub struct LockMonitor<'a> {
    keys: &'a LockKeys,
    /// Maximum number of temporary errors in a row.
    retries: u32,
    left: u32,
}

impl<'a> LockMonitor<'a> {
    /// Monitors a lock that the session holds.
    pub fn new(keys: &'a LockKeys, retries: u32) -> Self {
        Self { keys, retries, left: retries }
    }

    fn read_lock(&self, after: u64) -> LockAction<LockLost> {
        LockAction::Request(StoreRequest::Read { what: self.keys.read_target(), after, wait: WAIT, consistent: true })
    }
}

impl Procedure for LockMonitor<'_> {
    type Outcome = LockLost;

    fn next(&mut self, event: LockEvent, _elapsed: Duration) -> LockAction<LockLost> {
        match event {
            LockEvent::Read { index, pairs } => {
                self.left = self.retries;
                let mine = self.keys.parse_state(&pairs).is_ok_and(|state| state.is_mine);
                if mine { self.read_lock(index) } else { LockAction::Finish(LockLost) }
            }
            LockEvent::Failed(StoreFailure { is_temporary: temporary, .. }) if !temporary || self.left == 0 => {
                LockAction::Finish(LockLost)
            }
            LockEvent::Failed(_) => {
                self.left -= 1;
                LockAction::Sleep(RETRY)
            }
            LockEvent::Started | LockEvent::Woke | LockEvent::Done(_) => self.read_lock(0),
        }
    }
}
