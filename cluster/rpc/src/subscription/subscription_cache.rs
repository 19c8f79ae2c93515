//! The client's side of subscriptions: finds the data of a query, or has it subscribed.
//!
//! ```text
//!   subscribe ─► held already? ─ yes ─► pin
//!              └ no ─► a `subscription_task`, shared by all callers ─► update ─► `partial_catalog` ─► publish
//! ```
//!
//! Readers use the published catalog, and come here only for data that it lacks. If the server is lost its data stays:
//! stale answers are better than none, and [`SubscriptionSource::age`] has their age.
//!
//! A service that does not exist is a subscription like any other, so its creation reaches only the agents that asked for it.
//! An agent that is asked for many of them subscribes to the list of all names, which denies the rest for ten minutes.
//! In a small datacenter every agent has that list, so that it can deny names during an outage, too.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use usher_catalog::{
    Catalog, CatalogState, Freshness, NoServers, SubscriptionPin, SubscriptionSource, acl::Secret, authz::AclResolver,
    proposal::ClusterError,
};
use usher_model::ServiceName;
use usher_platform::{supervisor::restarting, tasks::TaskSet};

use super::{
    SubscriberTokens, SubscriptionContext, SubscriptionKey, SubscriptionUpdate,
    partial_catalog::{ApplyResult, NewSubscription, PartialCatalog, SubscriptionProgress, registered_texts},
    program_rooms::{NoRoom, ProgramRoom},
    read_confirmation::ReadConfirmations,
    saved_rights::SavedRights,
    server_monitor,
    server_selector::ServerSelector,
    service_lists::ServiceLists,
    subscription_task,
    upstream::RpcUpstream,
    upstream_servers::{ServerTimeouts, UpstreamServers},
    write_history::{HistoryWrites, WriteHistory},
};
use crate::ServerConnections;

/// Up to this many agents, a message to each for a new name costs next to nothing.
pub(super) const SMALL_DATACENTER: usize = 128;
/// Interval at which reads are checked.
const SWEEP: Duration = Duration::from_secs(60);
/// Longest time a query waits for a new subscription. Resolvers give up after five seconds.
const SUBSCRIBE_DEADLINE: Duration = Duration::from_secs(4);
/// Longest time that a read of the HTTP API waits for an update from a server that works.
const MAX_TRANSFER_WAIT: Duration = Duration::from_mins(5);
/// Time limit for one server's response, so that another can be tried.
const FETCH_DEADLINE: Duration = Duration::from_secs(2);
/// Pause between attempts of a fetch.
const FETCH_PAUSE: Duration = Duration::from_millis(50);

/// Longest time that a sync of the local registrations waits for a server.
const REFRESH_DEADLINE: Duration = Duration::from_secs(7);

/// Dependencies of the cache for the agent's own datacenter.
pub struct LocalCacheOptions<'a> {
    /// Name of the agent's node.
    pub own_node: &'a str,
    pub cluster_id: watch::Receiver<Option<String>>,
    /// The partial catalog to fill and publish.
    pub catalog: Arc<Catalog>,
    pub connections: ServerConnections,
    pub servers: Arc<dyn ServerSelector>,
    pub acl_resolver: Arc<AclResolver>,
}

/// Dependencies of the cache for another datacenter.
pub struct RemoteCacheOptions {
    /// The partial catalog to fill and publish.
    pub catalog: Arc<Catalog>,
    pub connections: ServerConnections,
    pub servers: Arc<dyn ServerSelector>,
    /// The datacenter's name, if `servers` are those of this one and relay its catalog.
    pub through: Option<Arc<str>>,
    pub tokens: SubscriberTokens,
    pub acl_resolver: Arc<AclResolver>,
}

/// The subscriptions of an agent to one datacenter.
pub struct SubscriptionCache {
    pub(super) context: Arc<SubscriptionContext>,
    pub(super) saved_rights: SavedRights,
    pub service_lists: ServiceLists,
    confirmations: ReadConfirmations,
    /// Held during a fetch, so that concurrent callers share its result.
    fetching: tokio::sync::Mutex<()>,
    tasks: TaskSet,
    stop: CancellationToken,
}

