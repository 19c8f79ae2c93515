//! Deadlines by key, in the order of time. Each key has at most one. Pure.

use std::{
    collections::{BTreeSet, HashMap},
    hash::Hash,
    time::Duration,
};

use tokio::time::Instant;

/// The queue. It has at most one entry per key.
#[derive(Clone, Debug, Default)]
pub struct DeadlineQueue<K> {
    at: HashMap<K, Instant>,
    order: BTreeSet<(Instant, K)>,
}

impl<K: Clone + Hash + Ord> DeadlineQueue<K> {
    /// Sets the deadline of `key`, replacing an earlier one.
    pub fn set(&mut self, key: K, at: Instant) {
        self.remove(&key);
        self.at.insert(key.clone(), at);
        self.order.insert((at, key));
    }

    /// Deadline of `key`.
    pub fn get(&self, key: &K) -> Option<Instant> {
        self.at.get(key).copied()
    }

    /// Removes `key`.
    pub fn remove(&mut self, key: &K) {
        if let Some((key, at)) = self.at.remove_entry(key) {
            self.order.remove(&(at, key));
        }
    }

    /// Earliest deadline.
    pub fn next_due(&self) -> Option<Instant> {
        self.order.first().map(|(at, _)| *at)
    }

    /// Postpones all deadlines by `time`.
    pub fn postpone(&mut self, time: Duration) {
        self.at.values_mut().for_each(|at| *at += time);
        self.order = std::mem::take(&mut self.order).into_iter().map(|(at, key)| (at + time, key)).collect();
    }

    /// Removes and returns the earliest entry if its deadline has passed.
    pub fn pop(&mut self, now: Instant) -> Option<(Instant, K)> {
        if self.next_due()? > now {
            return None;
        }
        let (at, key) = self.order.pop_first()?;
        self.at.remove(&key);
        Some((at, key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_is_due_once_in_order() {
        let now = Instant::now();
        let at = |seconds| now + Duration::from_secs(seconds);
        let mut due = DeadlineQueue::default();
        for (key, seconds) in [("a", 3), ("b", 1), ("c", 2), ("a", 1), ("b", 4), ("d", 1)] {
            due.set(key, at(seconds));
        }
        due.remove(&"d");
        due.remove(&"nosuch");
        assert_eq!((due.next_due(), due.get(&"b")), (Some(at(1)), Some(at(4))));
        let mut popped = Vec::new();
        while let Some((_, key)) = due.pop(at(3)) {
            popped.push(key);
        }
        assert_eq!(popped, ["a", "c"]);
        due.postpone(Duration::from_secs(1));
        assert_eq!(due.pop(at(4)), None);
        assert_eq!(due.pop(at(5)), Some((at(5), "b")));
        assert_eq!(due.next_due(), None);
    }
}
