//! The writes that wait for a server. They show a silent connection long before it times out.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Time without the end of any write, after which waiting ones are stalled.
pub(super) const STALL_TIME: Duration = Duration::from_secs(2);

/// The number of waiting writes, and the time at which the first began or the last ended.
#[derive(Debug, Default)]
pub(crate) struct PendingWrites(Mutex<Option<(usize, Instant)>>);

/// A write that waits, until it is dropped.
pub(super) struct PendingWrite<'p>(&'p PendingWrites);

impl PendingWrites {
    pub(super) fn begin(&self) -> PendingWrite<'_> {
        self.0.lock().get_or_insert_with(|| (0, Instant::now())).0 += 1;
        PendingWrite(self)
    }

    /// Whether writes wait, and none has ended for a while.
    pub(crate) fn are_stalled(&self) -> bool {
        self.0.lock().is_some_and(|(_, progress)| progress.elapsed() >= STALL_TIME)
    }
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        let mut pending = self.0.0.lock();
        *pending = pending.filter(|(count, _)| *count > 1).map(|(count, _)| (count - 1, Instant::now()));
    }
}