impl SubscriptionCache {
    /// Fills the partial catalog by subscriptions, and maintains them until `stop`.
    pub fn new(options: LocalCacheOptions<'_>, tasks: &TaskSet, stop: &CancellationToken) -> Arc<Self> {
        let LocalCacheOptions { own_node, cluster_id, catalog, connections, servers, acl_resolver } = options;
        let tokens = SubscriberTokens::Own(acl_resolver.clone());
        let upstream = Arc::new(RpcUpstream { connections, relayed: None, tokens, cluster_id: Some(cluster_id) });
        let catalog = PartialCatalog::new(catalog, own_node, acl_resolver, false);
        let cache = Self::start(catalog, UpstreamServers::new(servers, upstream, ServerTimeouts::LOCAL), tasks, stop);
        cache.start_subscription(&registered_texts());
        tasks.spawn_until(stop, restarting("service-names", Arc::clone(&cache), Self::keep_names_while_small));
        cache
    }

    /// [`SubscriptionCache::new`] for another datacenter, where this agent has no node.
    pub fn for_remote(options: RemoteCacheOptions, tasks: &TaskSet, stop: &CancellationToken) -> Arc<Self> {
        let RemoteCacheOptions { catalog, connections, servers, through, tokens, acl_resolver } = options;
        let upstream = Arc::new(RpcUpstream { connections, relayed: through, tokens, cluster_id: None });
        let catalog = PartialCatalog::new(catalog, "", acl_resolver, true);
        Self::start(catalog, UpstreamServers::new(servers, upstream, ServerTimeouts::REMOTE), tasks, stop)
    }

    pub(super) fn start(
        catalog: PartialCatalog,
        servers: UpstreamServers,
        tasks: &TaskSet,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let context = Arc::new(SubscriptionContext { catalog, servers, writes: WriteHistory::default() });
        let cache = Arc::new(Self {
            context: Arc::clone(&context),
            saved_rights: SavedRights::default(),
            service_lists: ServiceLists::default(),
            confirmations: ReadConfirmations::default(),
            fetching: tokio::sync::Mutex::new(()),
            tasks: tasks.clone(),
            stop: stop.clone(),
        });
        tasks.spawn_until(stop, restarting("subscription-sweep", Arc::clone(&context), keep_swept));
        let track_alive = |context: Arc<SubscriptionContext>| async move { context.servers.track_alive().await };
        tasks.spawn_until(stop, restarting("upstream-servers", Arc::clone(&context), track_alive));
        tasks.spawn_until(stop, restarting("server-monitor", context, server_monitor::run));
        cache
    }

    /// Keeps the list of all names in use while the datacenter is small. Its size is known once a server is.
    pub(super) async fn keep_names_while_small(self: Arc<Self>) {
        let servers = &self.context.servers;
        loop {
            servers.wait_for_server(SWEEP).await;
            if servers.selector.agent_count() <= SMALL_DATACENTER {
                self.start_subscription(&SubscriptionKey::Services);
            }
            tokio::time::sleep(SWEEP).await;
        }
    }

    /// Forgets the indexes of the servers known so far, as those of another cluster take their place. The data stays
    /// until [`Self::accept_history`].
    pub fn begin_history(&self) {
        self.context.catalog.keep_former_data();
        self.context.writes.begin_next();
    }

    /// Lets the data of the new servers replace that of the former ones, whatever its index.
    pub fn accept_history(&self) {
        self.context.catalog.release_former_data();
    }

    /// Whether the data is that of a former cluster, and stays.
    pub fn keeps_former_data(&self) -> bool {
        self.context.catalog.keeps_former_data()
    }

    /// Reads the data of `key` from a server, without caching it.
    pub async fn fetch_uncached(
        &self,
        server: SocketAddr,
        key: SubscriptionKey,
    ) -> Result<SubscriptionUpdate, ClusterError> {
        self.context.servers.upstream.fetch(server, key, 0, FETCH_DEADLINE).await
    }

    /// The shortest pause before another request to servers that have failed `since` then.
    pub fn outage_pause(&self, since: Instant) -> Duration {
        self.context.servers.outage_pause(Some(since))
    }

    /// Time since the parts that this agent always has were last known to be current; `None` before it has any.
    pub fn copy_age(&self) -> Option<Duration> {
        self.age(self.context.catalog.own_node()).max(self.age(&registered_texts()))
    }

    /// Whether one of these parts has lost its server, and has yet to try another. Until then their age proves no outage.
    pub fn is_moving(&self) -> bool {
        let catalog = &self.context.catalog;
        [catalog.own_node(), &registered_texts()]
            .into_iter()
            .filter_map(|key| catalog.progress(key))
            .any(|it| it.is_moving)
    }

