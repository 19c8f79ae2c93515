//! The catalog: registered nodes, services and checks with their health, and everything else the servers agree on.
//!
//! ```text
//!   command ─► CatalogState::apply ─► next state ─► Catalog::publish ─► watchers of changed topics wake
//!                                                      │
//!                                        readers ◄── Catalog::load  (DNS, HTTP, snapshots: a consistent state, no lock)
//! ```
//!
//! [`CatalogState`] is an immutable value that shares structure with earlier versions: a clone is cheap and stays the same
//! for as long as a reader holds it. A single writer (Raft's state machine) builds the next version and publishes it once
//! per batch of log entries. Applying a command needs no I/O, no clock and no randomness. Only readers look at the
//! clock, for tokens and rules that expire.
//!
//! Modules depend downwards, in this order:
//!
//! - Tables. `entry`: nodes, instances and checks prepared for readers, with aggregated health. [`kv`], [`session`],
//!   [`prepared_query`], [`acl`], `rules`, [`autopilot`], [`signing_keys`], `node_coordinates`, [`service_rules`],
//!   `subscription`: the others. [`in_service`]: the instances that get new clients.
//! - `state`: all tables. `table_indexes`, `index_offset`, `tombstones`: the indexes that clients see. `watch`: blocking
//!   queries.
//! - `snapshot`: a state as a sequence of records.
//! - [`command`]: all changes as the log carries them, with [`registration`], [`transaction`] and [`restore`]. `apply`: those
//!   of several tables. `outcome`: their results. `data_growth`: whether a command adds data.
//!   `command_objects`: what it changes. `input_limits`: whether it is too large to be proposed.
//! - [`query`]: reads, a file for each table, and the [`Topic`] that each pairs with.
//! - [`authz`]: the permissions that reads and commands need.
//! - [`condition`]: commands that are refused if the data they rest on has changed. [`lease`]: instances that last only while
//!   they are renewed. [`virtual_node`]: the nodes of instances without an agent.
//! - `change_feed`: changed services. `revision_feed`: states that all servers have in common. `state_diff`: the difference
//!   between two states. `subscription_usage`: whether subscribed data is read. `remote_datacenters`: partial catalogs of
//!   other datacenters.
//! - [`knowledge`]: an old copy, corrected by what the agent knows itself. `known_catalog`: the result.
//!
//! A table has a file of its own and is in three lists: the fields of [`CatalogState`], the changes in
//! [`Command`](command::Command), and the records in [`SnapshotRecord`]. With a new field or variant, the compiler asks for
//! the rest.

#![forbid(unsafe_code)]

pub mod acl;
pub mod acl_rules;
mod apply;
pub mod authz;
pub mod autopilot;
mod change_feed;
pub mod command;
mod command_objects;
pub mod condition;
mod data_growth;
pub mod displaced;
pub mod endpoint;
mod entry;
pub mod fail_open;
mod freshness;
mod host_knowledge;
pub mod in_service;
mod index_offset;
mod input_limits;
pub mod knowledge;
mod known_catalog;
pub mod kv;
pub mod lease;
mod name_ancestors;
mod node_coordinates;
mod outcome;
pub mod prepared_query;
pub mod proposal;
pub mod query;
pub mod registration;
mod remote_datacenters;
pub mod restore;
mod revision_feed;
pub mod rotation;
mod rule_groups;
mod rule_set;
mod rules;
mod secret;
mod service_names;
pub mod service_rules;
pub mod service_verdict;
pub mod session;
pub mod signing_keys;
mod snapshot;
mod snapshot_changes;
mod staged_restore;
mod state;
mod state_diff;
mod subscription;
mod subscription_usage;
mod table_indexes;
#[cfg(test)]
mod tests;
mod tombstones;
pub mod traffic;
pub mod transaction;
pub mod unreported;
pub mod virtual_node;
mod watch;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use arc_swap::{ArcSwap, Guard};
pub use change_feed::{ChangedServices, ServiceChangeFeed};
pub use entry::{
    HostAddress, HostStanding, InstanceChecks, InstanceChunk, InstanceIter, InstanceList, InstanceSubset, ItemChange,
    NodeEntry, ReaderCache, ServiceEntry, ServiceInstance, SortedList, Standing, host_label,
};
pub use freshness::{Backlog, Freshness};
use futures_util::future::BoxFuture;
pub use known_catalog::KnownCatalog;
pub use node_coordinates::{CoordinateEntry, MAX_COORDINATES_PER_COMMAND, Origin};
use parking_lot::Mutex;
pub use query::{AclVersion, Indexed, Lookup, NodeDistances};
pub use remote_datacenters::{PinnedState, RemoteCatalog, RemoteDatacenters};
pub use revision_feed::{Revision, RevisionFeed};
pub use service_names::ServiceNames;
pub use snapshot::{RestoreError, SnapshotRecord};
pub use snapshot_changes::RemovedItems;
pub use state::CatalogState;
pub use state_diff::StateDiff;
pub use subscription::{FilteredItems, QueryResult, SubscriptionKey, SubscriptionSnapshot};
pub use subscription_usage::{SubscriptionPin, SubscriptionUsage};
pub use table_indexes::TableIndexes;
use tokio::sync::watch::{Receiver, Sender};
pub use watch::{ChangeSet, Topic, TopicWatch};

use self::watch::WatchRegistry;

