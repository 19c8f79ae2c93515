//! The known datacenters, and the route to each.
//!
//! ```text
//!   server:  WAN gossip pool ─► Router: datacenters, distances, servers ─► RPC to their server ports
//!   client:  asks the servers of its own datacenter
//!   both:    RemoteDatacenter ─► partial catalog, filled by subscriptions  ◄── DNS, prepared queries that fail over
//! ```
//!
//! - `known_servers`: the choice of the server to call.
//! - `remote_datacenter`: the route to one other datacenter.
//! - `shared_copies`: a server's copies of it for callers with their own tokens.
//!
//! Each remote datacenter has a catalog of its own. None of its data enters the local one.
//!
//! Servers that gossip has as failed are contacted if there are no others: gossip may notice half a minute late that a
//! link is back.

mod known_servers;
mod remote_datacenter;
mod shared_copies;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use usher_catalog::{Catalog, RemoteCatalog, RemoteDatacenters, authz::AclResolver, proposal::ClusterError};
use usher_gossip::{
    Gossip, PoolCoordinates, ServerKey,
    membership::{Member, MemberList, MemberStatus},
};
use usher_net::transport::AgentTransport;
use usher_platform::tasks::TaskSet;
use usher_rpc::{
    ServerConnections,
    message::{ApiRequest, ApiResponse, RpcRequest, RpcResponse},
    subscription::{SubscriberAcl, SubscriberTokens, server_selector::ServerSelector as _},
};

pub(crate) use self::known_servers::KnownServers;
use self::remote_datacenter::{RemoteCatalogContext, RemoteDatacenter};
use crate::server_member::ServerMember;

/// Interval at which distances are updated.
const DISTANCE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a client agent uses its list of datacenters before it asks again.
const LIST_TTL: Duration = Duration::from_secs(10);
/// Pause before the next request for the list after a failed one.
const LIST_RETRY: Duration = Duration::from_secs(1);
/// Time limit for a server's reply with the list.
const LIST_DEADLINE: Duration = Duration::from_secs(2);

/// Finds the route to a datacenter. Clones share it.
#[derive(Clone)]
pub struct Router(Arc<Inner>);

struct Inner {
    local: Arc<str>,
    /// All datacenters but this one, nearest first.
    others: ArcSwap<Vec<String>>,
    mode: RouteMode,
    remotes: Mutex<BTreeMap<String, Arc<RemoteDatacenter>>>,
    connections: ServerConnections,
    acl_resolver: Arc<AclResolver>,
    /// Threads that serve DNS create routes, too, and they have no runtime.
    runtime: Handle,
    tasks: TaskSet,
    stop: CancellationToken,
}

/// The way other datacenters are reached.
enum RouteMode {
    /// By a server: directly. The members are the servers of all datacenters.
    Directly { members: watch::Sender<Arc<MemberList>>, own_catalog: Arc<Catalog> },
    /// By a client agent: through the servers of its own datacenter.
    Through { servers: KnownServers, list: DatacenterListCache },
}

/// State of the list of datacenters on a client agent.
#[derive(Default)]
struct DatacenterListCache {
    /// When a server last sent the list.
    at: Mutex<Option<Instant>>,
    /// Held during a request for the list, so that concurrent callers share its result. Has the time of the last
    /// request.
    last_request: tokio::sync::Mutex<Option<Instant>>,
}

impl DatacenterListCache {
    fn is_fresh(&self) -> bool {
        self.at.lock().is_some_and(|at| at.elapsed() < LIST_TTL)
    }
}

impl Router {
    /// The router of a server. [`Router::track_wan_pool`] adds the other datacenters.
    pub(crate) fn of_server(
        local: &str,
        own_catalog: Arc<Catalog>,
        transport: AgentTransport,
        acl_resolver: &Arc<AclResolver>,
        tasks: &TaskSet,
        stop: &CancellationToken,
    ) -> Self {
        let mode = RouteMode::Directly { members: watch::Sender::new(Arc::default()), own_catalog };
        Self::new(local, mode, ServerConnections::with_short_timeouts(transport), acl_resolver, tasks, stop)
    }

    /// The router of a client agent, among `members` of its own datacenter.
    pub(crate) fn of_client(
        local: &str,
        members: watch::Receiver<Arc<MemberList>>,
        connections: ServerConnections,
        acl_resolver: &Arc<AclResolver>,
        tasks: &TaskSet,
        stop: &CancellationToken,
    ) -> Self {
        let mode =
            RouteMode::Through { servers: KnownServers::new(members, local), list: DatacenterListCache::default() };
        Self::new(local, mode, connections, acl_resolver, tasks, stop)
    }

    fn new(
        local: &str,
        mode: RouteMode,
        connections: ServerConnections,
        acl_resolver: &Arc<AclResolver>,
        tasks: &TaskSet,
        stop: &CancellationToken,
    ) -> Self {
        Self(Arc::new(Inner {
            local: Arc::from(local.to_ascii_lowercase()),
            others: ArcSwap::default(),
            mode,
            remotes: Mutex::default(),
            connections,
            acl_resolver: acl_resolver.clone(),
            runtime: Handle::current(),
            tasks: tasks.clone(),
            stop: stop.clone(),
        }))
    }

