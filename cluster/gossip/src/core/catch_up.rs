//! Catching up over TCP when there are more updates than datagrams carry, as when a rack starts or fails.
//!
//! ```text
//!   rare updates ────► every member repeats each item in twenty datagrams or more
//!   frequent updates ► it repeats each three times, and pulls the few that it misses
//!   a burst ─────────► fewer datagrams, in which items are passed on once, and pulls bring most of them
//! ```
//!
//! A member cannot tell whether others are in a burst, so it pulls after many changes in any case.
//!
//! A pull has a sketch of what the member knows, and the reply has only the rest. So a member receives each record once,
//! and gossip is at rest a few seconds after any number of updates.
//!
//! A fixed number of all pulls go to servers, which know new members first. That halves the time until all know each
//! other, and a server gets no more pulls in a larger pool.

use std::{net::SocketAddr, num::NonZeroU8, time::Duration};

use foca::State;
use rand::{RngExt, seq::IteratorRandom};
use tokio::time::Instant;

use super::{CoreOutput, GossipCore};
use crate::{
    broadcast_handler::MAX_INFLIGHT_RECORDS,
    codec,
    datagram::Datagram,
    event_buffer::EVENT_TYPE_BYTE,
    exchange::{ExchangeRequest, PushPullState},
    membership::MemberStatus,
    sketch::StateSketch,
    timers::TimerTask,
};

/// Changes of liveness that wait for transmission before further ones are not repeated. This member's own verdicts
/// on others are repeated in any case, and are sent first.
const MAX_BACKLOG: usize = 32;
/// New records in one exchange from which on there is a burst: at least this many, and one of so many members.
const BURST_RECORDS: usize = 4;
const BURST_ONE_OF: usize = 100;
/// Transmissions of an item while changes are frequent. It then reaches 94 % of the members.
const FREQUENT_TRANSMISSIONS: NonZeroU8 = NonZeroU8::new(3).expect("it is not zero");
/// Changes of members within two pull intervals from which on other members may be in a burst.
const MANY_CHANGES: usize = 8;
/// Members for which the pause between pulls is one interval longer, and the most intervals that it has.
const MEMBERS_PER_PULL_INTERVAL: f64 = 200.0;
const MAX_PULL_INTERVALS: f64 = 4.0;
/// Pulls of all members together that go to servers in one interval. Servers hear of new members first, since these join
/// them. Each round of pulls doubles the members that have an item, so this saves seven rounds, at a fixed cost.
pub(crate) const SERVER_PULLS: f64 = 128.0;
/// Number of pulls that follow the last one that brought many new items. Each doubles the pause before the next.
const CALM_PULLS: u32 = 4;
/// Differences for which every sketch has room.
const MIN_SKETCH_CAPACITY: u16 = 16;

/// Schedule of the pulls.
#[derive(Debug, Default)]
pub(super) struct PullSchedule {
    /// Time of the next pull. Other timers of [`TimerTask::Pull`] are outdated.
    due: Option<Instant>,
    /// Pulls that follow even if nothing is known to be missing.
    remaining: u32,
    /// End of the burst, unless many updates keep arriving.
    burst_until: Option<Instant>,
    changes: RecentCount,
    sketch_capacity: u16,
}

impl PullSchedule {
    /// Sizes the next sketch by the items of the last reply. Each of them may have replaced another.
    pub(super) fn expect_differences(&mut self, items: usize) {
        self.sketch_capacity = u16::try_from(2 * items).unwrap_or(u16::MAX);
    }
}

/// Counts occurrences in a window of time that begins with the first of them.
#[derive(Debug, Default)]
pub(super) struct RecentCount(Option<(usize, Instant)>);

impl RecentCount {
    /// Adds occurrences, and returns the total of the current window.
    pub(super) fn add(&mut self, now: Instant, count: usize, window: Duration) -> usize {
        let recent = self.0.filter(|(_, since)| now < *since + window);
        self.0.insert(recent.map_or((count, now), |(before, since)| (before + count, since))).0
    }
}

impl GossipCore {
    /// Whether further updates are retransmitted: the backlog has room, and there is no burst.
    pub(super) fn repeats_news(&self, now: Instant) -> bool {
        self.foca.updates_backlog() < MAX_BACKLOG && !self.is_burst(now)
    }

    pub(super) fn is_burst(&self, now: Instant) -> bool {
        self.pulls.burst_until.is_some_and(|until| now < until)
    }

    fn prolong_burst(&mut self, now: Instant) {
        self.pulls.burst_until = Some(now + 2 * self.pull_interval());
    }

    /// Records that an exchange has brought this many new records.
    pub(super) fn count_new_records(&mut self, now: Instant, count: usize) {
        if count >= BURST_RECORDS.max(self.foca.num_members() / BURST_ONE_OF) && self.is_large() {
            self.prolong_burst(now);
        }
    }

    /// Records that this many members have changed. After many changes this member pulls, also if its own backlog has room:
    /// members in a burst forward updates only once, so it may have missed some.
    pub(super) fn count_changes(&mut self, now: Instant, count: usize) {
        let window = 2 * self.pull_interval();
        if self.pulls.changes.add(now, count, window) >= MANY_CHANGES && self.is_large() {
            self.pulls.remaining = CALM_PULLS;
            self.pull_soon(now);
        }
    }

