//! Progress of a watch: version for the next query, digest of the last reported data, number of errors in a row. Pure.

use std::time::Duration;

use sha2::{Digest, Sha256};

use crate::ResultVersion;

/// Pause after the first error. It grows with the square of the number of errors.
const RETRY: Duration = Duration::from_secs(5);
/// Maximum pause after an error.
const MAX_RETRY: Duration = Duration::from_secs(180);
/// Pause after a response that came at once and had nothing new. It limits the queries to a server that does not wait.
const PAUSE: Duration = Duration::from_millis(500);

/// Progress of a watch.
#[derive(Debug, Default)]
pub struct WatchProgress {
    last_version: ResultVersion,
    last_digest: Option<[u8; 32]>,
    failures: u32,
    /// Whether responses are lists of new events. Then an empty list is no change, and a lower index has no meaning.
    is_for_events: bool,
}

/// Result of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PollOutcome {
    /// The data is new.
    Changed,
    /// The data is known. The next query may follow after this time.
    Unchanged(Duration),
}

impl WatchProgress {
    /// Initial progress of a watch of user events.
    pub fn for_events() -> Self {
        Self { is_for_events: true, ..Self::default() }
    }

    /// Version for the next query.
    pub fn last_version(&self) -> &ResultVersion {
        &self.last_version
    }

    /// Handles a response: `json` at version `mark`, which took `elapsed`.
    pub fn on_answer(&mut self, mark: ResultVersion, json: &str, elapsed: Duration) -> PollOutcome {
        self.failures = 0;
        let pause = PAUSE.saturating_sub(elapsed);
        let index = mark.index;
        if index == self.last_version.index && index > 0 {
            return PollOutcome::Unchanged(pause);
        }
        let back = index < self.last_version.index && !self.is_for_events;
        self.last_version = if self.is_for_events { mark } else { self.last_version.next(mark) };
        let digest: [u8; 32] = Sha256::digest(json.as_bytes()).into();
        let is_empty = self.is_for_events && self.last_digest.is_some() && json == "[]";
        if self.last_digest == Some(digest) || is_empty {
            return PollOutcome::Unchanged(if back || index == 0 { pause } else { Duration::ZERO });
        }
        self.last_digest = Some(digest);
        PollOutcome::Changed
    }

    /// Handles an error and returns the time to wait. The next query returns the current data.
    pub fn on_error(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.last_version = ResultVersion::default();
        RETRY.saturating_mul(self.failures.saturating_mul(self.failures)).min(MAX_RETRY)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{PAUSE, PollOutcome, ResultVersion, WatchProgress};

    const LONG: Duration = Duration::from_secs(1);

    fn at(index: u64) -> ResultVersion {
        ResultVersion::at_index(index)
    }

    #[test]
    fn only_changes_are_reported() {
        let mut progress = WatchProgress::default();
        assert_eq!(progress.last_version().index, 0);
        assert_eq!(progress.on_answer(at(5), "a", Duration::ZERO), PollOutcome::Changed);
        assert_eq!(progress.last_version().index, 5);
        // The wait was over.
        assert_eq!(progress.on_answer(at(5), "a", LONG), PollOutcome::Unchanged(Duration::ZERO));
        // Another change raised the index.
        assert_eq!(progress.on_answer(at(6), "a", Duration::ZERO), PollOutcome::Unchanged(Duration::ZERO));
        assert_eq!(progress.on_answer(at(7), "b", Duration::ZERO), PollOutcome::Changed);
        assert_eq!(progress.last_version().index, 7);
    }

    #[test]
    fn an_index_that_goes_back_begins_anew() {
        let mut progress = WatchProgress::default();
        progress.on_answer(at(50), "a", LONG);
        assert_eq!(progress.on_answer(at(3), "a", LONG), PollOutcome::Unchanged(Duration::ZERO));
        assert_eq!(progress.last_version().index, 0);
        assert_eq!(progress.on_answer(at(3), "a", LONG), PollOutcome::Unchanged(Duration::ZERO));
        assert_eq!(progress.last_version().index, 3);
        progress.on_answer(at(2), "b", LONG);
        assert_eq!(progress.last_version().index, 0);
    }

    #[test]
    fn the_index_of_events_is_no_clock() {
        let mut progress = WatchProgress::for_events();
        assert_eq!(progress.on_answer(at(1), "[]", LONG), PollOutcome::Changed, "as Consul's");
        assert_eq!(progress.on_answer(at(50), "[a]", LONG), PollOutcome::Changed);
        assert_eq!(progress.on_answer(at(3), "[b]", LONG), PollOutcome::Changed);
        assert_eq!(progress.last_version().index, 3);
        progress.on_error();
        assert_eq!(
            progress.on_answer(at(3), "[]", LONG),
            PollOutcome::Unchanged(Duration::ZERO),
            "nothing came meanwhile"
        );
        assert_eq!(progress.last_version().index, 3);
    }

    #[test]
    fn a_server_that_does_not_wait_is_not_asked_without_end() {
        let mut progress = WatchProgress::default();
        progress.on_answer(at(5), "a", Duration::ZERO);
        assert_eq!(progress.on_answer(at(5), "a", Duration::ZERO), PollOutcome::Unchanged(PAUSE));
        assert_eq!(progress.on_answer(at(0), "a", Duration::ZERO), PollOutcome::Unchanged(PAUSE));
        assert_eq!(progress.on_answer(at(0), "a", Duration::ZERO), PollOutcome::Unchanged(PAUSE));
    }

    #[test]
    fn errors_are_waited_out_longer_and_longer() {
        let mut progress = WatchProgress::default();
        progress.on_answer(at(5), "a", LONG);
        let waits: Vec<u64> = (0..8).map(|_| progress.on_error().as_secs()).collect();
        assert_eq!(waits, [5, 20, 45, 80, 125, 180, 180, 180]);
        assert_eq!(progress.last_version().index, 0);
        assert_eq!(progress.on_answer(at(6), "a", LONG), PollOutcome::Unchanged(Duration::ZERO));
        assert_eq!(progress.on_error().as_secs(), 5);
    }
}