    /// The age of the oldest of all parts that it has.
    pub fn max_age(&self) -> Duration {
        let SubscriptionContext { catalog, servers, .. } = &*self.context;
        let since = catalog.first_stale_since().into_iter().chain(servers.leaderless_since()).min();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Waits until the agent has left `server` for one that works.
    pub async fn wait_until_abandoned(&self, server: SocketAddr) {
        self.context.servers.wait_until_abandoned(server).await;
    }

    /// The writes so far. A write that begins now belongs to their history.
    pub fn writes(&self) -> HistoryWrites {
        self.context.writes.current()
    }

    /// Records a write that began at `begun`.
    pub fn record_write(&self, begun: HistoryWrites, index: u64) {
        self.context.writes.record(begun, index);
    }

    /// Waits until the own node is as of log entry `at_least` or later, and fetches it from a server if needed; with 0
    /// always. Waits some seconds for a server that responds. An index beyond this agent's last write is one of an
    /// earlier history.
    pub async fn refresh_own_node(&self, at_least: u64) -> Result<(), NoServers> {
        let at_least = at_least.min(self.writes().last_index);
        tokio::time::timeout(REFRESH_DEADLINE, self.fetch_own_node(at_least)).await.map_err(|_| NoServers)
    }

    async fn fetch_own_node(&self, at_least: u64) {
        let _guard = self.fetching.lock().await;
        let SubscriptionContext { catalog, servers, .. } = &*self.context;
        let own_node = catalog.own_node();
        let is_shown =
            |state: &CatalogState| at_least > 0 && state.subscription_index(own_node).is_some_and(|it| it >= at_least);
        self.start_subscription(own_node);
        let mut failing_since = None;
        while !is_shown(&catalog.published().load()) {
            if let Some(server) = servers.selector.pick() {
                match servers.upstream.fetch(server, own_node.clone(), at_least, FETCH_DEADLINE).await {
                    Ok(update) => {
                        let is_new_enough = update.applied_index >= at_least;
                        if catalog.apply(update, false) != ApplyResult::Unsubscribed && is_new_enough {
                            return;
                        }
                        // The subscription ended meanwhile, or the server responded with an older index than requested.
                        self.start_subscription(own_node);
                    }
                    Err(error) => {
                        tracing::debug!(target: "agent.client", %server, %error, "cannot fetch this agent's node");
                        servers.selector.notify_failed(server);
                        failing_since.get_or_insert_with(Instant::now);
                    }
                }
            } else {
                servers.wait_for_server(FETCH_DEADLINE).await;
            }
            tokio::time::sleep(FETCH_PAUSE.max(servers.outage_pause(failing_since))).await;
        }
    }

    /// Subscribes to a service, and fetches it as of log entry `at_least` without waiting for the subscription.
    pub async fn refresh_service(&self, name: &str, at_least: u64) -> Result<(), ClusterError> {
        let SubscriptionContext { catalog, servers, .. } = &*self.context;
        let key = SubscriptionKey::service(name);
        let server = servers.selector.pick().ok_or(ClusterError::NoLeader)?;
        let at_least = at_least.min(self.writes().last_index);
        self.start_subscription(&key);
        catalog.apply(servers.upstream.fetch(server, key, at_least, FETCH_DEADLINE).await?, false);
        Ok(())
    }

    /// Starts a subscription unless there is one. Returns its progress.
    pub(super) fn start_subscription(&self, key: &SubscriptionKey) -> watch::Receiver<SubscriptionProgress> {
        let (progress, new) = self.context.catalog.begin(key, &self.stop);
        self.spawn_subscription(key, new);
        progress
    }

    /// Starts a subscription for a read of the HTTP API unless there is one.
    pub fn start_for_program(&self, key: &SubscriptionKey, room: ProgramRoom) -> Result<(), NoRoom> {
        self.spawn_subscription(key, self.context.catalog.begin_for_program(key, room, &self.stop)?);
        Ok(())
    }

    fn spawn_subscription(&self, key: &SubscriptionKey, new: Option<NewSubscription>) {
        if let Some(new) = new {
            let state = (Arc::clone(&self.context), key.clone(), new);
            let run = |(context, key, new)| subscription_task::run(context, key, new);
            self.tasks.spawn(restarting("subscription", state, run));
        }
    }

    /// Whether the data of `key` is a service with all of its instances, whatever this agent's tokens may read.
    pub fn is_whole(&self, key: &SubscriptionKey) -> bool {
        self.context.catalog.progress(key).is_some_and(|progress| progress.is_whole)
    }

    /// Waits while [`Self::is_whole`] holds.
    pub async fn wait_while_whole(&self, key: &SubscriptionKey) {
        if let Some(mut progress) = self.context.catalog.watch_progress(key) {
            let _has_ended = progress.wait_for(|progress| !progress.is_whole).await.is_err();
        }
    }

    /// Waits until a subscribed service has every write that was acknowledged before this call. Returns whether it has, and
    /// a server lets the token read all of it.
    pub async fn confirm(&self, name: &ServiceName, token: Secret) -> bool {
        self.while_running(self.confirmations.confirm(&self.context, name, token)).await.is_some()
    }

    /// Waits for the first data of a subscription, unless a server fails to send it. Pins the data if it is current and
    /// [whole](Self::is_whole).
    pub async fn pin_whole(&self, key: &SubscriptionKey) -> Option<SubscriptionPin> {
        let catalog = &self.context.catalog;
        let mut progress = catalog.watch_progress(key)?;
        let settled =
            async { progress.wait_for(|it| it.filled || it.stale_since.is_some()).await.ok().map(|it| it.is_whole) };
        let is_usable = self.while_running(settled).await? && self.age(key) == Some(Duration::ZERO);
        is_usable.then(|| catalog.published().load().pin_subscription(key))?
    }

    /// Waits for data that a server is sending. A reader that turned to the servers instead would only add to the link's load.
    async fn while_running<T>(&self, transfer: impl Future<Output = Option<T>>) -> Option<T> {
        self.stop.run_until_cancelled(tokio::time::timeout(MAX_TRANSFER_WAIT, transfer)).await?.ok()?
    }

    /// Publishes the permissions that a token had before the restart, since no server sends them.
    fn pin_saved_rights(&self, key: &SubscriptionKey) -> Result<SubscriptionPin, NoServers> {
        if let Some(part) = self.saved_rights.take(key) {
            self.start_subscription(key);
            self.context.catalog.fall_back(vec![part]);
        }
        self.context.catalog.published().load().pin_subscription(key).ok_or(NoServers)
    }

    /// Number of subscriptions.
    pub fn subscription_count(&self) -> usize {
        self.context.catalog.subscription_count()
    }
}

async fn keep_swept(context: Arc<SubscriptionContext>) {
    loop {
        tokio::time::sleep(SWEEP).await;
        context.catalog.sweep();
    }
}

impl SubscriptionSource for SubscriptionCache {
    fn subscribe(&self, key: SubscriptionKey) -> BoxFuture<'_, Result<SubscriptionPin, NoServers>> {
        async move {
            let SubscriptionContext { catalog, servers, .. } = &*self.context;
            if let Some(pin) = catalog.published().load().pin_subscription(&key) {
                return Ok(pin);
            }
            if catalog.keeps_former_data()
                && let Ok(pin) = self.pin_saved_rights(&key)
            {
                return Ok(pin);
            }
            let is_cut_off = catalog.published().freshness().is_cut_off();
            if is_cut_off || !servers.timeouts.waits_for_server && !servers.selector.has_alive() {
                return self.pin_saved_rights(&key);
            }
            let mut progress = self.start_subscription(&key);
            tokio::select! {
                _ended = progress.wait_for(|progress| progress.filled) => {}
                () = catalog.published().wait_until(Freshness::is_cut_off) => {}
                () = self.stop.cancelled() => {}
                () = tokio::time::sleep(SUBSCRIBE_DEADLINE) => {}
            }
            catalog.published().load().pin_subscription(&key).map_or_else(|| self.pin_saved_rights(&key), Ok)
        }
        .boxed()
    }

    fn load(&self, key: SubscriptionKey) -> BoxFuture<'_, Result<SubscriptionPin, NoServers>> {
        async move {
            let catalog = &self.context.catalog;
            if let SubscriptionKey::Service(name) = &key
                && catalog.needs_service_names(&key)
            {
                let names = self.subscribe(SubscriptionKey::Services).await?;
                if catalog.published().load().service_entry(name).is_loaded() {
                    return Ok(names);
                }
            }
            self.subscribe(key).await
        }
        .boxed()
    }

    fn age(&self, key: &SubscriptionKey) -> Option<Duration> {
        let progress = self.context.catalog.progress(key).filter(|progress| progress.filled)?;
        let since = progress.stale_since.into_iter().chain(self.context.servers.leaderless_since()).min();
        Some(since.map_or(Duration::ZERO, |since| since.elapsed()))
    }
}
