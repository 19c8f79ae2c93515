//! Decides which check results are sent to the catalog, and when. [`CheckSyncQueue`] is pure: time and randomness come from
//! the caller.
//!
//! The first [`CHANGES_AT_ONCE`] status changes of a check are sent at once, further ones once per [`CHANGE_INTERVAL`],
//! so that a flapping check does not flood the catalog. Changes of output alone wait for about the update interval,
//! except the first one of a failing check. A check is always sent with its latest result.
//!
//! One command updates many checks, and only one is in flight.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};
use usher_model::CheckId;
use usher_platform::deadline_queue::DeadlineQueue;

use crate::registrations::ResultChange;

/// Status changes of a check that are sent without delay.
const CHANGES_AT_ONCE: u32 = 10;
/// Time after which a check may send one more change.
const CHANGE_INTERVAL: Duration = Duration::from_secs(1);
/// `allowances` is cleaned up when its size has doubled, and not below this size.
const MIN_ALLOWANCES: usize = 1024;

/// The results to send, as the checks and the task that sends them share them.
pub(crate) struct UnsentResults {
    pub(crate) queue: Mutex<CheckSyncQueue>,
    pub(super) added: Notify,
}

impl UnsentResults {
    pub(crate) fn new(update_interval: Duration) -> Self {
        Self { queue: Mutex::new(CheckSyncQueue::new(update_interval)), added: Notify::new() }
    }

    pub(crate) fn add(&self, change: ResultChange) {
        self.queue.lock().schedule(change, Instant::now(), rand::random());
        self.added.notify_one();
    }
}

/// Results to send, with at most one entry per check.
pub(crate) struct CheckSyncQueue {
    update_interval: Duration,
    /// Due times by check id.
    due: DeadlineQueue<CheckId>,
    /// Checks in `due` of which only the output changed.
    output_only: HashSet<CheckId>,
    /// Remaining status changes of each check. A check that has all of them is not here.
    allowances: HashMap<CheckId, Allowance>,
    allowances_looked_at: usize,
}

/// Token bucket that gains one token per [`CHANGE_INTERVAL`].
#[derive(Clone, Copy)]
struct Allowance {
    /// Time at which the bucket is full.
    full_at: Instant,
}

impl CheckSyncQueue {
    fn new(update_interval: Duration) -> Self {
        Self {
            update_interval,
            due: DeadlineQueue::default(),
            output_only: HashSet::new(),
            allowances: HashMap::new(),
            allowances_looked_at: MIN_ALLOWANCES,
        }
    }

    /// Schedules a change. `random`, in 0..1, spreads changes of output.
    fn schedule(&mut self, change: ResultChange, now: Instant, random: f64) {
        let ResultChange { key, is_urgent } = change;
        let due_at = self.due.get(&key);
        if !is_urgent {
            if due_at.is_none() {
                self.due.set(key.clone(), now + self.deferral(random));
                self.output_only.insert(key);
            }
            return;
        }
        // A queued check is sent with its latest result, so a further change takes no token.
        if due_at.is_none() || self.output_only.remove(&key) {
            let at = self.allow(&key, now);
            self.due.set(key.clone(), due_at.map_or(at, |due_at| due_at.min(at)));
        }
    }

    /// Schedules results that could not be sent for another attempt at `at`.
    pub(super) fn retry(&mut self, keys: Vec<CheckId>, at: Instant) {
        for key in keys {
            self.output_only.remove(&key);
            let at = self.due.get(&key).map_or(at, |due_at| due_at.min(at));
            self.due.set(key.clone(), at);
        }
    }

    /// Takes the checks that are due, at most `max`.
    pub(super) fn take(&mut self, now: Instant, max: usize) -> Vec<CheckId> {
        let mut keys = Vec::new();
        while keys.len() < max
            && let Some((_, key)) = self.due.pop(now)
        {
            self.output_only.remove(&key);
            keys.push(key);
        }
        keys
    }

