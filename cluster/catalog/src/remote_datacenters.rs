//! Catalogs of other datacenters. Each is partial and separate: its data never enters the local catalog.

use std::{ops::Deref, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;

use super::{Catalog, NoServers, SubscriptionKey, SubscriptionPin, SubscriptionSource, state::CatalogState};

/// Maximum age of data that counts as current.
const MAX_CURRENT_AGE: Duration = Duration::from_secs(2);

/// The other datacenters, and their partial catalogs.
pub trait RemoteDatacenters: Send + Sync + 'static {
    /// Whether there may be other datacenters.
    fn may_exist(&self) -> bool;

    /// The catalog of the datacenter with that name (lower case), if it is known.
    fn catalog(&self, name: &str) -> Option<RemoteCatalog>;

    /// Names of the datacenters, the nearest first.
    fn names_by_distance(&self) -> Vec<String>;

    /// Whether all datacenters are known. If not, call [`RemoteDatacenters::discover`] first.
    fn are_discovered(&self) -> bool;

    /// Discovers the datacenters. Waits a few seconds at most.
    fn discover(&self) -> BoxFuture<'_, ()>;
}

/// A state of another datacenter's catalog that holds the data of one subscription. The subscription stays while this
/// value lives.
pub struct PinnedState {
    /// The catalog when the data was fetched.
    pub state: Arc<CatalogState>,
    _pin: SubscriptionPin,
}

/// The partial catalog of another datacenter or of the leader, and the source of what it lacks.
#[derive(Clone)]
pub struct RemoteCatalog {
    pub catalog: Arc<Catalog>,
    pub source: Arc<dyn SubscriptionSource>,
}

impl Deref for RemoteCatalog {
    type Target = Catalog;

    fn deref(&self) -> &Catalog {
        &self.catalog
    }
}

impl RemoteCatalog {
    /// Whether the data of a subscription equals that of the servers, or did within the last two seconds.
    pub fn is_current(&self, key: &SubscriptionKey) -> bool {
        self.source.age(key).is_some_and(|age| age < MAX_CURRENT_AGE)
    }

    /// Subscribes a partial catalog to `key`, and returns its state once the data is current.
    pub async fn fetch_current(&self, key: SubscriptionKey) -> Result<PinnedState, NoServers> {
        let pin = self.source.subscribe(key.clone()).await?;
        if !self.is_current(&key) {
            return Err(NoServers);
        }
        Ok(PinnedState { state: self.state(), _pin: pin })
    }
}
