//! The times at which names are looked up: a new one at once, and then at an interval. Pure.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

/// Pause after a lookup, and after one that has failed.
const INTERVAL: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Shortest pause for each name in use. It limits the renewals to 50 per second.
const INTERVAL_PER_NAME: Duration = Duration::from_millis(20);

/// Each name in use is either waiting or running.
pub(super) struct LookupSchedule<Name> {
    in_use: BTreeSet<Name>,
    /// Each with its time. A new name has none, and so does not wait behind overdue renewals.
    waiting: BTreeSet<(Option<Instant>, Name)>,
    running: BTreeSet<Name>,
}

impl<Name> Default for LookupSchedule<Name> {
    fn default() -> Self {
        Self { in_use: BTreeSet::new(), waiting: BTreeSet::new(), running: BTreeSet::new() }
    }
}

impl<Name: Clone + Ord> LookupSchedule<Name> {
    pub(super) fn set_names(&mut self, in_use: BTreeSet<Name>) {
        self.waiting.retain(|(_, name)| in_use.contains(name));
        let new = in_use.difference(&self.in_use).filter(|name| !self.running.contains(name));
        self.waiting.extend(new.map(|name| (None, name.clone())));
        self.in_use = in_use;
    }

    pub(super) fn is_in_use(&self, name: &Name) -> bool {
        self.in_use.contains(name)
    }

    /// The time of the next lookup; `None` if no name waits.
    pub(super) fn next_due(&self, now: Instant) -> Option<Instant> {
        self.waiting.first().map(|(due, _)| due.unwrap_or(now))
    }

    pub(super) fn begin_next(&mut self) -> Option<Name> {
        let (_, name) = self.waiting.pop_first()?;
        self.running.insert(name.clone());
        Some(name)
    }

    pub(super) fn end(&mut self, name: Name, has_succeeded: bool, now: Instant) {
        self.running.remove(&name);
        if self.in_use.contains(&name) {
            let interval = if has_succeeded { INTERVAL } else { RETRY_INTERVAL };
            let pause = interval.max(INTERVAL_PER_NAME.mul_f64(self.in_use.len() as f64));
            self.waiting.insert((Some(now + pause), name));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_name_comes_first_and_a_failed_one_before_the_others() {
        let now = Instant::now();
        let mut schedule = LookupSchedule::default();
        schedule.set_names(["answered", "failed", "removed"].into());
        while let Some(name) = schedule.next_due(now).filter(|due| *due == now).and_then(|_| schedule.begin_next()) {
            schedule.end(name, name != "failed", now);
        }
        schedule.set_names(["answered", "failed", "new"].into());
        let order: Vec<_> = std::iter::from_fn(|| schedule.next_due(now).zip(schedule.begin_next())).collect();
        assert_eq!(order, [(now, "new"), (now + RETRY_INTERVAL, "failed"), (now + INTERVAL, "answered")]);
    }

    #[test]
    fn a_name_that_goes_during_its_lookup_is_renewed_only_if_it_has_returned() {
        let now = Instant::now();
        let mut schedule = LookupSchedule::default();
        schedule.set_names(["gone", "returns"].into());
        let running: Vec<_> = std::iter::from_fn(|| schedule.begin_next()).collect();
        schedule.set_names([].into());
        schedule.set_names(["returns"].into());
        running.into_iter().for_each(|name| schedule.end(name, true, now));
        assert_eq!(schedule.waiting, [(Some(now + INTERVAL), "returns")].into());
    }

    #[test]
    fn many_names_are_renewed_less_often() {
        let now = Instant::now();
        let mut schedule = LookupSchedule::default();
        schedule.set_names((0..10_000).collect());
        let first = schedule.begin_next().unwrap();
        schedule.end(first, false, now);
        assert_eq!(schedule.waiting.last(), Some(&(Some(now + Duration::from_secs(200)), first)));
    }
}
