//! Deletes the key of a lock that no session holds. Pure.

use std::time::Duration;

use super::{
    keys::{LockKeyError, LockKeys},
    procedure::{LockAction, LockEvent, Procedure, StoreFailure, StoreRequest},
};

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

/// Procedure that deletes the key.
#[derive(Debug)]
pub struct Cleanup<'a> {
    keys: &'a LockKeys,
}

impl<'a> Cleanup<'a> {
    /// Deletes the key, unless the lock is in use.
    pub fn new(keys: &'a LockKeys) -> Self {
        Self { keys }
    }
}

impl Procedure for Cleanup<'_> {
    type Outcome = Result<CleanupOutcome, CleanupError>;

    fn next(&mut self, event: LockEvent, _elapsed: Duration) -> LockAction<Self::Outcome> {
        match event {
            LockEvent::Started | LockEvent::Woke => LockAction::Request(StoreRequest::Read {
                what: self.keys.read_target(),
                after: 0,
                wait: Duration::ZERO,
                consistent: false,
            }),
            LockEvent::Read { pairs, .. } => match self.keys.parse_state(&pairs) {
                Ok(state) if !state.is_unheld => LockAction::Finish(Ok(CleanupOutcome::InUse)),
                Ok(state) => self
                    .keys
                    .delete_request(&state)
                    .map_or(LockAction::Finish(Ok(CleanupOutcome::Gone)), LockAction::Request),
                Err(error) => LockAction::Finish(Err(error.into())),
            },
            LockEvent::Done(done) => {
                LockAction::Finish(Ok(if done { CleanupOutcome::Gone } else { CleanupOutcome::InUse }))
            }
            LockEvent::Failed(failure) => LockAction::Finish(Err(failure.into())),
        }
    }
}
