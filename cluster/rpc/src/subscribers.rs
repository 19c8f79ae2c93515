//! Registry of the subscribers to services at this server, and of whether each has received the latest update.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use usher_catalog::SubscriptionKey;

/// All subscribers by key. Clones share them.
#[derive(Clone, Default)]
pub struct SubscriberRegistry(Arc<Mutex<HashMap<SubscriptionKey, Vec<Arc<Subscriber>>>>>);

/// A subscriber.
struct Subscriber {
    /// Id of its node, from the handshake.
    caller: u64,
    /// Updates that may still be sent, and their number when every update was taken.
    credit: Arc<Semaphore>,
    window: usize,
    /// Whether an update is being sent.
    is_sending: AtomicBool,
    /// Applied index of the last update.
    sent_index: AtomicU64,
}

/// Keeps a subscriber registered until it is dropped.
pub(super) struct SubscriberGuard {
    registry: SubscriberRegistry,
    subscription_key: SubscriptionKey,
    subscriber: Arc<Subscriber>,
}

impl SubscriberRegistry {
    /// Registers a subscriber whose window is the current `credit`.
    pub(super) fn register(
        &self,
        subscription_key: &SubscriptionKey,
        caller: u64,
        credit: &Arc<Semaphore>,
    ) -> SubscriberGuard {
        let subscriber = Arc::new(Subscriber {
            caller,
            credit: credit.clone(),
            window: credit.available_permits(),
            is_sending: AtomicBool::new(true),
            sent_index: AtomicU64::new(0),
        });
        self.0.lock().entry(subscription_key.clone()).or_default().push(subscriber.clone());
        SubscriberGuard { registry: self.clone(), subscription_key: subscription_key.clone(), subscriber }
    }

    /// Lists the subscribers of a key by node, and whether each has received the state at `index`.
    pub fn list(&self, subscription_key: &SubscriptionKey, index: u64) -> Vec<(u64, bool)> {
        let all = self.0.lock();
        let subscribers = all.get(subscription_key).into_iter().flatten();
        subscribers.map(|subscriber| (subscriber.caller, subscriber.has_received(index))).collect()
    }
}

impl Subscriber {
    fn has_received(&self, index: u64) -> bool {
        // A subscriber that waits for the next update holds one credit for it.
        let has_taken_all = self.credit.available_permits() + 1 >= self.window;
        !self.is_sending.load(Ordering::Acquire) && has_taken_all && self.sent_index.load(Ordering::Relaxed) >= index
    }
}

impl SubscriberGuard {
    /// Marks an update with that applied index as being sent.
    pub(super) fn mark_sending(&self, applied_index: u64) {
        self.subscriber.is_sending.store(true, Ordering::Release);
        self.subscriber.sent_index.store(applied_index, Ordering::Relaxed);
    }

    /// Marks the subscriber as waiting for the next update.
    pub(super) fn mark_idle(&self) {
        self.subscriber.is_sending.store(false, Ordering::Release);
    }
}

impl Drop for SubscriberGuard {
    fn drop(&mut self) {
        let mut all = self.registry.0.lock();
        if let Some(subscribers) = all.get_mut(&self.subscription_key) {
            subscribers.retain(|one| !Arc::ptr_eq(one, &self.subscriber));
            if subscribers.is_empty() {
                all.remove(&self.subscription_key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscriber_is_current_after_the_last_update() {
        let (registry, subscription_key) = (SubscriberRegistry::default(), SubscriptionKey::service("web"));
        let credit = Arc::new(Semaphore::new(4));
        let guard = registry.register(&subscription_key, 9, &credit);
        let has = |index| registry.list(&subscription_key, index);
        assert_eq!(has(0), [(9, false)], "nothing was told yet");
        let permit = credit.try_acquire().unwrap();
        guard.mark_idle();
        guard.mark_sending(7);
        permit.forget();
        let _next_permit = credit.try_acquire().unwrap();
        guard.mark_idle();
        assert_eq!(has(7), [(9, false)], "it is on its way");
        credit.add_permits(1);
        assert_eq!((has(7), has(8)), (vec![(9, true)], vec![(9, false)]));
        drop(guard);
        assert!(has(7).is_empty() && registry.0.lock().is_empty());
    }
}
