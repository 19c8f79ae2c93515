//! Relays another datacenter's catalog to client agents, which have no route there.
//!
//! The server subscribes to the requested parts once for all agents with the same permissions, and reports their age.

use std::{sync::Arc, time::Duration};

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use usher_catalog::{Catalog, NoServers, RemoteCatalog, SubscriptionPin};

use super::{
    SubscriberAcl, SubscriptionKey, SubscriptionUpdate,
    update_feed::{current_update, follow},
};

/// Interval at which the age of the data is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Data that is not older counts as current.
const CURRENT_WITHIN: Duration = Duration::from_secs(1);

/// The current state of `key` in a remote datacenter's partial catalog.
pub async fn relay_once(
    RemoteCatalog { catalog, source }: &RemoteCatalog,
    key: SubscriptionKey,
    mut acl: SubscriberAcl,
) -> Result<SubscriptionUpdate, NoServers> {
    let _pin = source.subscribe(key.clone()).await?;
    // Single requests come from the monitor, which wants the newest applied index.
    let applied_index = catalog.load().applied_index();
    Ok(acl.filter(SubscriptionUpdate {
        applied_index,
        since_leader_contact: source.age(&key).filter(|age| *age >= CURRENT_WITHIN),
        ..current_update(catalog, key)
    }))
}

/// The current state of `key`, and an update whenever the data changes, becomes stale or is current again, and when the
/// subscriber's permissions change, which the `own` catalog has. `find_copy` returns the copy for these permissions. The
/// stream ends if no server can be reached at its start, and when the copy stops following the data.
pub fn relay_updates(
    find_copy: impl Fn(&SubscriberAcl) -> Option<RemoteCatalog> + Send + 'static,
    key: SubscriptionKey,
    acl: SubscriberAcl,
    own: Arc<Catalog>,
) -> BoxStream<'static, SubscriptionUpdate> {
    let relay = RelayedUpdates { find_copy, key, acl, own, source: None, is_old: false, applied_index: 0 };
    stream::unfold(relay, async |mut relay| Some((relay.next().await?, relay))).boxed()
}

struct RelayedUpdates<F> {
    find_copy: F,
    key: SubscriptionKey,
    acl: SubscriberAcl,
    own: Arc<Catalog>,
    source: Option<RelaySource>,
    /// Whether the last update had stale data, and its index.
    is_old: bool,
    applied_index: u64,
}

/// The copy that updates come from.
struct RelaySource {
    copy: RemoteCatalog,
    changes: BoxStream<'static, SubscriptionUpdate>,
    _pin: SubscriptionPin,
}

impl<F: Fn(&SubscriberAcl) -> Option<RemoteCatalog>> RelayedUpdates<F> {
    async fn next(&mut self) -> Option<SubscriptionUpdate> {
        loop {
            let mut source = match self.source.take() {
                Some(source) => source,
                None => RelaySource::open((self.find_copy)(&self.acl)?, self.key.clone()).await?,
            };
            let change = tokio::select! {
                biased;
                () = self.acl.changed(&self.own) => continue,
                update = source.changes.next() => Some(update?),
                () = tokio::time::sleep(CHECK_INTERVAL) => None,
            };
            let RelaySource { copy, .. } = self.source.insert(source);
            // A subscription that has ended has no age.
            let age = Some(copy.source.age(&self.key)?).filter(|age| *age >= CURRENT_WITHIN);
            let has_aged = std::mem::replace(&mut self.is_old, age.is_some()) != age.is_some();
            let Some(update) = change.or_else(|| has_aged.then(|| current_update(copy, self.key.clone()))) else {
                continue;
            };
            // The copy for other permissions may have got the same data at a lower index.
            self.applied_index = self.applied_index.max(update.applied_index);
            let update = SubscriptionUpdate { applied_index: self.applied_index, since_leader_contact: age, ..update };
            return Some(self.acl.filter(update));
        }
    }
}

impl RelaySource {
    async fn open(copy: RemoteCatalog, key: SubscriptionKey) -> Option<Self> {
        let pin = copy.source.subscribe(key.clone()).await.ok()?;
        Some(Self { changes: follow(copy.catalog.clone(), key, SubscriberAcl::default()), copy, _pin: pin })
    }
}
