//! The ends of leases. If nearly all renewals stop at once, the fault is more likely on their way, and no lease expires,
//! as with Eureka's self-preservation. Pure.
//!
//! A client may renew at any time within its lease, so the first lease that runs out proves nothing. It waits while
//! nearly all others are in their second half: by their ends these have either been renewed, or have run out, too.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
    time::Duration,
};

use imbl::{OrdMap, ordmap::DiffItem};
use tokio::time::Instant;
use usher_catalog::{command::Command, lease};
use usher_model::{Check, FoldedName};
use usher_platform::deadline_queue::DeadlineQueue;

use crate::liveness::{
    hold_back::{HoldBackOptions, HoldChange},
    times::REVIEW_INTERVAL,
};

/// The timers of all leases. One that is neither in `ends` nor in `run_out` is being removed.
#[derive(Debug, Default)]
pub(super) struct LeaseTimers {
    options: HoldBackOptions,
    leases: OrdMap<FoldedName, Arc<Check>>,
    middles: DeadlineQueue<FoldedName>,
    ends: DeadlineQueue<FoldedName>,
    /// Leases that are past their middle, and those of them that are past their end.
    late: HashSet<FoldedName>,
    run_out: BTreeSet<FoldedName>,
    /// Leases that have had their full time again since their last renewal.
    extended: HashSet<FoldedName>,
    /// Since when a lease has run out while nearly all are late.
    waiting_since: Option<Instant>,
    /// Time of the next review, while no lease expires.
    held_until: Option<Instant>,
    /// Whether the leader held back hosts at the last review.
    holds_hosts: bool,
    /// Whether nearly all leases have run out, and are held.
    is_alarmed: bool,
}

impl LeaseTimers {
    pub(super) fn new(options: HoldBackOptions) -> Self {
        Self { options, ..Self::default() }
    }

    /// Takes over the leases of the catalog. New ones get their full time from `now` on.
    pub(super) fn observe(&mut self, leases: &OrdMap<FoldedName, Arc<Check>>, now: Instant) {
        let before = std::mem::replace(&mut self.leases, leases.clone());
        for item in before.diff(leases) {
            match item {
                DiffItem::Add(name, check) | DiffItem::Update { new: (name, check), .. } => {
                    self.start(name, check, now)
                }
                DiffItem::Remove(name, _) => {
                    self.forget_lateness(name);
                    self.middles.remove(name);
                    self.ends.remove(name);
                }
            }
        }
    }

    /// Renews a lease; `None` if there is none, or its removal is being written.
    pub(super) fn renew(&mut self, name: &FoldedName, now: Instant) -> Option<Arc<Check>> {
        let check = self.leases.get(name).filter(|_| self.is_running(name))?.clone();
        self.start(name, &check, now);
        Some(check)
    }

    fn start(&mut self, name: &FoldedName, check: &Check, now: Instant) {
        let duration = lease::duration(check).unwrap_or_default();
        self.forget_lateness(name);
        self.middles.set(name.clone(), now + duration / 2);
        self.ends.set(name.clone(), now + duration);
    }

    fn forget_lateness(&mut self, name: &FoldedName) {
        self.late.remove(name);
        self.run_out.remove(name);
        self.extended.remove(name);
    }

    fn is_running(&self, name: &FoldedName) -> bool {
        self.ends.get(name).is_some() || self.run_out.contains(name)
    }

    /// Time at which [`Self::review`] has to be called.
    pub(super) fn next(&self, now: Instant) -> Option<Instant> {
        self.held_until.or(if self.run_out.is_empty() { self.ends.next_due() } else { Some(now) })
    }

    /// Finds the leases that have run out, and decides whether they are held: while the leader `holds_hosts`, or nearly
    /// all renewals are missing.
    pub(super) fn review(&mut self, holds_hosts: bool, now: Instant) -> Option<HoldChange> {
        self.late.extend(std::iter::from_fn(|| self.middles.pop(now)).map(|(_, name)| name));
        self.run_out.extend(std::iter::from_fn(|| self.ends.pop(now)).map(|(_, name)| name));
        let is_waiting = !self.run_out.is_empty() && self.options.is_nearly_all(self.late.len(), self.leases.len());
        self.waiting_since = is_waiting.then(|| self.waiting_since.unwrap_or(now));
        let has_lost_all = self.is_alarmed || self.options.is_nearly_all(self.run_out.len(), self.leases.len());
        let is_over = self.waiting_since.is_some_and(|since| now - since >= self.patience(has_lost_all));
        let holds = holds_hosts || is_waiting && !is_over;
        let was_holding = std::mem::replace(&mut self.held_until, holds.then(|| now + REVIEW_INTERVAL)).is_some();
        // A few leases that have run out among timely ones are no sign of an outage.
        let was_outage = std::mem::replace(&mut self.holds_hosts, holds_hosts)
            || self.is_alarmed
            || self.run_out.len() >= self.options.min_hosts;
        if was_holding && !holds && was_outage && !is_over {
            self.extend_once(now);
        }
        match (std::mem::replace(&mut self.is_alarmed, is_waiting && !is_over && has_lost_all), self.is_alarmed) {
            (false, true) => Some(HoldChange::Began),
            (true, false) => Some(if is_over { HoldChange::Expired } else { HoldChange::Ended }),
            _ => None,
        }
    }