    /// Whether `name` is this datacenter, ignoring case, or empty.
    pub fn is_local(&self, name: &str) -> bool {
        name.is_empty() || name.eq_ignore_ascii_case(&self.0.local)
    }

    /// The name of this datacenter.
    pub fn local(&self) -> &str {
        &self.0.local
    }

    /// All known datacenters: this one, then the others, nearest first.
    pub fn datacenters(&self) -> Vec<String> {
        std::iter::once(self.0.local.to_string()).chain(self.0.others.load().iter().cloned()).collect()
    }

    /// Updates datacenters and distances from the WAN gossip pool, as long as that runs.
    pub(crate) async fn track_wan_pool(self, wan: Gossip) {
        let mut members = wan.watch_members();
        loop {
            let current = members.borrow_and_update().clone();
            let coordinates = wan.coordinates().await;
            self.0.others.store(Arc::new(datacenters_by_distance(&current, &coordinates, &self.0.local)));
            if let RouteMode::Directly { members: known, .. } = &self.0.mode {
                known.send_replace(current);
            }
            if let Ok(Err(_)) = timeout(DISTANCE_INTERVAL, members.changed()).await {
                return;
            }
        }
    }

    /// A partial catalog of another datacenter with all that `acl` may read there, whatever tokens this server has. The `own`
    /// catalog has the tokens.
    pub(crate) fn catalog_for(&self, name: &str, acl: &SubscriberAcl, own: &Arc<Catalog>) -> Option<RemoteCatalog> {
        Some(self.0.remote(name)?.catalog_for(acl, own, &self.0.catalog_context(name)))
    }

    /// Forwards a request of the HTTP API to a server of another datacenter. Servers only.
    pub(crate) async fn forward(&self, name: &str, request: ApiRequest) -> Result<ApiResponse, ClusterError> {
        let remote = self.0.remote(name).ok_or(ClusterError::UnknownDatacenter)?;
        remote.forward(&self.0.connections_to(name), request).await
    }

    /// The keys that verify the signatures of other datacenters' servers, of those that can be reached at once.
    pub(crate) async fn server_keys(&self) -> Vec<ServerKey> {
        let names = self.0.others.load_full();
        let keys = names.iter().map(|name| async move {
            let remote = self.0.remote(name)?;
            remote.server_key(&self.0.connections_to(name)).await
        });
        futures_util::future::join_all(keys).await.into_iter().flatten().collect()
    }

    /// The names of all datacenters, which are discovered first if necessary.
    pub(crate) async fn discovered_datacenters(&self) -> Vec<String> {
        if !self.are_discovered() {
            self.discover().await;
        }
        self.datacenters()
    }
}

/// Names of all datacenters among the members except `local`, by median distance of their servers. One whose servers
/// have all failed is included.
fn datacenters_by_distance(members: &[Member], coordinates: &PoolCoordinates, local: &str) -> Vec<String> {
    let mut distances: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for member in members.iter().filter(|member| member.status != MemberStatus::Left) {
        let Some(server) = ServerMember::of(member) else { continue };
        if server.datacenter == local || server.datacenter.is_empty() {
            continue;
        }
        let coordinate = coordinates.others.iter().find(|(name, _)| *name == member.name);
        let distances = distances.entry(server.datacenter).or_default();
        distances.extend(coordinate.map(|(_, coordinate)| coordinates.own.seconds_to(coordinate)));
    }
    let median = |mut distances: Vec<f64>| {
        distances.sort_unstable_by(f64::total_cmp);
        distances.get(distances.len() / 2).copied().unwrap_or(f64::INFINITY)
    };
    let mut datacenters: Vec<_> = distances.into_iter().map(|(name, distances)| (median(distances), name)).collect();
    datacenters.sort_by(|one, other| one.0.total_cmp(&other.0).then_with(|| one.1.cmp(&other.1)));
    datacenters.into_iter().map(|(_, name)| name).collect()
}

impl Inner {
    /// The route to another datacenter, if there is one of exactly that name.
    fn remote(&self, name: &str) -> Option<Arc<RemoteDatacenter>> {
        if !self.others.load().iter().any(|other| other == name) {
            return None;
        }
        let mut remotes = self.remotes.lock();
        if let Some(remote) = remotes.get(name) {
            return Some(remote.clone());
        }
        let (servers, relayed) = match &self.mode {
            RouteMode::Directly { members, .. } => {
                (KnownServers::new(members.subscribe(), name).including_failed(), false)
            }
            RouteMode::Through { servers, .. } => (servers.with_own_choice(), true),
        };
        let remote = Arc::new(RemoteDatacenter::new(name, servers, relayed));
        remotes.insert(name.to_owned(), remote.clone());
        Some(remote)
    }

