//! Subscriptions of a client agent. Catalogs in this process stand for the servers.

mod confirmed_reads;
mod leader_loss;
mod permissions;
mod saved_copy;
mod service_names;
mod slow_servers;

use std::{
    assert_matches,
    collections::{HashMap, HashSet, VecDeque},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use usher_catalog::{
    Catalog, CatalogState, ChangeSet, NoServers, RemoteCatalog, SubscriptionSource, Topic,
    acl::Secret,
    command::{Command, Registration},
    proposal::ClusterError,
};
use usher_model::{Service, ServiceName};
use usher_platform::tasks::TaskSet;
use usher_raft::Leadership;

use super::{
    SubscriptionCache, SubscriptionKey, SubscriptionUpdate, UpdateFeed,
    partial_catalog::{PartialCatalog, StoredPart},
    relay_updates,
    server_selector::ServerSelector,
    subscriber_acl::SubscriberAcl,
    update_feed::{current_update, follow, service_version},
    upstream::{PROBE_KEY, SubscriptionUpstream},
    upstream_servers::{ServerTimeouts, UpstreamServers},
};
use crate::message::LeaderPresence;

/// A server: its catalog, and counts of its requests.
#[derive(Default)]
struct Server {
    catalog: Arc<Catalog>,
    state: Mutex<(CatalogState, u64)>,
    /// Ends all subscriptions.
    cut: Notify,
    subscriptions: AtomicUsize,
    /// Whether it refuses subscriptions for lack of room.
    is_full: AtomicBool,
    /// Time until it accepts a subscription.
    delay: Mutex<Duration>,
    /// Time from then until the first update has arrived.
    transfer_time: Mutex<Duration>,
    /// Fetches, except the monitor's.
    fetches: AtomicUsize,
    /// Time since it lost its leader; `None` while it has one.
    silence: Mutex<Option<Duration>>,
}

impl Server {
    fn register(&self, node: &str, service: &str) -> u64 {
        let service = Service { name: service.into(), ..Service::default() };
        let registration = Registration {
            node: node.into(),
            address: "10.0.0.1".to_owned(),
            service: Some(service),
            ..Registration::default()
        };
        self.apply(Command::Register(registration))
    }

    fn apply(&self, command: Command) -> u64 {
        let mut guard = self.state.lock();
        let (state, index) = &mut *guard;
        *index += 1;
        let mut changes = ChangeSet::default();
        state.apply(*index, command, &mut changes).unwrap();
        state.set_applied_index(*index);
        self.catalog.publish(state.clone(), changes);
        *index
    }

    /// Applies log entries without changes, up to `index`.
    fn advance_to(&self, index: u64) {
        let mut guard = self.state.lock();
        guard.1 = index;
        guard.0.set_applied_index(index);
        self.catalog.publish(guard.0.clone(), ChangeSet::default());
    }
}

/// The servers of a cluster, used in turn unless they are down.
#[derive(Default)]
struct Cluster {
    /// The server to which the agent is due to move.
    next: Mutex<Option<SocketAddr>>,
    servers: Mutex<HashMap<SocketAddr, Arc<Server>>>,
    order: Mutex<VecDeque<SocketAddr>>,
    down: Mutex<HashSet<SocketAddr>>,
    /// Servers that do not respond to subscriptions.
    mute: Mutex<HashSet<SocketAddr>>,
    alive: watch::Sender<Vec<SocketAddr>>,
    other_agents: usize,
    /// Requests of all kinds, whether or not they reach a server.
    requests: AtomicUsize,
}

fn address(number: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, number], 8300))
}

impl Cluster {
    fn add(&self, number: u8) -> Arc<Server> {
        let server = Arc::new(Server::default());
        self.servers.lock().insert(address(number), server.clone());
        self.order.lock().push_back(address(number));
        server
    }

    /// The server, if it is up.
    fn reach(&self, server: SocketAddr) -> Result<Arc<Server>, ClusterError> {
        self.requests.fetch_add(1, Ordering::SeqCst);
        let unreachable = || ClusterError::unreachable(server, "down".to_owned());
        if self.down.lock().contains(&server) {
            return Err(unreachable());
        }
        self.servers.lock().get(&server).cloned().ok_or_else(unreachable)
    }

