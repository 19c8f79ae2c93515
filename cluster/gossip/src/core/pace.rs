//! Slows gossip down when it could be the cause of its own updates. Busy hosts miss probes, each suspicion and its
//! refutation make every member send datagrams, and those keep the hosts busy.
//!
//! The price is that a silent host is noticed later during a mass start.

use std::time::Duration;

use tokio::time::Instant;

use super::{GossipCore, catch_up::RecentCount};

/// Factor by which gossip rounds are rarer during a burst. Probes carry updates, too.
const BURST_SLOWDOWN: u32 = 10;
/// Rounds in a row that keep the usual interval in a large pool: enough for a suspicion and the verdict that follows it.
const FAST_ROUNDS: u32 = 15;
/// Factor by which further rounds are rarer. A datagram has room for the liveness of dozens of members.
const SUSTAINED_SLOWDOWN: u32 = 5;
/// A mass start is this many members that come up within two pull intervals, and at least one of so many of the pool. A
/// rolling restart is slower.
const MASS_START_MEMBERS: usize = 8;
const MASS_START_ONE_OF: usize = 50;
/// Factor by which probes are rarer and their timeouts longer during a mass start. Starting hosts are slow, and so are
/// the servers that they join.
const MASS_START_SLOWDOWN: u32 = 3;

/// Reasons to gossip more slowly, beside this member's own health.
#[derive(Debug, Default)]
pub(super) struct GossipPace {
    arrivals: RecentCount,
    /// End of a mass start, unless it goes on.
    mass_start_until: Option<Instant>,
    /// Time at which the rounds so far would have ended at the sustained pace.
    rounds_until: Option<Instant>,
}

impl GossipCore {
    /// Counts a gossip round, and returns the earliest time of the next one. A member that runs late sends less, too.
    pub(super) fn book_round(&mut self, now: Instant, usual: Duration) -> Instant {
        let slowdown = if self.is_burst(now) { BURST_SLOWDOWN } else { 1 };
        let next = now + self.awareness.scale_timeout(usual).max(slowdown * usual);
        if !self.is_large() {
            return next;
        }
        let sustained = SUSTAINED_SLOWDOWN * usual;
        let until = self.pace.rounds_until.map_or(now, |until| until.max(now)) + sustained;
        self.pace.rounds_until = Some(until);
        next.max(now + (until - now).saturating_sub(FAST_ROUNDS * sustained))
    }

    /// Records that this many live members are new or have changed.
    pub(super) fn count_arrivals(&mut self, now: Instant, count: usize) {
        let window = 2 * self.pull_interval();
        let many = MASS_START_MEMBERS.max(self.foca.num_members() / MASS_START_ONE_OF);
        if self.pace.arrivals.add(now, count, window) >= many && self.is_large() {
            self.pace.mass_start_until = Some(now + 2 * window);
        }
    }

    /// The current length of an interval or timeout of probing.
    pub(super) fn probe_time(&self, now: Instant, usual: Duration) -> Duration {
        let is_mass_start = self.pace.mass_start_until.is_some_and(|until| now < until);
        self.awareness.scale_timeout(usual).max(if is_mass_start { MASS_START_SLOWDOWN * usual } else { usual })
    }
}