    fn catalog_context(&self, name: &str) -> RemoteCatalogContext<'_> {
        let Self { acl_resolver, runtime, tasks, stop, .. } = self;
        let own_tokens = match &self.mode {
            RouteMode::Directly { own_catalog, .. } if acl_resolver.settings().enabled => {
                SubscriberTokens::OwnAndQueries(acl_resolver.clone(), own_catalog.clone())
            }
            _ => SubscriberTokens::Own(acl_resolver.clone()),
        };
        RemoteCatalogContext { connections: self.connections_to(name), own_tokens, acl_resolver, runtime, tasks, stop }
    }

    /// The connections for another datacenter: to its servers, or, on a client agent, to those of its own.
    fn connections_to(&self, name: &str) -> ServerConnections {
        match &self.mode {
            RouteMode::Directly { .. } => self.connections.to_datacenter(name),
            RouteMode::Through { .. } => self.connections.clone(),
        }
    }

    /// Requests the list of datacenters from a server.
    async fn refresh_list(&self, servers: &KnownServers, list: &DatacenterListCache) {
        let mut last_request = list.last_request.lock().await;
        if list.is_fresh() || last_request.is_some_and(|at| at.elapsed() < LIST_RETRY) {
            return;
        }
        *last_request = Some(Instant::now());
        let Some(server) = servers.pick() else { return };
        let uri = "/v1/catalog/datacenters".to_owned();
        let request = ApiRequest { method: "GET".to_owned(), uri, ..ApiRequest::default() };
        let result = self.connections.call(server, &RpcRequest::api(request), LIST_DEADLINE).await;
        let names = match result {
            // Servers of the first version refuse the request, and have no other datacenters.
            Ok(RpcResponse::Api(response)) if response.status == 403 => Some(Vec::new()),
            Ok(RpcResponse::Api(response)) => serde_json::from_slice::<Vec<String>>(&response.body).ok(),
            Ok(_) => None,
            Err(error) => {
                tracing::debug!(target: "agent.client", %server, %error, "cannot request the datacenters");
                servers.notify_failed(server);
                None
            }
        };
        if let Some(mut names) = names {
            names.retain(|name| !name.eq_ignore_ascii_case(&self.local));
            self.others.store(Arc::new(names));
            *list.at.lock() = Some(Instant::now());
        }
    }
}

impl RemoteDatacenters for Router {
    fn may_exist(&self) -> bool {
        !self.are_discovered() || !self.0.others.load().is_empty()
    }

    fn catalog(&self, name: &str) -> Option<RemoteCatalog> {
        Some(self.0.remote(name)?.catalog(&self.0.catalog_context(name)))
    }

    fn names_by_distance(&self) -> Vec<String> {
        self.0.others.load().to_vec()
    }

    fn are_discovered(&self) -> bool {
        match &self.0.mode {
            RouteMode::Directly { .. } => true,
            RouteMode::Through { list, .. } => list.is_fresh(),
        }
    }

    fn discover(&self) -> BoxFuture<'_, ()> {
        async {
            if let RouteMode::Through { servers, list } = &self.0.mode {
                self.0.refresh_list(servers, list).await;
            }
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use usher_gossip::membership::MemberInfo;
    use usher_model::{TagKey, coordinate::Coordinate};

    use super::*;

    fn server(name: &str, datacenter: &str, status: MemberStatus) -> Member {
        let tags = [(TagKey::Role, "consul"), (TagKey::Datacenter, datacenter), (TagKey::ServerPort, "8300")];
        Member::from(MemberInfo {
            name: format!("{name}.{datacenter}"),
            address: [10, 0, 0, 1].into(),
            port: 8302,
            tags: tags.into_iter().collect(),
            status,
        })
    }

    fn at(milliseconds: f64) -> Coordinate {
        let mut coordinate = Coordinate::default();
        coordinate.vec[0] = milliseconds / 1e3;
        coordinate
    }

    #[test]
    fn the_nearest_come_first_and_those_that_failed_are_still_there() {
        use MemberStatus::{Alive, Failed, Left};
        let members = [
            server("a", "dc1", Alive),
            server("b", "far", Alive),
            server("c", "far", Failed),
            server("d", "near", Failed),
            server("e", "never-met", Alive),
            server("f", "gone", Left),
        ];
        let places = [("b.far", 90.0), ("c.far", 2.0), ("d.near", 20.0)];
        let others = places.map(|(name, place)| (name.to_owned(), at(place))).to_vec();
        let coordinates = PoolCoordinates { own: at(0.0), others, ..PoolCoordinates::default() };
        assert_eq!(datacenters_by_distance(&members, &coordinates, "dc1"), ["near", "far", "never-met"]);
    }

    #[tokio::test]
    async fn the_router_knows_its_own_datacenter() {
        let (tasks, stop) = (TaskSet::default(), CancellationToken::new());
        let router =
            Router::of_server("DC1", Arc::default(), AgentTransport::default(), &Arc::default(), &tasks, &stop);
        for (datacenter, expected) in [("", true), ("dc1", true), ("Dc1", true), ("dc2", false)] {
            assert_eq!(router.is_local(datacenter), expected, "{datacenter}");
        }
        assert_eq!((router.datacenters(), router.may_exist()), (vec!["dc1".to_owned()], false));
        assert!(router.catalog("dc2").is_none());
        assert_eq!(ClusterError::UnknownDatacenter.to_string(), "No path to datacenter");
    }
}