    fn kill(&self, number: u8) {
        self.down.lock().insert(address(number));
        self.servers.lock()[&address(number)].cut.notify_waiters();
    }

    fn revive(&self, number: u8) {
        self.down.lock().remove(&address(number));
    }
}

impl ServerSelector for Cluster {
    fn pick(&self) -> Option<SocketAddr> {
        self.order.lock().front().copied()
    }

    fn has_alive(&self) -> bool {
        self.pick().is_some()
    }

    fn agent_count(&self) -> usize {
        self.other_agents + 1
    }

    fn notify_failed(&self, server: SocketAddr) {
        let mut order = self.order.lock();
        order.retain(|known| *known != server);
        order.push_back(server);
    }

    fn draw_next(&self) -> Option<SocketAddr> {
        self.next.lock().take()
    }

    fn prefer(&self, server: SocketAddr) {
        let mut order = self.order.lock();
        order.retain(|known| *known != server);
        order.push_front(server);
    }

    fn watch_alive(&self) -> BoxStream<'static, Vec<SocketAddr>> {
        let alive = self.alive.subscribe();
        stream::unfold((alive, true), async |(mut alive, first)| {
            if !first {
                alive.changed().await.ok()?;
            }
            let now = alive.borrow_and_update().clone();
            Some((now, (alive, false)))
        })
        .boxed()
    }
}

impl SubscriptionUpstream for Cluster {
    fn subscribe(
        &self,
        address: SocketAddr,
        key: SubscriptionKey,
        _held: Option<super::SubscriptionSnapshot>,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<SubscriptionUpdate, ClusterError>>, ClusterError>> {
        async move {
            let server = self.reach(address)?;
            server.subscriptions.fetch_add(1, Ordering::SeqCst);
            if server.is_full.load(Ordering::SeqCst) {
                return Err(ClusterError::Busy);
            }
            if self.mute.lock().contains(&address) {
                return std::future::pending().await;
            }
            let delay = *server.delay.lock();
            tokio::time::sleep(delay).await;
            let updates = follow(server.catalog.clone(), key, SubscriberAcl::default()).map(Ok);
            let transfer = stream::once(tokio::time::sleep(*server.transfer_time.lock()));
            let updates = transfer.filter_map(async |()| None).chain(updates);
            let cut = stream::once(async move {
                server.cut.notified().await;
                Err(ClusterError::lost(address, "cut".to_owned()))
            });
            Ok(stream::select(updates, cut).boxed())
        }
        .boxed()
    }

    fn confirm_service(
        &self,
        address: SocketAddr,
        name: ServiceName,
        _: Secret,
    ) -> BoxFuture<'_, Result<SubscriptionUpdate, ClusterError>> {
        async move {
            let server = self.reach(address)?;
            server.fetches.fetch_add(1, Ordering::SeqCst);
            let version = service_version(&server.catalog.load(), &name);
            tokio::time::sleep(Duration::from_millis(10)).await;
            Ok(version)
        }
        .boxed()
    }

    fn fetch(
        &self,
        address: SocketAddr,
        key: SubscriptionKey,
        at_least: u64,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<SubscriptionUpdate, ClusterError>> {
        async move {
            let server = self.reach(address)?;
            server.fetches.fetch_add(usize::from(key != PROBE_KEY), Ordering::SeqCst);
            let reached = tokio::time::timeout(deadline, server.catalog.wait_for_index(at_least)).await;
            reached.map_err(|_| ClusterError::deadline(address))?;
            Ok(current_update(&server.catalog, key))
        }
        .boxed()
    }

    fn progress(&self, address: SocketAddr, _: Option<u64>) -> BoxFuture<'_, Result<SubscriptionUpdate, ClusterError>> {
        self.fetch(address, PROBE_KEY, 0, Duration::from_secs(1))
    }

    fn leader_presence(&self, address: SocketAddr, _: Duration) -> BoxFuture<'_, Result<LeaderPresence, ClusterError>> {
        async move {
            let silence = *self.reach(address)?.silence.lock();
            Ok(silence.map_or(LeaderPresence::Present, LeaderPresence::AbsentFor))
        }
        .boxed()
    }
}

/// A client agent.
struct Client {
    cluster: Arc<Cluster>,
    catalog: Arc<Catalog>,
    cache: Arc<SubscriptionCache>,
    tasks: TaskSet,
    stop: CancellationToken,
}