    /// Gives foca the news of other members, which it retransmits the less often the more there are. A member's own news
    /// get all transmissions, and so do urgent ones outside a burst.
    pub(super) fn relay(
        &mut self,
        now: Instant,
        is_urgent: bool,
        pass: impl FnOnce(&mut Self) -> Result<(), foca::Error>,
    ) {
        let config = self.foca_config();
        let max_transmissions = if !self.repeats_news(now) {
            NonZeroU8::MIN
        } else if self.pulls.remaining > CALM_PULLS / 2 && self.is_large() && !is_urgent {
            FREQUENT_TRANSMISSIONS
        } else {
            config.max_transmissions
        };
        let passed =
            self.foca.set_config(foca::Config { max_transmissions, ..config.clone() }).and_then(|()| pass(self));
        let result = self.foca.set_config(config).and(passed);
        self.log_foca_error(result);
    }

    /// Whether a message has news that every agent acts on: about a server, or a user event.
    pub(super) fn is_urgent(&self, datagram: &Datagram<'_>) -> bool {
        let Datagram { updates, broadcasts, .. } = datagram;
        let is_server = |address| self.members.servers().iter().any(|server| server.gossip_address() == address);
        updates.iter().any(|update| is_server(update.id().address()))
            || broadcasts
                .iter()
                .copied()
                .any(|mut it| it.starts_with(&[EVENT_TYPE_BYTE]) || codec::get_address(&mut it).is_ok_and(is_server))
    }

    /// Schedules a pull if this member may have missed updates.
    pub(super) fn review_pulls(&mut self, now: Instant) {
        if self.foca.updates_backlog() >= MAX_BACKLOG {
            self.prolong_burst(now);
        }
        let is_congested = self.is_burst(now) || self.foca.custom_broadcast_backlog() >= MAX_INFLIGHT_RECORDS;
        if is_congested {
            self.pulls.remaining = CALM_PULLS;
        }
        if is_congested || !self.table.lock().missing_records().is_empty() {
            self.pull_soon(now);
        }
    }

    fn pull_soon(&mut self, now: Instant) {
        if self.pulls.due.is_none_or(|due| due > now + self.pull_pause()) {
            self.schedule_pull(now + self.pull_pause() / 4);
        }
    }

    /// Pulls from a server now and then; or else from a member whose record is missing, which has at least that; or else
    /// from any member.
    pub(super) fn pull_if_due(&mut self, now: Instant) {
        if self.pulls.due.take_if(|due| *due <= now).is_none() || self.has_left() {
            return;
        }
        let unknown = self.table.lock().missing_records().iter().copied().choose(&mut self.rng);
        if unknown.is_none() && self.pulls.remaining == 0 {
            return;
        }
        let alive = |member: &foca::Member<_>| member.state() == State::Alive;
        let source = self.server_to_pull().or(unknown);
        if let Some(to) = source.or_else(|| self.random_member(alive).map(|member| member.address())) {
            self.pull(now, to, Some(self.pulls.sketch_capacity));
        }
        let doublings = if unknown.is_some() { 0 } else { CALM_PULLS - self.pulls.remaining };
        self.pulls.remaining = self.pulls.remaining.saturating_sub(1);
        self.schedule_pull(now + self.pull_pause() * (1 << doublings));
    }

    /// A live server, for a member's share of [`SERVER_PULLS`] in a large pool.
    fn server_to_pull(&mut self) -> Option<SocketAddr> {
        let share = if self.is_server() { 1.0 } else { SERVER_PULLS / self.foca.num_members() as f64 };
        if !self.is_large() || !self.rng.random_bool(share.min(0.5)) {
            return None;
        }
        let alive = self.members.servers().iter().filter(|it| it.status == MemberStatus::Alive);
        let addresses = alive.map(|it| SocketAddr::new(it.address, it.port));
        addresses.filter(|it| *it != self.settings.advertise).choose(&mut self.rng)
    }

    /// A pull costs both sides in proportion to the pool, so a larger one pulls less often.
    pub(super) fn pull_interval(&self) -> Duration {
        let factor = self.foca.num_members() as f64 / MEMBERS_PER_PULL_INTERVAL;
        self.timing.pull.mul_f64(factor.clamp(1.0, MAX_PULL_INTERVALS))
    }

    /// Servers are few, and keep the pace of a small pool: a verdict that reaches them late has to be checked first.
    fn pull_pause(&self) -> Duration {
        if self.is_server() { self.timing.pull } else { self.pull_interval() }
    }

    /// The periodic pull from any member, which repairs whatever was missed without notice.
    pub(super) fn pull_from_any(&mut self, now: Instant) {
        if let Some(partner) = self.random_member(|member| member.state() != State::Down) {
            self.pull(now, partner.address(), Some(self.pulls.sketch_capacity));
        }
    }

    /// Pulls with a sketch of this capacity, or with the list of all fingerprints if that is shorter or there is no capacity.
    pub(super) fn pull(&mut self, now: Instant, to: SocketAddr, capacity: Option<u16>) {
        let state = self.pull_state(now);
        let request = match capacity.and_then(|it| StateSketch::new(&state.known, it.max(MIN_SKETCH_CAPACITY))) {
            Some(sketch) => ExchangeRequest::Pull { state: PushPullState { known: Vec::new(), ..state }, sketch },
            None => ExchangeRequest::PushPull { join: None, state },
        };
        self.outputs.push(CoreOutput::Request { to, request, deadline: self.timing.exchange });
    }

    fn schedule_pull(&mut self, due: Instant) {
        self.pulls.due = Some(due);
        self.timers.schedule(due, TimerTask::Pull);
    }
}