/// The published catalog: an atomic pointer to the newest [`CatalogState`], and the watches on it.
#[derive(Default)]
pub struct Catalog {
    state: ArcSwap<CatalogState>,
    /// The newest published state while readers are kept from it (see [`Catalog::withhold`]).
    withheld: Mutex<Option<CatalogState>>,
    watchers: WatchRegistry,
    applied_index: Sender<u64>,
    /// Whether it holds only what a [`SubscriptionSource`] has fetched.
    is_partial: bool,
    service_changes: OnceLock<Arc<ServiceChangeFeed>>,
    revisions: OnceLock<Arc<RevisionFeed>>,
    /// See [`Catalog::last_revision`].
    last_revision: Sender<Option<u64>>,
    staleness: knowledge::StalenessSlot,
}

/// Fetches data that a partial catalog does not hold.
pub trait SubscriptionSource: Send + Sync + 'static {
    /// Subscribes the catalog to `key`, so that it holds the data and follows its changes. The data may be read once
    /// this returns, and stays while the pin lives. Waits a few seconds at most.
    fn subscribe(&self, key: SubscriptionKey) -> BoxFuture<'_, Result<SubscriptionPin, NoServers>>;

    /// The same for a reader that only repeats a [`Lookup`], which the list of all names may answer instead.
    fn load(&self, key: SubscriptionKey) -> BoxFuture<'_, Result<SubscriptionPin, NoServers>> {
        self.subscribe(key)
    }

    /// Time since the data was last known to equal the servers'; zero while it is followed, `None` if it is not held.
    fn age(&self, key: &SubscriptionKey) -> Option<Duration>;
}

/// No server could be reached for data that a partial catalog does not hold. Clients match the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("No known Consul servers")]
pub struct NoServers;

impl Catalog {
    /// An empty catalog that subscriptions fill.
    pub fn partial() -> Self {
        Self { state: ArcSwap::from_pointee(CatalogState::new_subscribed()), is_partial: true, ..Self::default() }
    }

    /// The newest state, for short reads such as a DNS response.
    pub fn load(&self) -> Guard<Arc<CatalogState>> {
        self.state.load()
    }

    /// The newest state, for readers that hold it longer.
    pub fn state(&self) -> Arc<CatalogState> {
        self.state.load_full()
    }

    /// Makes `next` the state readers see, then wakes the watchers of `changes`. Only the single writer calls it.
    pub fn publish(&self, next: CatalogState, changes: ChangeSet) {
        if changes.is_everything()
            && let Some(revisions) = self.revisions.get()
        {
            revisions.mark_missed();
        }
        if let Some(newest) = &mut *self.withheld.lock() {
            *newest = next;
            return;
        }
        self.replace_state(next, changes);
    }

    /// Hides published states: readers see an empty partial state until [`Catalog::reveal`]. A server that has not
    /// caught up with the log must not report services as missing.
    pub fn withhold(&self) {
        let mut withheld = self.withheld.lock();
        withheld.get_or_insert_default();
        self.state.store(Arc::new(CatalogState::new_subscribed()));
    }

    /// Shows readers the newest published state, and all later ones.
    pub fn reveal(&self) {
        let mut withheld = self.withheld.lock();
        if let Some(newest) = withheld.take() {
            // Under the lock, so that nothing newer is replaced.
            self.replace_state(newest, ChangeSet::everything());
        }
    }

    /// Whether readers have a state to read. It may be empty.
    pub fn is_ready(&self) -> bool {
        self.load().is_complete() || self.is_partial
    }

    fn replace_state(&self, next: CatalogState, changes: ChangeSet) {
        let applied_index = next.applied_index();
        let next = Arc::new(next);
        self.state.store(next.clone());
        if let Some(feed) = self.service_changes.get() {
            feed.record(&changes, &next);
        }
        self.watchers.wake(changes);
        self.applied_index.send_replace(applied_index);
    }

    /// Waits until readers have a state to read and log entry `index` has been applied to it.
    pub async fn wait_for_index(&self, index: u64) {
        let mut applied_index = self.applied_index.subscribe();
        // The sender lives in `self`: the wait cannot fail.
        let _reached = applied_index.wait_for(|applied_index| *applied_index >= index && self.is_ready()).await;
    }

    /// The feed of services that change from now on. There is one feed, for one follower.
    pub fn service_changes(&self) -> Arc<ServiceChangeFeed> {
        self.service_changes.get_or_init(Arc::default).clone()
    }

    /// The feed of revisions from now on; the first is marked soon. There is one feed, for one follower.
    pub fn revisions(&self) -> Arc<RevisionFeed> {
        let revisions = self.revisions.get_or_init(Arc::default).clone();
        self.last_revision.send_replace(Some(0));
        revisions
    }

    /// Passes the state at a revision mark to the feed. Only the single writer calls it.
    pub fn publish_revision(&self, state: &CatalogState) {
        if let Some(revisions) = self.revisions.get() {
            revisions.push(state.clone());
            self.last_revision.send_replace(Some(state.applied_index()));
        }
    }

    /// Log index of the last revision, 0 while the first is awaited; `None` while nobody follows revisions.
    pub fn last_revision(&self) -> Receiver<Option<u64>> {
        self.last_revision.subscribe()
    }

    /// Starts watching `topic`. Start the watch *before* reading the state, so that no change is missed in between.
    pub fn watch(&self, topic: Topic) -> TopicWatch {
        self.watchers.watch(topic)
    }
}