    /// Clears the queue.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.update_interval);
    }

    /// Time at which the next result is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.next_due()
    }

    /// Whether only a change of output is queued for this check: the catalog may have an older one.
    pub(crate) fn is_output_pending(&self, key: &CheckId) -> bool {
        self.output_only.contains(key)
    }

    fn deferral(&self, random: f64) -> Duration {
        self.update_interval / 2 + self.update_interval.mul_f64(random.clamp(0.0, 1.0))
    }

    /// Time at which a status change may be sent. Takes a token from the check's bucket.
    fn allow(&mut self, key: &CheckId, now: Instant) -> Instant {
        // If the bucket is full at `now`, all tokens are left. Each token taken delays that time by an interval.
        let full_at = self.allowances.get(key).map_or(now, |it| it.full_at.max(now));
        let burst = CHANGE_INTERVAL * (CHANGES_AT_ONCE - 1);
        let at = full_at.checked_sub(burst).map_or(now, |at| at.max(now));
        self.allowances.insert(key.clone(), Allowance { full_at: full_at + CHANGE_INTERVAL });
        if self.allowances.len() > self.allowances_looked_at {
            self.allowances.retain(|_, allowance| allowance.full_at > now);
            self.allowances_looked_at = (self.allowances.len() * 2).max(MIN_ALLOWANCES);
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(300);

    fn status(key: &str) -> ResultChange {
        ResultChange { key: key.into(), is_urgent: true }
    }

    fn output(key: &str) -> ResultChange {
        ResultChange { key: key.into(), is_urgent: false }
    }

    #[test]
    fn statuses_are_sent_at_once_and_output_later() {
        let (mut queue, now) = (CheckSyncQueue::new(INTERVAL), Instant::now());
        queue.schedule(output("a"), now, 0.0);
        queue.schedule(output("b"), now, 1.0);
        queue.schedule(output("a"), now, 1.0);
        assert!(queue.is_output_pending(&"a".into()));
        assert_eq!(queue.next_due(), Some(now + INTERVAL / 2), "further words change nothing of when");
        queue.schedule(status("c"), now, 0.5);
        assert_eq!(queue.take(now, 9), ["c"]);
        queue.schedule(status("a"), now, 0.5);
        assert!(!queue.is_output_pending(&"a".into()));
        assert_eq!(queue.take(now, 9), ["a"]);
        assert_eq!(queue.take(now + INTERVAL / 2, 9), Vec::<String>::new());
        assert_eq!(queue.take(now + INTERVAL / 2 * 3, 9), ["b"]);
        assert_eq!(queue.next_due(), None);
    }

    #[test]
    fn without_an_update_interval_output_is_sent_at_once() {
        let (mut queue, now) = (CheckSyncQueue::new(Duration::ZERO), Instant::now());
        queue.schedule(output("a"), now, 0.7);
        assert_eq!(queue.take(now, 9), ["a"]);
    }

    #[test]
    fn a_flapping_check_is_sent_once_a_second() {
        let (mut queue, start) = (CheckSyncQueue::new(INTERVAL), Instant::now());
        let mut sent = Vec::new();
        for tick in 0..200_u32 {
            let now = start + Duration::from_millis(100) * tick;
            queue.schedule(status("a"), now, 0.0);
            if !queue.take(now, 9).is_empty() {
                sent.push(tick);
            }
        }
        let first: Vec<u32> = (0..10).collect();
        assert_eq!(sent.get(..10), Some(first.as_slice()));
        // In twenty seconds twenty tokens come back, besides the initial ten.
        assert!((28..=31).contains(&sent.len()), "{sent:?}");
        let later = start + Duration::from_secs(60);
        queue.take(later, 9);
        queue.schedule(status("a"), later, 0.0);
        assert_eq!(queue.take(later, 9), ["a"], "who was quiet may change again");
    }

    #[test]
    fn no_more_is_taken_than_asked_for_and_what_failed_comes_again() {
        let (mut queue, now) = (CheckSyncQueue::new(INTERVAL), Instant::now());
        for key in ["a", "b", "c"] {
            queue.schedule(status(key), now, 0.0);
        }
        let taken = queue.take(now, 2);
        assert_eq!(taken, ["a", "b"]);
        queue.retry(taken, now + CHANGE_INTERVAL);
        assert_eq!(queue.take(now, 9), ["c"]);
        assert_eq!(queue.take(now + CHANGE_INTERVAL, 9), ["a", "b"]);
    }

    #[test]
    fn full_allowances_are_removed() {
        let (mut queue, now) = (CheckSyncQueue::new(INTERVAL), Instant::now());
        for n in 0..MIN_ALLOWANCES * 4 {
            let now = now + Duration::from_millis(20) * u32::try_from(n).unwrap();
            queue.schedule(status(&format!("c{n}")), now, 0.0);
            queue.take(now, 9);
        }
        assert!(queue.allowances.len() <= MIN_ALLOWANCES, "{}", queue.allowances.len());
    }
}
