//! Limits the number of check runs at a time. The others wait in order.
//!
//! A run whose target hangs occupies its slot until the timeout. With one kind of slot, many such runs would delay the
//! other checks, whose statuses would be wrong because the agent was busy. So slow runs have slots of their own, and a
//! run that turns out to be slow moves to one of these while it is still going.

use std::{future::pending, time::Duration};

use tokio::{sync::Semaphore, time::sleep};

/// Runs that take longer are slow.
pub(super) const SLOW: Duration = Duration::from_millis(250);

/// The slots for runs of one kind. No semaphore is ever closed.
pub(super) struct RunSlots {
    /// For checks whose last run was quick, or that have not run yet.
    quick: Semaphore,
    slow: Semaphore,
    /// Only for runs that turn out to be slow.
    spare: Semaphore,
}

impl RunSlots {
    /// Allows `max` runs at a time.
    pub(super) fn new(max: usize) -> Self {
        let share = |divisor: usize| Semaphore::new((max / divisor).max(1));
        Self { quick: share(4), slow: share(2), spare: share(4) }
    }

    /// Starts `run` once there is a slot for a check whose last run took `last_time`.
    pub(super) async fn run<T>(&self, last_time: Duration, run: impl Future<Output = T>) -> T {
        if last_time >= SLOW {
            let _slot = self.slow.acquire().await;
            return run.await;
        }
        let quick_slot = self.quick.acquire().await;
        let change_slot = async {
            sleep(SLOW).await;
            let _slot = tokio::select! {
                biased;
                slot = self.spare.acquire() => slot,
                slot = self.slow.acquire() => slot,
            };
            drop(quick_slot);
            pending().await
        };
        tokio::select! {
            biased;
            outcome = run => outcome,
            never = change_slot => never,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::Instant;

    use super::*;

    const HANG: Duration = Duration::from_secs(10);

    /// The milliseconds at which hanging runs start, each of a check whose last run took that time.
    async fn starts(last_times: &[Duration]) -> Vec<u128> {
        let (slots, start) = (RunSlots::new(8), Instant::now());
        let hang = async || {
            let began = start.elapsed().as_millis();
            sleep(HANG).await;
            began
        };
        join_all(last_times.iter().map(|last_time| slots.run(*last_time, hang()))).await
    }

    #[tokio::test(start_paused = true)]
    async fn slow_checks_wait_for_each_other_and_delay_no_quick_one() {
        assert_eq!(starts(&[HANG, HANG, HANG, HANG, SLOW, SLOW / 2]).await, [0, 0, 0, 0, 10_000, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn runs_that_turn_slow_release_their_quick_slots_up_to_the_limit() {
        assert_eq!(starts(&[Duration::ZERO; 10]).await, [0, 0, 250, 250, 500, 500, 750, 750, 10_000, 10_000]);
    }
}
