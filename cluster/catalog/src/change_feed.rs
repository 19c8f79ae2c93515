//! Feed of changed services for a follower of all of them. Cheaper than a watch for each service.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::Notify;
use usher_model::{CheckId, FoldedName};

use super::{lease::instance_key, state::CatalogState, watch::ChangeSet};

/// The services that changed since the follower last read the feed.
#[derive(Debug, Default)]
pub struct ServiceChangeFeed {
    pending: Mutex<Option<(ChangedServices, Arc<CatalogState>)>>,
    notify: Notify,
}

/// One batch of changes.
#[derive(Clone, Debug, Default)]
pub struct ChangedServices {
    /// Folded names of changed services.
    pub services: BTreeSet<FoldedName>,
    /// Whether the whole state was replaced, so that single changes are unknown.
    pub everything: bool,
    expired: BTreeMap<FoldedName, CheckId>,
}

impl ChangedServices {
    /// The check or lease that has removed this instance, if one has.
    pub fn expired_check(&self, node: &str, service_id: &str) -> Option<&CheckId> {
        self.expired.get(&instance_key(node, service_id))
    }
}

impl ServiceChangeFeed {
    /// Adds the changes that have led to `state`.
    pub(super) fn record(&self, changes: &ChangeSet, state: &Arc<CatalogState>) {
        if !changes.is_everything() && changes.services().next().is_none() {
            return;
        }
        let mut pending = self.pending.lock();
        let mut changed = pending.take().map_or_default(|(changed, _)| changed);
        changed.everything |= changes.is_everything();
        changed.services.extend(changes.services().cloned());
        for removal in &changes.expired {
            changed.expired.insert(instance_key(&removal.node, &removal.service_id), removal.expired_check.clone());
        }
        *pending = Some((changed, state.clone()));
        self.notify.notify_one();
    }

    /// Waits for changes, and returns all since the last call, with the state after the last one.
    pub async fn next(&self) -> (ChangedServices, Arc<CatalogState>) {
        loop {
            let pending = self.pending.lock().take();
            match pending {
                Some(batch) => return batch,
                None => self.notify.notified().await,
            }
        }
    }
}
