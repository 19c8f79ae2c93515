//! Deadlines by key, in the order of time. Each key has at most one. Pure.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;

/// The queue. It has at most one entry per key.
#[derive(Clone, Debug, Default)]
pub struct DeadlineQueue {
    at: HashMap<Arc<str>, Instant>,
    order: BTreeSet<(Instant, Arc<str>)>,
}

impl DeadlineQueue {
    /// Sets the deadline of `key`, replacing an earlier one.
    pub fn set(&mut self, key: &str, at: Instant) {
        let key = match self.at.get_key_value(key) {
            None => Arc::from(key),
            Some((key, before)) => {
                let key = key.clone();
                let before = *before;
                self.order.remove(&(before, key.clone()));
                key
            }
        };
        self.at.insert(key.clone(), at);
        self.order.insert((at, key));
    }

    /// Deadline of `key`.
    pub fn get(&self, key: &str) -> Option<Instant> {
        self.at.get(key).copied()
    }

    /// Removes `key`.
    pub fn remove(&mut self, key: &str) {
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
    pub fn pop(&mut self, now: Instant) -> Option<(Instant, Arc<str>)> {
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
        due.remove("d");
        due.remove("nosuch");
        assert_eq!((due.next_due(), due.get("b")), (Some(at(1)), Some(at(4))));
        let mut popped = Vec::new();
        while let Some((_, key)) = due.pop(at(3)) {
            popped.push(key);
        }
        assert_eq!(popped, [Arc::from("a"), Arc::from("c")]);
        due.postpone(Duration::from_secs(1));
        assert_eq!(due.pop(at(4)), None);
        assert_eq!(due.pop(at(5)), Some((at(5), Arc::from("b"))));
        assert_eq!(due.next_due(), None);
    }
}
