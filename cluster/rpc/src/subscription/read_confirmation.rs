//! Makes a read of a subscribed service linearizable, as a follower's is: a server names the current version, and the read
//! waits until the subscription has brought it.
//!
//! A confirmation serves all readers with the same service and token that arrived before it was requested. So however many
//! readers wake together, two requests serve them all.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use usher_catalog::{CatalogState, acl::Secret};
use usher_model::ServiceName;

use super::{SubscriptionContext, SubscriptionUpdate, partial_catalog::SubscriptionProgress};

/// A service, and the token of its readers.
type ReadKey = (ServiceName, Secret);

/// The last request for one: its number, and the version, if a server has named one.
type LastRequest = tokio::sync::Mutex<Option<(u64, Option<Arc<SubscriptionUpdate>>)>>;

#[derive(Default)]
pub(super) struct ReadConfirmations {
    /// An entry lasts as long as it has readers.
    last_requests: Mutex<HashMap<ReadKey, (Arc<LastRequest>, usize)>>,
    /// The number of the next request.
    next_number: AtomicU64,
}

/// Counts as a reader of an entry until it is dropped.
struct WaitingReader<'c> {
    confirmations: &'c ReadConfirmations,
    key: ReadKey,
}

impl Drop for WaitingReader<'_> {
    fn drop(&mut self) {
        let mut last_requests = self.confirmations.last_requests.lock();
        match last_requests.get_mut(&self.key) {
            Some((_, readers @ 2..)) => *readers -= 1,
            _ => _ = last_requests.remove(&self.key),
        }
    }
}

impl ReadConfirmations {
    /// Waits until the catalog has the service with every write that was acknowledged before this call. `None` if no server
    /// confirms that the token may read all of it, or the subscription loses its server.
    pub(super) async fn confirm(&self, context: &SubscriptionContext, name: &ServiceName, token: Secret) -> Option<()> {
        let current = self.current_version(context, name, token).await?;
        let mut progress = context.catalog.watch_progress(&current.key)?;
        loop {
            let SubscriptionProgress { restored, stale_since, .. } = *progress.borrow_and_update();
            if has_version(&context.catalog.published().load(), name, restored, &current) {
                return Some(());
            }
            // The update is on its way while the subscription has its server.
            if stale_since.is_some() {
                return None;
            }
            progress.changed().await.ok()?;
        }
    }

    async fn current_version(
        &self,
        context: &SubscriptionContext,
        name: &ServiceName,
        token: Secret,
    ) -> Option<Arc<SubscriptionUpdate>> {
        let arrival = self.next_number.load(Ordering::SeqCst);
        let key = (name.clone(), token.clone());
        let last = {
            let mut last_requests = self.last_requests.lock();
            let (last, readers) = last_requests.entry(key.clone()).or_default();
            *readers += 1;
            last.clone()
        };
        let _reader = WaitingReader { confirmations: self, key };
        let mut last = last.lock().await;
        if let Some((_, version)) = last.as_ref().filter(|(number, _)| *number >= arrival) {
            return version.clone();
        }
        let number = self.next_number.fetch_add(1, Ordering::SeqCst);
        let server = context.servers.selector.pick()?;
        let response = context.servers.upstream.confirm_service(server, name.clone(), token).await;
        let log =
            |error: &_| tracing::debug!(target: "agent.client", %server, %name, %error, "a read is not confirmed");
        let version = response.inspect_err(log).ok().map(Arc::new);
        *last = Some((number, version.clone()));
        version
    }
}

/// Whether the state has that version of a service, or a later one. `restored` is that of its last update.
fn has_version(state: &CatalogState, name: &str, restored: u64, version: &SubscriptionUpdate) -> bool {
    state.subscription_index(&version.key).is_some_and(|held| {
        held >= version.applied_index || restored == version.restored && state.service_head(name) == version.content
    })
}
