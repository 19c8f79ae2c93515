//! The log of one server's failures, at a bounded rate.

use std::{fmt::Display, net::SocketAddr, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// Shortest time between two lines about one server.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct FailureLog {
    message: &'static str,
    server: SocketAddr,
    /// The time of the last line, and the number of failures since.
    last: Mutex<Option<(Instant, u64)>>,
}

impl FailureLog {
    pub(super) fn new(message: &'static str, server: SocketAddr) -> Self {
        Self { message, server, last: Mutex::new(None) }
    }

    pub(super) fn report(&self, reason: impl Display) {
        if let Some(omitted) = self.admit(Instant::now()) {
            tracing::warn!(target: "agent.relay", server = %self.server, %reason, omitted, "{}", self.message);
        }
    }

    /// If a line is due, the number of failures that have had none.
    fn admit(&self, now: Instant) -> Option<u64> {
        let mut last = self.last.lock();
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

    #[test]
    fn one_line_a_minute_counts_the_others() {
        let (log, start) = (FailureLog::new("", ([192, 0, 2, 1], 53).into()), Instant::now());
        let lines = [0, 1, 59, 60, 61, 500, 900].map(|seconds| log.admit(start + Duration::from_secs(seconds)));
        assert_eq!(lines, [Some(0), None, None, Some(2), None, Some(1), Some(0)]);
    }
}
