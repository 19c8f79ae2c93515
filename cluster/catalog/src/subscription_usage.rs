//! Tracks whether subscribed data is read, so that unused subscriptions can be dropped.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

/// Whether a subscription's data is read. Readers set the flag, and the subscription cache polls and clears it.
#[derive(Debug, Default)]
pub struct SubscriptionUsage {
    used: AtomicBool,
    pins: AtomicUsize,
}

impl SubscriptionUsage {
    /// Records a read. Only the first since the last poll writes, which avoids contention on the cache line.
    pub(crate) fn touch(&self) {
        if !self.used.load(Ordering::Relaxed) {
            self.used.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the data was read since the last call, or is pinned.
    pub fn take_used(&self) -> bool {
        self.used.swap(false, Ordering::Relaxed) || self.is_pinned()
    }

    /// Whether a reader waits for changes.
    pub fn is_pinned(&self) -> bool {
        self.pins.load(Ordering::Relaxed) > 0
    }
}

/// Keeps a subscription alive while it exists, however long its reader waits for changes.
#[derive(Debug)]
pub struct SubscriptionPin(Arc<SubscriptionUsage>);

impl SubscriptionPin {
    /// Pins the subscription with this usage.
    pub(crate) fn new(usage: &Arc<SubscriptionUsage>) -> Self {
        usage.pins.fetch_add(1, Ordering::Relaxed);
        usage.touch();
        Self(Arc::clone(usage))
    }
}

impl Drop for SubscriptionPin {
    fn drop(&mut self) {
        self.0.pins.fetch_sub(1, Ordering::Relaxed);
    }
}
