//! Limits the log lines about refused connections. Pure: time is an argument.

use std::time::{Duration, Instant};

/// Minimum time between two lines about the same forward.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Counts refused connections, and decides when there is a line about them.
#[derive(Debug, Default)]
pub(crate) struct RefusalLog {
    last_line: Option<Instant>,
    refused: u64,
    last_reason: String,
    /// Refused connections since the last line.
    unlogged: u64,
}

impl RefusalLog {
    /// Counts a refused connection. Returns how many there were since the last line, if there is one now.
    pub(crate) fn count(&mut self, reason: &str, now: Instant) -> Option<u64> {
        reason.clone_into(&mut self.last_reason);
        self.refused += 1;
        self.unlogged += 1;
        if self.last_line.is_some_and(|last| now < last + LINE_INTERVAL) {
            return None;
        }
        self.last_line = Some(now);
        Some(std::mem::take(&mut self.unlogged))
    }

    /// Why the last connection was refused; empty if none was.
    pub(crate) fn last_reason(&self) -> &str {
        &self.last_reason
    }

    /// All refused connections.
    pub(crate) fn refused(&self) -> u64 {
        self.refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_a_line_at_once_and_then_one_for_many() {
        let (mut log, start) = (RefusalLog::default(), Instant::now());
        assert_eq!(log.count("full", start), Some(1));
        assert_eq!(log.count("full", start), None);
        assert_eq!(log.count("full", start + LINE_INTERVAL / 2), None);
        assert_eq!(log.count("full", start + LINE_INTERVAL), Some(3));
        assert_eq!((log.refused(), log.last_reason()), (4, "full"));
    }
}