impl Client {
    fn of(cluster: Cluster) -> Self {
        let (tasks, stop, catalog) = (TaskSet::default(), CancellationToken::new(), Arc::new(Catalog::partial()));
        let cluster = Arc::new(cluster);
        let partial = PartialCatalog::new(catalog.clone(), "Own", Arc::default(), false);
        let mut servers = UpstreamServers::new(cluster.clone(), cluster.clone(), ServerTimeouts::LOCAL);
        servers.move_position = 1.0;
        let cache = SubscriptionCache::start(partial, servers, &tasks, &stop);
        Self { cluster, catalog, cache, tasks, stop }
    }

    async fn subscribe_to(&self, service: &str) -> Result<(), NoServers> {
        self.cache.subscribe(SubscriptionKey::service(service)).await.map(drop)
    }

    fn instances(&self, service: &str) -> Option<usize> {
        let state = self.catalog.state();
        Some(state.service_entry(service).loaded().ok()?.map_or(0, |entry| entry.instances.len()))
    }

    /// Waits until the client has this many instances. The test clock advances by itself.
    async fn wait_for_instances(&self, service: &str, instances: Option<usize>) {
        let mut watch = self.catalog.watch(Topic::Service(service.into()));
        let waiting = async {
            while self.instances(service) != instances {
                watch.changed().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), waiting).await.expect("shown in time");
    }

