//! The outages of the servers, as far as they can excuse a failed check. Pure.
//!
//! Many health endpoints ask the agent, and so fail with the servers.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;
use usher_catalog::unreported::{InstanceSet, checksum};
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
    /// The checksums of the services of which an instance has become healthy since the last outage began.
    recovered_services: BTreeSet<String>,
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
        self.recovered_services.clear();
    }

    /// Returns whether the outage was too brief to stop a heartbeat.
    pub(super) fn end(&mut self, now: Instant) -> bool {
        self.ended = Some(now);
        self.began.take().is_some_and(|began| now - began < MIN_DISRUPTION)
    }

    /// Adds services of which an instance has become healthy. Returns whether any is new.
    pub(super) fn add_recovered_services<'s>(&mut self, listed: impl Iterator<Item = &'s InstanceSet>) -> bool {
        let known = self.recovered_services.len();
        self.recovered_services.extend(listed.flat_map(InstanceSet::checksums).map(str::to_owned));
        self.recovered_services.len() > known
    }

    pub(super) fn is_recovered_service(&self, name: &str) -> bool {
        self.recovered_services.contains(&checksum(name))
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
    fn a_successor_counts_only_in_its_own_outage() {
        let (mut outage, now) = (Outage::default(), Instant::now());
        outage.begin(now);
        outage.add_recovered_services([&InstanceSet::of(["db"].into_iter())].into_iter());
        assert!(outage.is_recovered_service("db"));
        assert!(outage.end(now), "it was brief");
        outage.begin(now);
        assert!(!outage.is_recovered_service("db"));
        assert!(!outage.end(now + MIN_DISRUPTION));
    }
}
