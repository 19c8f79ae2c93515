//! A client agent's subscription, pinned for the duration of a request.

use std::{fmt, sync::Arc, time::Duration};

use usher_catalog::{SubscriptionKey, SubscriptionPin, SubscriptionSource as _};
use usher_rpc::subscription::SubscriptionCache;

use super::reply::CacheStatus;

/// A subscription that stays in the catalog while a blocking query waits.
pub struct PinnedSubscription {
    _pin: SubscriptionPin,
    key: SubscriptionKey,
    source: Arc<SubscriptionCache>,
    /// Whether the subscription existed before the request.
    was_cached: bool,
}

impl PinnedSubscription {
    /// Wraps the pin of a subscription.
    pub(crate) fn new(
        pin: SubscriptionPin,
        key: SubscriptionKey,
        source: Arc<SubscriptionCache>,
        was_cached: bool,
    ) -> Self {
        Self { _pin: pin, key, source, was_cached }
    }

    /// Time since the data was last known to be current; zero while a server updates it.
    pub fn age(&self) -> Duration {
        self.source.age(&self.key).unwrap_or_default()
    }

    /// Waits until the data has every write that was acknowledged before this call. Returns whether it has, and a server lets
    /// the token read all of it.
    pub(crate) async fn confirm(&self, token: &str) -> bool {
        let SubscriptionKey::Service(name) = &self.key else { return false };
        self.source.confirm(name, token.into()).await
    }

    /// Whether the data is a service with all of its instances.
    pub(crate) fn is_whole(&self) -> bool {
        self.source.is_whole(&self.key)
    }

    pub(crate) async fn wait_while_whole(&self) {
        self.source.wait_while_whole(&self.key).await;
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
