//! Decides when late queries are dropped.
//!
//! A queue after a pause or a burst is not an overload: it is answered within a moment, and clients would rather wait
//! for that than retry seconds later. Only if late queries keep arriving for longer than it takes to answer a full
//! queue, there are more than can be answered. From then on late ones are dropped, until there have been none for a
//! while.

use std::time::{Duration, Instant};

/// Limits for one thread.
#[derive(Clone, Copy, Debug)]
pub(in crate::serve::udp) struct OverloadLimits {
    /// Queries that have waited at least this long, with others behind them, are late. Must be above zero.
    pub(in crate::serve::udp) late: Duration,
    /// How long late queries are still answered. A full receive buffer is answered within this time.
    pub(in crate::serve::udp) grace: Duration,
    /// After this time without late queries the state is reset.
    pub(in crate::serve::udp) memory: Duration,
}

impl Default for OverloadLimits {
    fn default() -> Self {
        Self { late: Duration::from_millis(20), grace: Duration::from_millis(50), memory: Duration::from_secs(1) }
    }
}

/// Keeps track of late queries in one thread.
pub(super) struct OverloadDetector {
    limits: OverloadLimits,
    late_period: Option<LatePeriod>,
}

#[derive(Clone, Copy)]
struct LatePeriod {
    first: Instant,
    last: Instant,
}

impl OverloadDetector {
    pub(super) fn new(limits: OverloadLimits) -> Self {
        Self { limits, late_period: None }
    }

    /// Whether queries that have waited this long are to be dropped. Reads the clock only if they are late.
    pub(super) fn must_drop(&mut self, waited: Duration, now: impl FnOnce() -> Instant) -> bool {
        if waited < self.limits.late {
            return false;
        }
        let now = now();
        let current = self.late_period.filter(|period| now.saturating_duration_since(period.last) < self.limits.memory);
        let first = current.map_or(now, |period| period.first);
        self.late_period = Some(LatePeriod { first, last: now });
        now.saturating_duration_since(first) >= self.limits.grace
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn persistently_late_queries_are_dropped() {
        let start = Instant::now();
        let mut overload = OverloadDetector::new(OverloadLimits::default());
        let mut drops = |waited: u64, at: u64| {
            overload.must_drop(Duration::from_millis(waited), || start + Duration::from_millis(at))
        };
        let steps = [
            // waited, at, dropped
            (100, 0, false),
            (19, 10, false),
            (20, 49, false),
            (20, 50, true),
            (19, 60, false),
            (500, 1049, true),
            (20, 2049, false),
            (20, 2098, false),
            (20, 2099, true),
        ];
        for (waited, at, dropped) in steps {
            assert_eq!(drops(waited, at), dropped, "waited {waited} ms, seen at {at} ms");
        }
    }
}
