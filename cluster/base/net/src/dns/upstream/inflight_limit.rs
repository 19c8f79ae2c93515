//! A limit on work in progress, at which the oldest gives way.
//!
//! Queries for names whose servers are silent last longest. If the newest were refused, a burst of those would keep all other
//! programs from their names.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::LogThrottle;

pub struct InflightLimit {
    max: usize,
    /// The kind of work, for the log.
    subject: &'static str,
    log: LogThrottle,
    /// By their order. Dropping a sender ends its work.
    running: Mutex<BTreeMap<u64, oneshot::Sender<()>>>,
}

/// Frees its place when it is dropped.
struct InflightPlace<'l> {
    limit: &'l InflightLimit,
    number: u64,
    displacement: oneshot::Receiver<()>,
}

impl InflightLimit {
    pub fn new(max: usize, subject: &'static str) -> Self {
        Self { max, subject, log: LogThrottle::default(), running: Mutex::default() }
    }

    /// `None` if newer work has displaced this one.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut place = self.enter();
        tokio::select! {
            biased;
            _ = &mut place.displacement => {}
            result = work => return Some(result),
        }
        if let Some(omitted) = self.log.admit() {
            tracing::warn!(target: "agent.dns", limit = self.max, omitted, "Too many {}: dropping the oldest", self.subject);
        }
        None
    }

    fn enter(&self) -> InflightPlace<'_> {
        let mut running = self.running.lock();
        let number = running.last_key_value().map_or(0, |(newest, _)| newest + 1);
        let (sender, displacement) = oneshot::channel();
        running.insert(number, sender);
        if running.len() > self.max {
            running.pop_first();
        }
        InflightPlace { limit: self, number, displacement }
    }
}

impl Drop for InflightPlace<'_> {
    fn drop(&mut self) {
        self.displacement.close();
        let mut running = self.limit.running.lock();
        // After a displacement, other work may have the number.
        if running.get(&self.number).is_some_and(oneshot::Sender::is_closed) {
            running.remove(&self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn the_oldest_gives_way_and_finished_work_takes_no_place() {
        let limit = InflightLimit::new(2, "tests");
        let start = || {
            let mut work = Box::pin(limit.run(pending::<()>()));
            assert_eq!((&mut work).now_or_never(), None);
            work
        };
        let mut oldest = start();
        for _ in 0..10 {
            assert_eq!(limit.run(async { 7 }).now_or_never(), Some(Some(7)));
        }
        let mut second = start();
        assert_eq!((&mut oldest).now_or_never(), None);
        let newest = start();
        assert_eq!((&mut second).now_or_never(), None);

        drop((second, newest));
        let mut with_same_number = start();
        assert_eq!(oldest.now_or_never(), Some(None));
        assert_eq!((&mut with_same_number).now_or_never(), None);
    }
}