    async fn end(self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_without_room_for_a_subscription_is_polled() {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    server.is_full.store(true, Ordering::SeqCst);
    server.register("n1", "web");
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    assert_eq!(client.instances("web"), Some(1));
    server.register("n2", "web");
    client.wait_for_instances("web", Some(2)).await;
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_first_query_subscribes_and_changes_follow() {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    server.register("n1", "web");
    let client = Client::of(cluster);
    assert_eq!(client.instances("web"), None);
    client.subscribe_to("WEB").await.unwrap();
    assert_eq!(client.instances("web"), Some(1));
    client.subscribe_to("web").await.unwrap();
    server.register("n2", "web");
    client.wait_for_instances("web", Some(2)).await;
    assert_eq!(server.subscriptions.load(Ordering::SeqCst), 1, "one for all");
    assert_eq!(client.cache.age(&SubscriptionKey::service("web")), Some(Duration::ZERO));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_missing_name_is_subscribed_too() {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    let client = Client::of(cluster);
    client.subscribe_to("later").await.unwrap();
    assert_eq!(client.instances("later"), Some(0));
    server.register("n1", "later");
    client.wait_for_instances("later", Some(1)).await;
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_queries_share_a_subscription() {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    let client = Client::of(cluster);
    let all = futures_util::future::join_all((0..100).map(|_| client.subscribe_to("web"))).await;
    assert!(all.iter().all(Result::is_ok));
    assert_eq!(server.subscriptions.load(Ordering::SeqCst), 1);
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn after_the_loss_of_a_server_data_stays_and_another_one_updates_it() {
    let cluster = Cluster::default();
    let (first, second) = (cluster.add(1), cluster.add(2));
    first.register("n1", "web");
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    // The second server lags behind the client's data.
    client.cluster.kill(1);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(client.instances("web"), Some(1), "what is newer stays");
    assert_eq!(second.subscriptions.load(Ordering::SeqCst), 1);
    second.register("n1", "web");
    second.register("n2", "web");
    client.wait_for_instances("web", Some(2)).await;
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn without_any_server_old_answers_are_kept_and_their_age_is_known() {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    server.register("n1", "web");
    let client = Client::of(cluster);
    let key = SubscriptionKey::service("web");
    assert_eq!(client.cache.age(&key), None);
    client.subscribe_to("web").await.unwrap();
    client.cluster.kill(1);
    tokio::time::sleep(Duration::from_secs(100)).await;
    client.subscribe_to("web").await.unwrap();
    assert_eq!(client.instances("web"), Some(1));
    let age = client.cache.age(&key).unwrap();
    assert!(age >= Duration::from_secs(99) && age <= Duration::from_secs(101), "{age:?}");
    assert_eq!(client.subscribe_to("other").await, Err(NoServers), "what is not known cannot be answered");
    client.cluster.revive(1);
    server.register("n2", "web");
    client.wait_for_instances("web", Some(2)).await;
    assert_eq!(client.cache.age(&key), Some(Duration::ZERO));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_is_replaced_by_another() {
    let cluster = Cluster::default();
    let (_mute, second) = (cluster.add(1), cluster.add(2));
    cluster.mute.lock().insert(address(1));
    second.register("n1", "web");
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    assert_eq!(client.instances("web"), Some(1));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_server_that_gossip_has_as_failed_is_left() {
    let cluster = Cluster::default();
    let (first, second) = (cluster.add(1), cluster.add(2));
    first.register("n1", "web");
    second.register("n1", "web");
    cluster.alive.send_replace(vec![address(2), address(1)]);
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    second.register("n2", "web");
    client.cluster.alive.send_replace(vec![address(1)]);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(client.instances("web"), Some(1), "the first is asked, and lives");
    client.cluster.alive.send_replace(vec![address(2)]);
    client.wait_for_instances("web", Some(2)).await;
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn servers_with_another_history_win_in_the_end() {
    let cluster = Cluster::default();
    let (first, second) = (cluster.add(1), cluster.add(2));
    (0..50).for_each(|_| _ = first.register("n1", "web"));
    let client = Client::of(cluster);
    first.advance_to(100);
    client.subscribe_to("web").await.unwrap();
    client.cluster.kill(1);
    second.register("m1", "web");
    second.register("m2", "web");
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(client.instances("web"), Some(1), "it may be only late");
    client.wait_for_instances("web", Some(2)).await;
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_stored_part_is_not_replaced_by_older_data() {
    let cluster = Cluster::default();
    let (current, late) = (cluster.add(1), cluster.add(2));
    late.register("n1", "web");
    current.register("n1", "web");
    let applied_index = current.register("n2", "web");
    (1..=2).for_each(|number| cluster.kill(number));
    let (client, key) = (Client::of(cluster), SubscriptionKey::service("web"));
    client.cache.start_subscription(&key);
    let content = current.catalog.state().subscription_snapshot(&key);
    client.cache.context.catalog.fall_back(vec![StoredPart { key, content, applied_index, age: Duration::ZERO }]);
    client.cluster.revive(2);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(client.instances("web"), Some(2));
    late.register("n2", "web");
    late.register("n3", "web");
    client.wait_for_instances("web", Some(3)).await;
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn only_unused_subscriptions_end() {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    for service in ["idle", "read", "waited"] {
        server.register("n1", service);
    }
    let client = Client::of(cluster);
    for service in ["idle", "read", "absent"] {
        client.subscribe_to(service).await.unwrap();
    }
    let pin = client.cache.subscribe(SubscriptionKey::service("waited")).await.unwrap();
    for _ in 0..15 {
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(client.instances("read"), Some(1));
    }
    let holds = |client: &Client, service: &str| client.catalog.state().service_entry(service).is_found();
    assert!(!holds(&client, "idle") && holds(&client, "read") && holds(&client, "waited"));
    assert_eq!(client.cache.subscription_count(), 2);
    drop(pin);
    tokio::time::sleep(Duration::from_secs(1000)).await;
    assert_eq!(client.cache.subscription_count(), 0);
    client.subscribe_to("idle").await.unwrap();
    assert_eq!(client.instances("idle"), Some(1), "and it comes again when asked for");
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn random_names_do_not_evict_used_subscriptions() {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    server.register("n1", "web");
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    for number in 0..5000 {
        client.subscribe_to(&format!("invented-{number}")).await.unwrap();
    }
    assert!(client.cache.subscription_count() <= 4096);
    assert_eq!(client.instances("web"), Some(1));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_list_of_names_outlasts_a_full_cache() {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    let names = Vec::from_iter((0..4200).map(|number| format!("n{number}")));
    for node in &names {
        server.register(node, "web");
    }
    let client = Client::of(cluster);
    client.cache.subscribe(SubscriptionKey::Services).await.unwrap();
    // After a sweep it is the least recently used.
    tokio::time::sleep(Duration::from_secs(180)).await;
    for node in &names {
        client.cache.subscribe(SubscriptionKey::node(node)).await.unwrap();
    }
    assert!(client.cache.subscription_count() <= 4096);
    assert!(client.cache.age(&SubscriptionKey::Services).is_some());
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn subscriptions_with_a_waiting_reader_are_not_evicted() {
    let cluster = Cluster::default();
    cluster.add(1);
    let client = Client::of(cluster);
    let keys = Vec::from_iter((0..4400).map(|number| SubscriptionKey::node(&format!("followed-{number}"))));
    let mut pins = Vec::new();
    for key in &keys {
        pins.push(client.cache.subscribe(key.clone()).await.unwrap());
    }
    assert!(keys.iter().all(|key| client.cache.age(key).is_some()));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_relayed_stream_ends_with_the_subscription_that_it_reads() {
    let cluster = Cluster::default();
    cluster.add(1).register("n1", "web");
    let cluster = Arc::new(cluster);
    let catalog = Arc::new(Catalog::partial());
    let tasks = TaskSet::default();
    let stop = CancellationToken::new();
    let partial = PartialCatalog::new(catalog.clone(), "", Arc::default(), true);
    let servers = UpstreamServers::new(cluster.clone(), cluster, ServerTimeouts::REMOTE);
    let copy = RemoteCatalog { catalog, source: SubscriptionCache::start(partial, servers, &tasks, &stop) };
    let key = SubscriptionKey::service("web");
    let mut updates = relay_updates(move |_| Some(copy.clone()), key, SubscriberAcl::default(), Arc::default());
    assert_eq!(updates.next().await.unwrap().content.item_count(), 1);
    stop.cancel();
    assert!(tokio::time::timeout(Duration::from_secs(60), updates.next()).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn the_own_node_shows_what_was_written() {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    let client = Client::of(cluster);
    let index = server.register("own", "web");
    client.cache.record_write(client.cache.writes(), index + 1);
    client.cache.refresh_own_node(index).await.unwrap();
    let node = || client.catalog.state().node_entry("own").loaded().ok().flatten().map(|entry| entry.services.len());
    assert_eq!(node(), Some(1));
    let fetches = server.fetches.load(Ordering::SeqCst);
    client.cache.refresh_own_node(index).await.unwrap();
    assert_eq!(server.fetches.load(Ordering::SeqCst), fetches, "it is known to be shown");
    client.cache.refresh_own_node(0).await.unwrap();
    assert_eq!(server.fetches.load(Ordering::SeqCst), fetches + 1, "asked for in any case");
    tokio::time::sleep(Duration::from_secs(5000)).await;
    assert_eq!(node(), Some(1), "it stays though nobody reads it");
    client.cluster.kill(1);
    for at_least in [0, index + 1] {
        assert_matches!(client.cache.refresh_own_node(at_least).await, Err(NoServers));
    }
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_indexes_of_a_former_cluster_are_forgotten() {
    let cluster = Cluster::default();
    let old = cluster.add(1);
    old.advance_to(1000);
    let written = old.register("own", "web");
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    let begun = client.cache.writes();
    client.cache.record_write(begun, written);
    client.cluster.kill(1);
    client.cluster.notify_failed(address(1));
    let new = client.cluster.add(2);
    for node in ["n1", "n2"] {
        new.register(node, "web");
    }
    client.cluster.prefer(address(2));
    client.cache.begin_history();
    assert_eq!(client.instances("web"), Some(1), "the data stays while there is no other");
    client.cache.record_write(begun, written + 1);
    let refreshed = client.cache.refresh_own_node(written);
    tokio::time::timeout(Duration::from_secs(2), refreshed).await.expect("soon").unwrap();
    assert!(client.catalog.state().node_entry("own").is_absent());
    tokio::time::sleep(Duration::from_secs(90)).await;
    assert_eq!(client.instances("web"), Some(1), "and until the cluster has accepted the agent");
    assert!(client.cache.age(&SubscriptionKey::service("web")) >= Some(Duration::from_secs(80)));
    client.cache.accept_history();
    client.wait_for_instances("web", Some(2)).await;
    assert_eq!(client.catalog.state().applied_index(), 2);
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_applied_index_follows_without_changes_of_the_data() {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    server.register("n1", "web");
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    server.advance_to(1000);
    tokio::time::timeout(Duration::from_secs(3), client.catalog.wait_for_index(1000)).await.expect("soon");
    client.end().await;
}
