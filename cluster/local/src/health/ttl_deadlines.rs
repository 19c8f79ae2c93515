//! Deadlines of TTL checks, until which their applications must report again. Pure.
//!
//! A report only sets a time. The queue keeps an earlier one until it is due, and then corrects it, so that a check
//! costs the queue one step per TTL, however often it is reported. Pauses of this process extend all deadlines, since
//! it could not accept reports meanwhile.

use std::{collections::HashMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use usher_model::{CheckId, check::CheckSpec};
use usher_platform::deadline_queue::DeadlineQueue;

/// Deadlines by check id. There are as many as TTL checks.
#[derive(Debug, Default)]
pub(super) struct TtlDeadlines {
    entries: HashMap<CheckId, TtlDeadline>,
    due: DeadlineQueue<CheckId>,
    /// Total time for which this process was paused.
    stalled: Duration,
}

#[derive(Debug)]
struct TtlDeadline {
    spec: Arc<CheckSpec>,
    at: Instant,
    /// Value of `stalled` when `at` was set.
    stalled: Duration,
}

impl TtlDeadlines {
    /// Adds a check, which has its whole TTL from now on. A check with the same definition keeps its deadline.
    pub(super) fn add(&mut self, key: &CheckId, spec: &Arc<CheckSpec>, now: Instant) {
        if self.entries.get(key).is_some_and(|entry| Arc::ptr_eq(&entry.spec, spec)) {
            return;
        }
        self.set(key, spec, now + ttl(spec));
    }

    /// Renews the deadline of a check after a report.
    pub(super) fn renew(&mut self, key: &CheckId, spec: &Arc<CheckSpec>, now: Instant) {
        let stalled = self.stalled;
        match self.entries.get_mut(key).filter(|entry| Arc::ptr_eq(&entry.spec, spec)) {
            Some(entry) => {
                (entry.at, entry.stalled) = (now + ttl(spec), stalled);
                if self.due.get(key).is_none() {
                    self.due.set(key.clone(), entry.at);
                }
            }
            None => self.set(key, spec, now + ttl(spec)),
        }
    }

    /// Removes a check, unless it has another definition by now.
    pub(super) fn remove(&mut self, key: &CheckId, spec: &Arc<CheckSpec>) {
        if self.entries.get(key).is_some_and(|entry| Arc::ptr_eq(&entry.spec, spec)) {
            self.entries.remove(key);
            self.due.remove(key);
        }
    }

    /// Extends all deadlines by `time`, for which this process was paused.
    pub(super) fn stalled(&mut self, time: Duration) {
        self.stalled += time;
    }

    /// Takes a check whose deadline has passed. Each is returned once until it is reported again.
    pub(super) fn expire(&mut self, now: Instant) -> Option<(CheckId, Arc<CheckSpec>)> {
        while let Some((_, key)) = self.due.pop(now) {
            let Some(entry) = self.entries.get(&key) else { continue };
            let at = entry.at + self.stalled.saturating_sub(entry.stalled);
            if at <= now {
                return Some((key, entry.spec.clone()));
            }
            self.due.set(key.clone(), at);
        }
        None
    }

    /// Time at which [`TtlDeadlines::expire`] has to be called.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.next_due()
    }

    /// Whether there are no TTL checks.
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn set(&mut self, key: &CheckId, spec: &Arc<CheckSpec>, at: Instant) {
        self.entries.insert(key.clone(), TtlDeadline { spec: spec.clone(), at, stalled: self.stalled });
        self.due.set(key.clone(), at);
    }
}

fn ttl(spec: &CheckSpec) -> Duration {
    spec.ttl.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(seconds: u64) -> Arc<CheckSpec> {
        Arc::new(CheckSpec { ttl: Some(Duration::from_secs(seconds)), ..CheckSpec::default() })
    }

    fn expired(deadlines: &mut TtlDeadlines, now: Instant) -> Vec<String> {
        std::iter::from_fn(|| deadlines.expire(now)).map(|(key, _)| key.to_string()).collect()
    }

    #[test]
    fn each_missed_deadline_is_returned_once() {
        let (start, ten) = (Instant::now(), spec(10));
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut deadlines = TtlDeadlines::default();
        deadlines.add(&"a".into(), &ten, start);
        deadlines.add(&"b".into(), &ten, start);
        deadlines.renew(&"a".into(), &ten, at(6));
        deadlines.renew(&"a".into(), &ten, at(9));
        assert_eq!(expired(&mut deadlines, at(9)), [""; 0]);
        assert_eq!(expired(&mut deadlines, at(10)), ["b"]);
        assert_eq!(expired(&mut deadlines, at(18)), [""; 0]);
        assert_eq!(expired(&mut deadlines, at(19)), ["a"]);
        assert_eq!(expired(&mut deadlines, at(99)), [""; 0]);
        deadlines.renew(&"b".into(), &ten, at(100));
        assert_eq!(deadlines.next_due(), Some(at(110)));
    }

    #[test]
    fn the_same_definition_goes_on_and_another_begins_anew() {
        let (start, ten, two) = (Instant::now(), spec(10), spec(2));
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut deadlines = TtlDeadlines::default();
        deadlines.add(&"a".into(), &ten, start);
        deadlines.add(&"a".into(), &ten, at(5));
        assert_eq!(deadlines.next_due(), Some(at(10)));
        deadlines.add(&"a".into(), &two, at(5));
        assert_eq!(deadlines.next_due(), Some(at(7)));
        deadlines.remove(&"a".into(), &ten);
        assert_eq!(expired(&mut deadlines, at(7)), ["a"]);
        deadlines.remove(&"a".into(), &two);
        assert!(deadlines.is_empty());
        // A report may arrive before the runner knows the definition.
        deadlines.renew(&"b".into(), &two, at(8));
        deadlines.add(&"b".into(), &two, at(9));
        assert_eq!(deadlines.next_due(), Some(at(10)));
    }

    #[test]
    fn pauses_extend_deadlines() {
        let (start, ten) = (Instant::now(), spec(10));
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut deadlines = TtlDeadlines::default();
        deadlines.add(&"a".into(), &ten, start);
        deadlines.stalled(Duration::from_secs(30));
        deadlines.add(&"b".into(), &ten, at(31));
        assert_eq!(expired(&mut deadlines, at(39)), [""; 0]);
        assert_eq!(expired(&mut deadlines, at(40)), ["a"]);
        assert_eq!(expired(&mut deadlines, at(41)), ["b"]);
    }
}
