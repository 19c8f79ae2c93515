//! Notices when this process was paused, as by a signal or by starvation. It could then accept no report and no response.

use std::{pin::pin, time::Duration};

use tokio::time::{Instant, timeout_at};

/// Interval between looks at the clock while a pause would matter.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// Shortest delay of a look that counts as a pause.
const MIN_PAUSE: Duration = Duration::from_millis(250);

/// The length of the pause, if a task that had to wake by this time is late.
pub(super) fn since(wake: Instant) -> Option<Duration> {
    Some(wake.elapsed()).filter(|late| *late >= MIN_PAUSE)
}

/// The result of `work`, and whether there was a pause meanwhile.
pub(super) async fn during<T>(work: impl Future<Output = T>) -> (T, bool) {
    let mut work = pin!(work);
    let mut was_paused = false;
    loop {
        let wake = Instant::now() + LOOK_INTERVAL;
        let result = timeout_at(wake, &mut work).await;
        was_paused |= since(wake).is_some();
        if let Ok(result) = result {
            return (result, was_paused);
        }
    }
}
