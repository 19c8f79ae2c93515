//! Feed of changed services for a follower of all of them. Cheaper than a watch for each service.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;
use usher_model::FoldedName;

use super::watch::ChangeSet;

/// The services that changed since the follower last read the feed.
#[derive(Debug, Default)]
pub struct ServiceChangeFeed {
    pending: Mutex<ChangedServices>,
    notify: Notify,
}

/// One batch of changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangedServices {
    /// Folded names of changed services.
    pub services: BTreeSet<FoldedName>,
    /// Whether the whole state was replaced, so that single changes are unknown.
    pub everything: bool,
}

impl ServiceChangeFeed {
    pub(super) fn record(&self, changes: &ChangeSet) {
        let mut changed = self.pending.lock();
        changed.everything |= changes.is_everything();
        let before = changed.services.len();
        changed.services.extend(changes.services().cloned());
        if changed.everything || changed.services.len() > before {
            self.notify.notify_one();
        }
    }

    /// Waits for changes, and returns all since the last call. The state published by then includes them, and may
    /// include later ones, which the next call returns.
    pub async fn next(&self) -> ChangedServices {
        loop {
            let changed = std::mem::take(&mut *self.pending.lock());
            if changed != ChangedServices::default() {
                return changed;
            }
            self.notify.notified().await;
        }
    }
}
