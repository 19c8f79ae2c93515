//! Releases a lock, whether it is held or not. Pure.

use std::time::Duration;

use super::{
    keys::LockKeys,
    procedure::{LockAction, LockEvent, Procedure, StoreFailure, StoreRequest},
};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("failed to release lock: {0}")]
pub struct ReleaseError(#[source] pub StoreFailure);

/// Procedure that releases a lock.
#[derive(Debug)]
pub struct Release<'a> {
    keys: &'a LockKeys,
    leaving: bool,
}

impl<'a> Release<'a> {
    /// Releases the lock if the session holds it.
    pub fn new(keys: &'a LockKeys) -> Self {
        Self { keys, leaving: false }
    }

    fn read_lock(&self) -> LockAction<Result<(), ReleaseError>> {
        LockAction::Request(StoreRequest::Read {
            what: self.keys.read_target(),
            after: 0,
            wait: Duration::ZERO,
            consistent: false,
        })
    }

    fn leave(&mut self) -> LockAction<Result<(), ReleaseError>> {
        self.leaving = true;
        self.keys.remove_contender().map_or(LockAction::Finish(Ok(())), LockAction::Request)
    }
}

impl Procedure for Release<'_> {
    type Outcome = Result<(), ReleaseError>;

    fn next(&mut self, event: LockEvent, _elapsed: Duration) -> LockAction<Self::Outcome> {
        match event {
            LockEvent::Failed(failure) => LockAction::Finish(Err(ReleaseError(failure))),
            LockEvent::Done(_) if self.leaving => LockAction::Finish(Ok(())),
            LockEvent::Done(true) => self.leave(),
            // The lock is not held any more, or another contender has changed the list of holders.
            LockEvent::Done(false) | LockEvent::Started | LockEvent::Woke => self.read_lock(),
            LockEvent::Read { pairs, .. } => match self.keys.parse_state(&pairs) {
                Ok(state) if state.is_mine => LockAction::Request(self.keys.release_request(state)),
                // A lock that is not held, or a key with another use, needs no release.
                _ => self.leave(),
            },
        }
    }
}
