//! Adapts elections to the speed of the disks.
//!
//! A candidate syncs its vote, then each voter, then the new leader and each follower once more. openraft's election
//! timeout is fixed, so with slow disks the next campaign would always begin before that is done. Therefore a server that
//! has stored a vote asks for no pre-votes until that term has committed an entry, or until a pause has passed. The pause
//! follows the server's own sync, and grows with each term that commits nothing, since the slow disk may be another
//! server's. With healthy disks it ends before the election timeout does.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// Growth of the pause after the first failed term. It doubles with each further one.
const STEP: Duration = Duration::from_millis(200);
/// Limit of the pause, before its random factor of 1 to 2.
const MAX_PAUSE: Duration = Duration::from_secs(8);

/// The pace of one server. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct ElectionPace(Arc<Mutex<Option<OpenElection>>>);

/// The latest term, while it has committed nothing.
#[derive(Clone, Copy, Debug)]
struct OpenElection {
    term: u64,
    /// Terms directly before it that have committed nothing either.
    failed_terms: u32,
    pause_until: Instant,
}

impl ElectionPace {
    /// Records that storing a vote of `term` has taken `sync_time`.
    pub(super) fn record_vote(&self, term: u64, sync_time: Duration) {
        let mut open = self.0.lock();
        let failed_terms = open.map_or(0, |open| open.failed_terms.saturating_add(u32::from(open.term != term)));
        let pause = pause(sync_time, failed_terms).mul_f64(rand::random_range(1.0..2.0));
        *open = Some(OpenElection { term, failed_terms, pause_until: Instant::now() + pause });
    }

    /// Records that an entry of `term` is committed.
    pub(super) fn record_commit(&self, term: u64) {
        self.0.lock().take_if(|open| open.term <= term);
    }

    /// Whether the latest election may still be in progress.
    pub(super) fn is_pausing(&self) -> bool {
        self.0.lock().is_some_and(|open| Instant::now() < open.pause_until)
    }
}

/// After its own sync a server waits for at most two of other servers.
fn pause(sync_time: Duration, failed_terms: u32) -> Duration {
    let growth = STEP.saturating_mul(2_u32.saturating_pow(failed_terms) - 1);
    sync_time.saturating_mul(2).saturating_add(growth).min(MAX_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_follows_the_disk_and_the_failed_terms() {
        for (sync_ms, failed_terms, expected_ms) in
            [(1, 0, 2), (2000, 0, 4000), (1, 1, 202), (1, 4, 3002), (1, u32::MAX, 8000), (600_000, 0, 8000)]
        {
            let pause = pause(Duration::from_millis(sync_ms), failed_terms);
            assert_eq!(pause, Duration::from_millis(expected_ms), "{sync_ms} ms, {failed_terms} terms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_commit_of_the_latest_term_ends_the_pause_and_its_growth() {
        let pace = ElectionPace::default();
        pace.record_vote(5, Duration::ZERO);
        pace.record_vote(5, Duration::ZERO);
        assert!(!pace.is_pausing(), "two votes of one term");
        pace.record_vote(6, Duration::ZERO);
        pace.record_commit(5);
        assert!(pace.is_pausing());
        tokio::time::advance(2 * STEP).await;
        assert!(!pace.is_pausing());
        pace.record_vote(7, Duration::from_secs(2));
        pace.record_commit(7);
        assert!(!pace.is_pausing());
        pace.record_vote(8, Duration::ZERO);
        assert!(!pace.is_pausing());
    }
}
