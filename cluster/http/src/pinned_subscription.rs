//! A client agent's subscription, pinned for the duration of a request.

use std::{fmt, sync::Arc, time::Duration};

use usher_catalog::{SubscriptionKey, SubscriptionPin, SubscriptionSource};

use super::reply::CacheStatus;

/// A subscription that stays in the catalog while a blocking query waits.
pub struct PinnedSubscription {
    _pin: SubscriptionPin,
    key: SubscriptionKey,
    source: Arc<dyn SubscriptionSource>,
    /// Whether the subscription existed before the request.
    was_cached: bool,
}

impl PinnedSubscription {
    /// Wraps the pin of a subscription.
    pub(crate) fn new(
        pin: SubscriptionPin,
        key: SubscriptionKey,
        source: Arc<dyn SubscriptionSource>,
        was_cached: bool,
    ) -> Self {
        Self { _pin: pin, key, source, was_cached }
    }

    /// Time since the data was last known to be current; zero while a server updates it.
    pub fn age(&self) -> Duration {
        self.source.age(&self.key).unwrap_or_default()
    }

    /// The subscription in the terms of Consul's cache headers.
    pub(crate) fn cache_status(&self) -> CacheStatus {
        CacheStatus { hit: self.was_cached, age: self.age() }
    }
}

impl fmt::Debug for PinnedSubscription {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("PinnedSubscription").field("key", &self.key).field("hit", &self.was_cached).finish()
    }
}
