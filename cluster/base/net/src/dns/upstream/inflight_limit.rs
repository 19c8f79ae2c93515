//! A limit on work in progress. At the limit the older half goes on, and the oldest of the newer half gives way.
//!
//! Queries for names whose servers are silent last longest. If the newest were refused, a burst of those would keep all other
//! programs from their names. If the very oldest gave way, a slow server under load would answer nothing in time.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::LogThrottle;

pub struct InflightLimit {
    max: usize,
    /// The kind of work, for the log.
    subject: &'static str,
    log: LogThrottle,
    running: Mutex<RunningWork>,
}

/// Work by its order. Dropping a sender ends its work.
#[derive(Default)]
struct RunningWork {
    older: BTreeMap<u64, oneshot::Sender<()>>,
    newer: BTreeMap<u64, oneshot::Sender<()>>,
    next_number: u64,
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
            tracing::warn!(target: "agent.dns", limit = self.max, omitted, "Too many {}: dropping old ones", self.subject);
        }
        None
    }

    fn enter(&self) -> InflightPlace<'_> {
        let mut running = self.running.lock();
        let number = running.next_number;
        running.next_number += 1;
        let (sender, displacement) = oneshot::channel();
        running.newer.insert(number, sender);
        while running.older.len() < self.max / 2
            && let Some((number, sender)) = running.newer.pop_first()
        {
            running.older.insert(number, sender);
        }
        if running.older.len() + running.newer.len() > self.max {
            running.newer.pop_first();
        }
        InflightPlace { limit: self, number, displacement }
    }
}

impl Drop for InflightPlace<'_> {
    fn drop(&mut self) {
        let mut running = self.limit.running.lock();
        running.older.remove(&self.number);
        running.newer.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, time::Duration};

    use futures_util::{FutureExt as _, future::join_all};
    use tokio::time::sleep;

    use super::*;

    #[test]
    fn the_oldest_of_the_newer_half_gives_way_and_finished_work_takes_no_place() {
        let limit = InflightLimit::new(4, "tests");
        let start = || {
            let mut work = Box::pin(limit.run(pending::<()>()));
            assert_eq!((&mut work).now_or_never(), None);
            work
        };
        let mut running = vec![start(), start(), start()];
        for _ in 0..10 {
            assert_eq!(limit.run(async { 7 }).now_or_never(), Some(Some(7)));
        }
        running.extend([start(), start()]);
        let has_ended: Vec<bool> = running.iter_mut().map(|work| work.now_or_never().is_some()).collect();
        assert_eq!(has_ended, [false, false, true, false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_work_at_twice_the_limit_goes_on_finishing() {
        let limit = InflightLimit::new(50, "tests");
        let work = async |number: u64| {
            sleep(Duration::from_millis(number * 10)).await;
            limit.run(sleep(Duration::from_secs(1))).await
        };
        let finished = join_all((0..1000).map(work)).await.into_iter().flatten().count();
        assert!(finished >= 250, "{finished}");
    }
}
