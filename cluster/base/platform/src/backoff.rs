//! Pauses between attempts, and attempts within a time limit.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Pauses between attempts: each is twice as long as the one before, up to a maximum.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Pauses that begin with `first` and grow to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, next: first }
    }

    /// Pauses that are all equal.
    pub const fn constant(pause: Duration) -> Self {
        Self::new(pause, pause)
    }

    /// The pause after a failed attempt.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.max);
        pause
    }

    /// Begins again with the first pause, after a success.
    pub fn reset(&mut self) {
        self.next = self.first;
    }

    /// Waits for the next pause.
    pub async fn wait(&mut self) {
        sleep(self.next_pause()).await;
    }
}

/// Attempts within a time limit. A pause is at least a tenth of the time since the first attempt, so that callers who
/// wait for long make little work.
#[derive(Debug)]
pub struct Retries {
    since: Instant,
    until: Instant,
    pauses: Backoff,
}

impl Retries {
    /// Attempts that begin within this time from now.
    pub fn within(limit: Duration, pauses: Backoff) -> Self {
        let since = Instant::now();
        Self { since, until: since + limit, pauses }
    }

    /// Time until the last attempt.
    pub fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    /// Waits until the next attempt is due. Returns `false` at once if the time is over: there is no further one then.
    pub async fn wait(&mut self) -> bool {
        let left = self.time_left();
        if !left.is_zero() {
            sleep(self.pauses.next_pause().max(self.since.elapsed() / 10).min(left)).await;
        }
        !left.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_maximum() {
        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(150));
        let pauses = [50, 100, 150, 150].map(Duration::from_millis);
        assert_eq!(pauses, std::array::from_fn(|_| backoff.next_pause()));
        backoff.reset();
        assert_eq!(backoff.next_pause(), Duration::from_millis(50));
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_with_the_time_waited() {
        let mut retries = Retries::within(Duration::from_secs(7), Backoff::constant(Duration::from_millis(100)));
        let mut attempts = 1;
        while retries.wait().await {
            attempts += 1;
        }
        assert_eq!(attempts, 32);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_attempt_begins_when_the_time_is_over() {
        let start = Instant::now();
        let mut retries = Retries::within(Duration::from_secs(10), Backoff::constant(Duration::from_secs(4)));
        let mut attempts = vec![start.elapsed().as_secs()];
        while retries.wait().await {
            attempts.push(start.elapsed().as_secs());
        }
        assert_eq!(attempts, [0, 4, 8, 10]);
    }
}
