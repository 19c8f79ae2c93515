//! The discovery reads that this agent holds or has refused. They are the evidence that an outage has reached an application.

use std::{collections::BTreeSet, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// A read that takes this long was held, even if it succeeds in the end.
const MIN_HOLD: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct UnservedReads(Mutex<ReadTimes>);

#[derive(Debug, Default)]
struct ReadTimes {
    /// The start and the number of each inflight read. The HTTP server limits them.
    inflight: BTreeSet<(Instant, u64)>,
    next_number: u64,
    /// The latest start of a read that has ended unserved.
    last_unserved: Option<Instant>,
}

/// An inflight read. It counts as refused unless it is marked as served.
#[must_use]
pub struct DiscoveryReadGuard<'a> {
    reads: &'a UnservedReads,
    began: Instant,
    number: u64,
    is_served: bool,
}

impl UnservedReads {
    pub(super) fn begin(&self) -> DiscoveryReadGuard<'_> {
        let began = Instant::now();
        let mut times = self.0.lock();
        let number = times.next_number;
        times.next_number += 1;
        times.inflight.insert((began, number));
        DiscoveryReadGuard { reads: self, began, number, is_served: false }
    }

    /// Whether a read that began at `since` or later is still held, or has ended unserved.
    pub(super) fn has_any_since(&self, since: Instant) -> bool {
        let times = self.0.lock();
        times.inflight.last().map(|(began, _)| *began).max(times.last_unserved) >= Some(since)
    }
}

impl DiscoveryReadGuard<'_> {
    pub fn mark_served(mut self) {
        self.is_served = self.began.elapsed() < MIN_HOLD;
    }
}

impl Drop for DiscoveryReadGuard<'_> {
    fn drop(&mut self) {
        let mut times = self.reads.0.lock();
        times.inflight.remove(&(self.began, self.number));
        if !self.is_served {
            times.last_unserved = times.last_unserved.max(Some(self.began));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_held_and_refused_reads_count_by_their_start() {
        let (reads, start) = (UnservedReads::default(), Instant::now());
        reads.begin().mark_served();
        assert!(!reads.has_any_since(start));

        let held = reads.begin();
        assert!(reads.has_any_since(start));
        tokio::time::advance(MIN_HOLD).await;
        held.mark_served();
        assert!(reads.has_any_since(start));
        assert!(!reads.has_any_since(Instant::now()));

        drop(reads.begin());
        assert!(reads.has_any_since(Instant::now()));
    }
}
