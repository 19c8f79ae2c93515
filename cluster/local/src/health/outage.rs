//! The outages of the servers, as far as they can excuse a failed check. Pure.
//!
//! Many health endpoints ask the agent, and so fail with the servers.

use std::time::Duration;

use tokio::time::Instant;
use usher_model::check::CheckSpec;

/// Requests wait longer than this for a leader, so a shorter outage stops no heartbeats.
const MIN_DISRUPTION: Duration = Duration::from_secs(5);
/// Longest time that an application is expected to take for a heartbeat.
const MAX_HEARTBEAT_WAIT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Outage {
    /// The beginning of the present outage.
    began: Option<Instant>,
    /// The end of the last one.
    ended: Option<Instant>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OutageTimes {
    pub(super) is_ongoing: bool,
    pub(super) ended: Option<Instant>,
}

impl Outage {
    pub(super) fn times(&self) -> OutageTimes {
        OutageTimes { is_ongoing: self.began.is_some(), ended: self.ended }
    }

    pub(super) fn begin(&mut self, now: Instant) {
        self.began = Some(now);
    }

    /// Returns whether the outage was too brief to stop a heartbeat.
    pub(super) fn end(&mut self, now: Instant) -> bool {
        self.ended = Some(now);
        self.began.take().is_some_and(|began| now - began < MIN_DISRUPTION)
    }
}

impl OutageTimes {
    /// Whether a run that `began` at that time overlaps an outage, or the `margin` after it.
    pub(super) fn covers(self, began: Instant, margin: Duration) -> bool {
        self.is_ongoing || self.ended.is_some_and(|ended| began < ended + margin)
    }
}

/// The time that the application may take for a heartbeat of this check; zero for other kinds.
pub(super) fn heartbeat_wait(spec: &CheckSpec) -> Duration {
    spec.ttl.unwrap_or_default().min(MAX_HEARTBEAT_WAIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_brief_until_it_can_stop_a_heartbeat() {
        let (mut outage, now) = (Outage::default(), Instant::now());
        outage.begin(now);
        assert!(outage.end(now));
        outage.begin(now);
        assert!(!outage.end(now + MIN_DISRUPTION));
    }
}
