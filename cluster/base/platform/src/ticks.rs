//! One tick per second for the periodic tasks of a process, so that an idle agent wakes once for all of them.
//!
//! A wake-up with cold caches costs more than most of these tasks. The phase is random, so agents do not act in step.

use std::{
    hash::{BuildHasher as _, RandomState},
    sync::LazyLock,
    time::Duration,
};

use tokio::time::{Instant, sleep, sleep_until};

const TICK: Duration = Duration::from_secs(1);
/// Shorter pauses are exact.
const MIN_ALIGNED: Duration = Duration::from_millis(750);

/// A time that is whole seconds before each tick.
static ORIGIN: LazyLock<Instant> = LazyLock::new(|| {
    let now = Instant::now();
    now.checked_sub(Duration::from_millis(RandomState::new().hash_one(()) % 1000)).unwrap_or(now)
});

/// Sleeps until a tick, at most for `pause` rounded to seconds, and up to a second less.
pub async fn sleep_to_tick(pause: Duration) {
    // The phase is not part of a simulation's seed.
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return sleep(pause).await;
    }
    if pause < MIN_ALIGNED {
        return sleep(pause).await;
    }
    let origin = *ORIGIN;
    let now = Instant::now();
    sleep_until(now + time_to_tick(now.saturating_duration_since(origin), pause)).await;
}

fn time_to_tick(since_origin: Duration, pause: Duration) -> Duration {
    let rounded = Duration::from_secs((pause + TICK / 2).as_secs());
    rounded.saturating_sub(Duration::from_nanos(since_origin.subsec_nanos().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_end_at_whole_seconds() {
        for (since_origin, pause, expected) in
            [(5_000, 1_000, 1_000), (5_002, 750, 998), (5_900, 1_250, 100), (300, 4_000, 3_700)]
        {
            let [since_origin, pause, expected] = [since_origin, pause, expected].map(Duration::from_millis);
            assert_eq!(time_to_tick(since_origin, pause), expected);
        }
    }
}
