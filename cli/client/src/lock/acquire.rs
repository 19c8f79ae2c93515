//! Acquires a lock or a semaphore. Pure.

use std::time::Duration;

use super::{
    keys::{LockKeyError, LockKeys, LockState},
    procedure::{LockAction, LockEvent, Procedure, StoreFailure, StoreRequest},
};

/// Maximum time for which a query waits for the holder to release the lock.
const WAIT: Duration = Duration::from_secs(15);
/// Pause after a refusal although no session holds the lock. That happens for a while after a holder was lost (the
/// session's lock delay), which gives it time to notice.
const REFUSED: Duration = Duration::from_secs(1);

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
    Place(#[from] LockKeyError),
    /// The contender's key cannot be written.
    #[error("failed to make contender entry: {0}")]
    Contender(String),
    #[error("failed to read lock: {0}")]
    Read(String),
    #[error("failed to acquire lock: {0}")]
    Take(String),
}

/// Procedure that acquires a lock.
#[derive(Debug)]
pub struct Acquire<'a> {
    keys: &'a LockKeys,
    /// Maximum time to wait. `None` waits without a limit.
    limit: Option<Duration>,
    phase: AcquirePhase,
}

/// Request whose response is expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AcquirePhase {
    Entering,
    Reading { refused: bool },
    Taking,
}

impl<'a> Acquire<'a> {
    /// Tries at least once, and for no longer than `limit`.
    pub fn new(keys: &'a LockKeys, limit: Option<Duration>) -> Self {
        Self { keys, limit, phase: AcquirePhase::Entering }
    }

    fn read_lock(
        &mut self,
        after: u64,
        wait: Duration,
        refused: bool,
    ) -> LockAction<Result<AcquireOutcome, AcquireError>> {
        self.phase = AcquirePhase::Reading { refused };
        LockAction::Request(StoreRequest::Read { what: self.keys.read_target(), after, wait, consistent: false })
    }

    /// Remaining time, but at most `most`. `None` if it is over.
    fn time_left(&self, elapsed: Duration, most: Duration) -> Option<Duration> {
        let Some(limit) = self.limit else { return Some(most) };
        Some(limit.saturating_sub(elapsed).min(most)).filter(|left| !left.is_zero())
    }

    fn decide(
        &mut self,
        state: LockState,
        index: u64,
        refused: bool,
        elapsed: Duration,
    ) -> LockAction<Result<AcquireOutcome, AcquireError>> {
        let timed_out = LockAction::Finish(Ok(AcquireOutcome::TimedOut));
        match state {
            LockState { is_mine: true, .. } => LockAction::Finish(Ok(AcquireOutcome::Held)),
            LockState { has_room: false, .. } => match self.time_left(elapsed, WAIT) {
                Some(wait) => self.read_lock(index, wait, false),
                None => timed_out,
            },
            _ if refused => self.time_left(elapsed, REFUSED).map_or(timed_out, LockAction::Sleep),
            state => {
                self.phase = AcquirePhase::Taking;
                LockAction::Request(self.keys.acquire_request(state))
            }
        }
    }

    fn failed(&self, text: String) -> AcquireError {
        match self.phase {
            AcquirePhase::Entering => AcquireError::Contender(text),
            AcquirePhase::Reading { .. } => AcquireError::Read(text),
            AcquirePhase::Taking => AcquireError::Take(text),
        }
    }
}

impl Procedure for Acquire<'_> {
    type Outcome = Result<AcquireOutcome, AcquireError>;

    fn next(&mut self, event: LockEvent, elapsed: Duration) -> LockAction<Self::Outcome> {
        match (event, self.phase) {
            (LockEvent::Started, _) => match self.keys.add_contender() {
                Some(request) => LockAction::Request(request),
                None => self.read_lock(0, Duration::ZERO, false),
            },
            (LockEvent::Done(false), AcquirePhase::Entering) => {
                LockAction::Finish(Err(self.failed("it is held".to_owned())))
            }
            (LockEvent::Done(true), AcquirePhase::Taking) => LockAction::Finish(Ok(AcquireOutcome::Held)),
            // If another contender has changed the list of holders, it is read again at once: one of the two has succeeded.
            (LockEvent::Done(false), AcquirePhase::Taking) => {
                self.read_lock(0, Duration::ZERO, !self.keys.is_semaphore())
            }
            (LockEvent::Read { index, pairs }, AcquirePhase::Reading { refused }) => {
                match self.keys.parse_state(&pairs) {
                    Ok(state) => self.decide(state, index, refused, elapsed),
                    Err(error) => LockAction::Finish(Err(error.into())),
                }
            }
            (LockEvent::Failed(StoreFailure { text, .. }), _) => LockAction::Finish(Err(self.failed(text))),
            (LockEvent::Done(_) | LockEvent::Woke | LockEvent::Read { .. }, _) => {
                self.read_lock(0, Duration::ZERO, false)
            }
        }
    }
}