    /// The longest wait. Much longer leases would take too long to tell anything, so the own time limits it.
    fn patience(&self, has_lost_all: bool) -> Duration {
        if has_lost_all {
            return self.options.max_time;
        }
        let times = self.run_out.iter().filter_map(|name| lease::duration(self.leases.get(name)?));
        times.max().unwrap_or_default().min(self.options.max_time)
    }

    /// Gives each lease its full time again, so that all clients can return after an outage.
    fn extend_once(&mut self, now: Instant) {
        for (name, check) in &self.leases {
            if self.is_running(name) && self.extended.insert(name.clone()) {
                self.run_out.remove(name);
                self.ends.set(name.clone(), now + lease::duration(check).unwrap_or_default());
            }
        }
    }

    /// Describes the missing renewals, while leases are held because of them.
    pub(super) fn describe_held(&self) -> Option<String> {
        self.is_alarmed.then(|| format!("{} of {} leases are not renewed", self.run_out.len(), self.leases.len()))
    }

    /// The command that ends one of the leases that have run out, unless they are held.
    pub(super) fn expire(&mut self) -> Option<Command> {
        let name = if self.held_until.is_some() { None } else { self.run_out.pop_first() };
        self.leases.get(&name?).map(|check| lease::expire(check))
    }

    /// Has the end of a lease repeated at `at`, unless it was registered anew meanwhile.
    pub(super) fn retry_at(&mut self, name: FoldedName, at: Instant) {
        if self.leases.contains_key(&name) && !self.is_running(&name) {
            self.ends.set(name, at);
        }
    }

    pub(super) fn postpone(&mut self, time: Duration) {
        self.middles.postpone(time);
        self.ends.postpone(time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which the first of four leases of 90 s expires, and whether there was an alarm. `is_renewed` takes
    /// the number of a lease and a second.
    fn first_expiry(is_renewed: impl Fn(u64, u64) -> bool) -> (Option<u64>, bool) {
        let start = Instant::now();
        let name = |number: u64| FoldedName::from(number.to_string().as_str());
        let check = |number| Arc::new(lease::new_check(&name(number), Duration::from_secs(90)));
        let mut timers = LeaseTimers::default();
        timers.observe(&(0..4).map(|number| (name(number), check(number))).collect(), start);
        let mut has_alarmed = false;
        let expiry = (1..3_000).find(|second| {
            let now = start + Duration::from_secs(*second);
            for number in (0..4).filter(|number| is_renewed(*number, *second)) {
                timers.renew(&name(number), now).unwrap();
            }
            has_alarmed |= timers.review(false, now) == Some(HoldChange::Began);
            timers.expire().is_some()
        });
        (expiry, has_alarmed)
    }

    #[test]
    fn no_lease_expires_while_nearly_all_renewals_have_stopped() {
        // The first `stopped` are not renewed from second 30 to `until`, and the very first never again.
        for (stopped, until, expected) in
            [(2, 3_000, (Some(120), false)), (3, 3_000, (Some(120 + 30 * 60), true)), (4, 600, (Some(600 + 90), true))]
        {
            let is_renewed = |number, second| {
                let silent = if (31..until).contains(&second) { stopped } else { u64::from(second > 30) };
                number >= silent && second % 30 == 0
            };
            assert_eq!(first_expiry(is_renewed), expected, "{stopped} {until}");
        }
    }

    #[test]
    fn a_short_lease_waits_for_long_ones_no_longer_than_its_own_time() {
        let start = Instant::now();
        let lease =
            |id: &str, seconds| (FoldedName::from(id), Arc::new(lease::new_check(id, Duration::from_secs(seconds))));
        let mut leases: OrdMap<FoldedName, Arc<Check>> =
            ["a", "b", "c"].map(|id| lease(id, 10_000)).into_iter().collect();
        let mut timers = LeaseTimers::default();
        timers.observe(&leases, start);
        leases.extend([lease("short", 30)]);
        timers.observe(&leases, start + Duration::from_secs(6_000));
        let expiry = (6_000..9_000).find(|second| {
            timers.review(false, start + Duration::from_secs(*second));
            timers.expire().is_some()
        });
        assert_eq!(expiry, Some(6_060));
    }

    #[test]
    fn renewals_at_any_time_within_the_lease_hold_no_other_for_long() {
        for (period, death) in [46, 72, 89].into_iter().flat_map(|period| (1..200).map(move |death| (period, death))) {
            let (expiry, has_alarmed) =
                first_expiry(|number, second| if number == 0 { second <= death } else { second % period == 0 });
            assert!(
                (death + 90..=death + 135).contains(&expiry.unwrap()) && !has_alarmed,
                "{period} {death} {expiry:?}"
            );
        }
    }
}
