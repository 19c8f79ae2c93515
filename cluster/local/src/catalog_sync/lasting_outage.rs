//! Keeps applications from waiting for a leader that has been missing for a while.
//!
//! A change then returns as soon as it is stored. The attempts in the background go on, and hold the lock of a target while they
//! wait. They give way to a change that needs one, and are repeated later.

use std::pin::pin;

use tokio::sync::{Notify, watch};
use usher_catalog::proposal::ClusterError;

#[derive(Default)]
pub(super) struct LastingOutage {
    is_ongoing: watch::Sender<bool>,
    change_waits: Notify,
}

impl LastingOutage {
    pub(super) fn set(&self, is_ongoing: bool) {
        self.is_ongoing.send_if_modified(|known| std::mem::replace(known, is_ongoing) != is_ongoing);
    }

    async fn wait_until_ongoing(&self) {
        // The sender lives in `self`: the wait cannot fail.
        let _reached = self.is_ongoing.subscribe().wait_for(|is_ongoing| *is_ongoing).await.is_ok();
    }

    /// Runs an attempt for which a change waits, unless there is such an outage or until it begins.
    pub(super) async fn cut_short<T>(
        &self,
        attempt: impl Future<Output = Result<T, ClusterError>>,
    ) -> Result<T, ClusterError> {
        tokio::select! {
            biased;
            () = self.wait_until_ongoing() => Err(ClusterError::NoLeader),
            result = attempt => result,
        }
    }

    /// Awaits a lock for a change. In such an outage it ends the attempts in the background.
    pub(super) async fn take_precedence<T>(&self, lock: impl Future<Output = T>) -> T {
        let mut lock = pin!(lock);
        tokio::select! {
            // The change is in the queue of the lock before a further attempt can be.
            biased;
            guard = &mut lock => return guard,
            () = self.wait_until_ongoing() => self.change_waits.notify_waiters(),
        }
        lock.await
    }

    /// Runs an attempt in the background, until a change takes precedence.
    pub(super) async fn give_way(
        &self,
        attempt: impl Future<Output = Result<(), ClusterError>>,
    ) -> Result<(), ClusterError> {
        tokio::select! {
            biased;
            () = self.change_waits.notified() => Err(ClusterError::NoLeader),
            result = attempt => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use futures_util::poll;
    use tokio::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn a_change_stops_waiting_when_an_outage_begins_to_last() {
        let outage = LastingOutage::default();
        let mut change = pin!(outage.cut_short(std::future::pending::<Result<(), _>>()));
        assert!(poll!(&mut change).is_pending());
        outage.set(true);
        assert_matches!(poll!(&mut change), std::task::Poll::Ready(Err(ClusterError::NoLeader)));
    }

    #[tokio::test]
    async fn an_attempt_gives_way_only_in_a_lasting_outage() {
        let (outage, lock) = (LastingOutage::default(), Mutex::new(()));
        let mut attempt = pin!(outage.give_way(async {
            let _guard = lock.lock().await;
            std::future::pending().await
        }));
        let mut change = pin!(outage.take_precedence(lock.lock()));
        for _ in 0..2 {
            assert!(poll!(&mut attempt).is_pending() && poll!(&mut change).is_pending());
        }
        outage.set(true);
        let (attempt, _guard) = tokio::join!(attempt, change);
        assert_matches!(attempt, Err(ClusterError::NoLeader));
    }
}
