//! Limits on the lookups in progress. Dead servers must not hold up external names, nor dead recursors those of the catalog.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use usher_dns_core::lookup::{AsyncLookup, LookupFailure};
use usher_net::dns::upstream::{InflightLimit, LogThrottle};

use crate::recurse::MAX_QUERIES;

/// Maximum number of lookups that wait for servers.
const MAX_SERVER_LOOKUPS: u32 = 1024;
/// Maximum number of tasks for lookups at recursors. Since old ones give way at [`MAX_QUERIES`], only tasks that have not run
/// yet can reach it.
const MAX_RECURSOR_TASKS: u32 = 2 * MAX_QUERIES as u32;

pub(super) struct LookupLimits {
    for_servers: Arc<Semaphore>,
    for_recursors: Arc<Semaphore>,
    recursor_waits: InflightLimit,
    refusal_log: LogThrottle,
}

impl Default for LookupLimits {
    fn default() -> Self {
        Self {
            for_servers: Arc::new(Semaphore::new(MAX_SERVER_LOOKUPS as usize)),
            for_recursors: Arc::new(Semaphore::new(MAX_RECURSOR_TASKS as usize)),
            recursor_waits: InflightLimit::new(MAX_QUERIES, "lookups that wait for recursors"),
            refusal_log: LogThrottle::default(),
        }
    }
}

impl LookupLimits {
    /// A permit for a lookup; `None` if too many of its kind are in progress.
    pub(super) fn permit_for(&self, lookup: &AsyncLookup) -> Option<OwnedSemaphorePermit> {
        let (permits, source) = match lookup {
            AsyncLookup::Forward | AsyncLookup::FollowAlias(_) | AsyncLookup::ResolveNames(_) => {
                (&self.for_recursors, "recursors")
            }
            AsyncLookup::Subscribe(_)
            | AsyncLookup::DiscoverDatacenters
            | AsyncLookup::AskServer
            | AsyncLookup::Update
            | AsyncLookup::CheckTsig => (&self.for_servers, "servers"),
        };
        let permit = permits.clone().try_acquire_owned().ok();
        if permit.is_none()
            && let Some(omitted) = self.refusal_log.admit()
        {
            tracing::warn!(omitted, "too many DNS queries wait for {source}: further ones get SERVFAIL");
        }
        permit
    }

    /// Fails if newer lookups displace this one, so that slow names cannot starve the others.
    pub(super) async fn wait_for_recursors<T>(&self, lookup: impl Future<Output = T>) -> Result<T, LookupFailure> {
        self.recursor_waits.run(lookup).await.ok_or(LookupFailure::TOO_MANY_LOOKUPS)
    }

    /// Waits until all permits are returned.
    pub(super) async fn wait_until_idle(&self) {
        let _for_servers = self.for_servers.acquire_many(MAX_SERVER_LOOKUPS).await;
        let _for_recursors = self.for_recursors.acquire_many(MAX_RECURSOR_TASKS).await;
    }
}
