//! Bounds the rate of the log lines about one cause.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Shortest time between two lines.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The time of the last line, and the number of events since.
#[derive(Default)]
pub struct LogThrottle(Mutex<Option<(Instant, u64)>>);

impl LogThrottle {
    /// Counts an event. If a line is due, returns the number of events that have had none.
    pub fn admit(&self) -> Option<u64> {
        let now = Instant::now();
        let mut last = self.0.lock();
        match &mut *last {
            Some((time, omitted)) if now - *time < LOG_INTERVAL => {
                *omitted += 1;
                None
            }
            _ => Some(last.replace((now, 0)).map_or(0, |(_, omitted)| omitted)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_line_a_minute_counts_the_others() {
        let throttle = LogThrottle::default();
        for (seconds, expected) in [(0, Some(0)), (1, None), (58, None), (1, Some(2)), (1, None), (440, Some(1))] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert_eq!(throttle.admit(), expected);
        }
    }
}
