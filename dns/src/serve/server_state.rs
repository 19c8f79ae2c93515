//! State shared by all sockets of a DNS server: catalog, settings, permissions, and limits on lookups.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use arc_swap::{ArcSwap, ArcSwapOption, Guard};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, watch},
};
use tokio_util::sync::CancellationToken;
use usher_catalog::{
    Catalog, CatalogState, KnownCatalog, RemoteDatacenters, RevisionFeed, SubscriptionSource,
    acl::Secret,
    authz::{AclResolver, DnsClientMatcher},
};
use usher_dns_core::{
    answer_config::{AnswerConfig, AnswerConfigError},
    client::{DnsClient, DnsTransport},
    dnssec::ZoneSigner,
    policy::DnsPolicy,
    query_stats::QueryStatsTable,
    responder::Responder,
    transferable_zones::TransferableZones,
    wire::name::display_name,
    zone_transfer::ZoneVersion,
};
use usher_model::api::{SecondaryStatus, format_time};
use usher_platform::conditions::{ConditionKind, ConditionRegistry};

use super::{
    answer_snapshot::{AclSnapshot, AnswerSnapshot, LookupProgress},
    lookup_limits::LookupLimits,
    query_log::QueryLog,
    remote_datacenter::RemoteSources,
    secondaries::{SecondaryTable, has_version},
    shared_counters::SharedCounters,
    update_route::UpdateRoute,
    zone_reports,
};
use crate::recurse::{Recursors, host_resolvers::HostResolvers, self_detection};

/// Maximum number of concurrent zone transfers, as in BIND. Further ones are refused, and the client retries.
const MAX_TRANSFERS: usize = 10;

/// The sources of a DNS server's answers, and the way of its updates.
#[derive(Default)]
pub struct DnsSources {
    pub catalog: Arc<Catalog>,
    pub acl_resolver: Arc<AclResolver>,
    /// Fetches what a partial catalog lacks.
    pub subscriptions: Option<Arc<dyn SubscriptionSource>>,
    pub datacenters: Option<Arc<dyn RemoteDatacenters>>,
    /// Without it dynamic updates are refused.
    pub updates: Option<UpdateRoute>,
    /// Gets the lasting faults of the server.
    pub conditions: ConditionRegistry,
}

impl From<Arc<Catalog>> for DnsSources {
    fn from(catalog: Arc<Catalog>) -> Self {
        Self { catalog, ..Self::default() }
    }
}

/// State shared by the threads and tasks of a DNS server.
pub(crate) struct DnsServerState {
    sources: DnsSources,
    config: ArcSwap<AnswerConfig>,
    remote_sources: RemoteSources,
    /// The permissions of DNS clients, reused until they change.
    acl_snapshot: ArcSwapOption<AclSnapshot>,
    /// Signs answers, if DNSSEC is enabled.
    signer: ArcSwapOption<ZoneSigner>,
    recursors: ArcSwap<Recursors>,
    /// This host's own resolvers, for host names in the catalog without a recursor.
    host_resolvers: HostResolvers,
    listening: Vec<SocketAddr>,
    /// The secret of cookies if none is configured: random for each process.
    cookie_secret: [u8; 16],
    runtime: Handle,
    no_progress: LookupProgress,
    /// Makes the responses of all lookups, so that one rate limit applies to them. Never locked across an await.
    pub(super) lookup_responder: parking_lot::Mutex<Responder>,
    pub(super) lookup_limits: LookupLimits,
    /// Cancelled when lookups have to stop.
    pub(crate) ending: CancellationToken,
    /// Counters of all transports but UDP.
    pub(crate) stream_counters: SharedCounters,
    pub(crate) udp_lookup_counters: Arc<SharedCounters>,
    pub(crate) query_stats: QueryStatsTable,
    /// The service of each name in the statistics when they were last read. A client agent forgets a prepared query
    /// sooner than the queries for it.
    pub(crate) queried_services: parking_lot::Mutex<HashMap<String, String>>,
    pub(super) query_log: Arc<QueryLog>,
    /// The newest version of each zone that may be transferred, by the zone's labels.
    zone_versions: ArcSwap<BTreeMap<Vec<u8>, Arc<ZoneVersion>>>,
    pub(crate) transfers: Arc<Semaphore>,
    /// Status of the secondaries that get a NOTIFY.
    pub(crate) secondaries: SecondaryTable,
    /// Signals new settings.
    pub(crate) reloads: watch::Sender<()>,
}

impl DnsServerState {
    pub(super) fn conditions(&self) -> &ConditionRegistry {
        &self.sources.conditions
    }

    /// Reports a listener that has stopped serving. It does not recover before the agent restarts.
    pub(super) fn report_failed_listener(&self, protocol: &str, address: SocketAddr, reason: &dyn std::fmt::Display) {
        tracing::error!(protocol, %address, %reason, "a DNS listener has failed, restart the agent");
        let listener = format!("{protocol} {address}");
        self.conditions().raise(ConditionKind::ListenerDown, &listener, format!("{listener}: {reason}"));
    }

    /// Creates the state. Must be called within the runtime that its tasks are to run in.
    pub(crate) fn new(
        policy: DnsPolicy,
        listening: &[SocketAddr],
        sources: DnsSources,
    ) -> Result<Self, AnswerConfigError> {
        let cookie_secret = rand::random();
        let config = compile_config(policy, listening, cookie_secret)?;
        zone_reports::report(&config.policy.zones, &sources.conditions);
        let ending = CancellationToken::new();
        let runtime = Handle::current();
        let query_log = Arc::new(QueryLog::default());
        query_log.set_logging(config.policy.log_queries);
        Ok(Self {
            remote_sources: RemoteSources::new(sources.datacenters.clone()),
            sources,
            recursors: ArcSwap::from_pointee(Recursors::new(&config.policy, &ending, runtime.clone())),
            host_resolvers: HostResolvers::new(listening, &ending),
            config: ArcSwap::from_pointee(config),
            acl_snapshot: ArcSwapOption::empty(),
            signer: ArcSwapOption::empty(),
            listening: listening.to_vec(),
            cookie_secret,
            runtime,
            no_progress: LookupProgress::default(),
            lookup_responder: Responder::new(0).into(),
            lookup_limits: LookupLimits::default(),
            ending,
            stream_counters: SharedCounters::default(),
            udp_lookup_counters: Arc::default(),
            query_stats: QueryStatsTable::default(),
            queried_services: parking_lot::Mutex::default(),
            query_log,
            zone_versions: ArcSwap::default(),
            transfers: Arc::new(Semaphore::new(MAX_TRANSFERS)),
            secondaries: SecondaryTable::default(),
            reloads: watch::Sender::new(()),
        })
    }

    pub(crate) fn compile(&self, policy: DnsPolicy) -> Result<AnswerConfig, AnswerConfigError> {
        compile_config(policy, &self.listening, self.cookie_secret)
    }

    /// Applies new settings.
    pub(crate) fn reconfigure(&self, config: AnswerConfig) {
        config.transferable_zones.adopt_serials(&self.config.load().transferable_zones);
        zone_reports::report(&config.policy.zones, self.conditions());
        if self.recursors.load().has_settings_of(&config.policy) {
            self.recursors.load().expire_cache();
        } else {
            self.recursors.store(Arc::new(Recursors::new(&config.policy, &self.ending, self.runtime.clone())));
            self.recursors.load().start_loop_probes();
        }
        self.query_log.set_logging(config.policy.log_queries);
        self.config.store(Arc::new(config));
        self.host_resolvers.expire();
        self.reloads.send_replace(());
    }

    /// The zones that may be transferred.
    pub(crate) fn transferable_zones(&self) -> TransferableZones {
        self.config.load().transferable_zones.clone()
    }

    /// The newest version of a zone.
    pub(crate) fn zone_version(&self, origin: &[u8]) -> Option<Arc<ZoneVersion>> {
        self.zone_versions.load().get(origin).cloned()
    }

    /// Publishes newer versions. The others are kept while their zones may be transferred.
    pub(crate) fn publish(&self, zones: &TransferableZones, newer: BTreeMap<Vec<u8>, Arc<ZoneVersion>>) {
        let mut versions = BTreeMap::clone(&self.zone_versions.load());
        versions.retain(|origin, _| zones.at(origin).is_some());
        versions.extend(newer);
        // Sets the serials of unchanged versions too, because the settings may be new.
        for zone in zones.iter() {
            if let Some(version) = versions.get(&zone.origin) {
                zone.set_serial(version.serial());
            }
        }
        self.zone_versions.store(Arc::new(versions));
    }

    /// The way of dynamic updates.
    pub(crate) fn update_route(&self) -> Option<&UpdateRoute> {
        self.sources.updates.as_ref()
    }

    /// Clients that may send dynamic updates.
    pub(crate) fn updates(&self) -> Vec<DnsClientMatcher> {
        self.config.load().policy.updates.clone()
    }

    /// The ACL token that applies to a client.
    pub(crate) fn token_of(&self, client: &DnsClient) -> Secret {
        let tokens = self.sources.acl_resolver.agent_tokens();
        let client_token = tokens.dns_clients.iter().find(|(clients, _)| client.is_among(clients));
        client_token.map_or_else(|| tokens.dns_token().clone(), |(_, token)| token.clone())
    }

    /// Whether DNSSEC is enabled.
    pub(crate) fn signs(&self) -> bool {
        self.config.load().policy.dnssec
    }

    /// Sets the signer of answers. `None` stops signing.
    pub(crate) fn set_signer(&self, signer: Option<ZoneSigner>) {
        self.signer.store(signer.map(Arc::new));
    }

    /// The catalog, for watching it.
    pub(crate) fn catalog(&self) -> &Arc<Catalog> {
        &self.sources.catalog
    }

    /// The addresses that DNS listens on.
    pub(crate) fn listening(&self) -> &[SocketAddr] {
        &self.listening
    }

    /// Secondaries that get a NOTIFY.
    pub(crate) fn notified(&self) -> Vec<SocketAddr> {
        self.config.load().policy.notify.clone()
    }

    /// The secondaries that get a NOTIFY, with each zone that they may transfer.
    pub(crate) fn secondary_statuses(&self) -> Vec<SecondaryStatus> {
        let secondaries = self.notified();
        let zones = self.transferable_zones();
        let pairs = secondaries.iter().flat_map(|address| zones.iter().map(move |zone| (*address, &zone.origin)));
        let status = |(address, origin): (SocketAddr, &Vec<u8>)| {
            let copy = self.secondaries.status(address, origin);
            let (failed, error) = copy.last_error.unzip();
            SecondaryStatus {
                server: address.to_string(),
                zone: display_name(origin),
                serial: copy.serial,
                newest_serial: self.zone_version(origin).map(|version| version.serial()),
                notified: copy.notified_at.map_or_default(format_time),
                failed: failed.map_or_default(format_time),
                error: error.unwrap_or_default(),
            }
        };
        pairs.map(status).collect()
    }

    /// Reports how many secondaries have an old version of a zone, or none.
    pub(crate) fn report_secondaries(&self) {
        let is_behind = |it: &SecondaryStatus| it.newest_serial.is_some_and(|newest| !has_version(it.serial, newest));
        let behind = self.secondary_statuses().iter().filter(|it| is_behind(it)).count();
        metrics::gauge!("dns.secondaries.behind").set(behind as f64);
    }

    /// The catalog's revisions, from which zone versions are made.
    pub(crate) fn revisions(&self) -> Arc<RevisionFeed> {
        self.sources.catalog.revisions()
    }

    /// Access to the catalogs of other datacenters.
    pub(crate) fn datacenters(&self) -> Option<Arc<dyn RemoteDatacenters>> {
        self.sources.datacenters.clone()
    }

    /// A snapshot of catalogs, configuration and permissions.
    pub(crate) fn snapshot(&self) -> AnswerSnapshot<'_> {
        let config = self.config.load();
        let catalog = self.sources.catalog.known(config.policy.max_stale);
        self.snapshot_of(catalog.age(), catalog, config)
    }

    /// A snapshot with this agent's own catalog, whatever its age.
    pub(crate) fn last_known_snapshot(&self) -> AnswerSnapshot<'_> {
        let catalog = self.sources.catalog.last_known();
        self.snapshot_of(catalog.age(), catalog, self.config.load())
    }

    /// A snapshot with an earlier state of the catalog.
    pub(crate) fn snapshot_at(&self, state: Arc<CatalogState>) -> AnswerSnapshot<'_> {
        let age = self.sources.catalog.freshness().age();
        self.snapshot_of(age, KnownCatalog::uncorrected(state), self.config.load())
    }

    fn snapshot_of(
        &self,
        age: Option<Duration>,
        catalog: KnownCatalog,
        config: Guard<Arc<AnswerConfig>>,
    ) -> AnswerSnapshot<'_> {
        let unix_time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        // The time is also a serial, which has 32 bits and wraps.
        let now = unix_time.as_secs() as u32;
        AnswerSnapshot {
            acl: self.acl_snapshot(&catalog, unix_time),
            acl_resolver: &self.sources.acl_resolver,
            catalog,
            config,
            signer: self.signer.load_full(),
            now,
            stale_seconds: age.map(|age| u32::try_from(age.as_secs()).unwrap_or(u32::MAX)),
            progress: &self.no_progress,
            remote_sources: &self.remote_sources,
            remotes: OnceCell::new(),
        }
    }

    /// The permissions for a state of the catalog; `None` without ACLs.
    fn acl_snapshot(&self, state: &CatalogState, unix_time: Duration) -> Option<Arc<AclSnapshot>> {
        if !self.sources.acl_resolver.settings().enabled {
            return None;
        }
        let own_tokens = self.sources.acl_resolver.agent_tokens();
        if let Some(cached) = self.acl_snapshot.load_full().filter(|it| it.is_current(&own_tokens, state, unix_time)) {
            return Some(cached);
        }
        let permissions = Arc::new(AclSnapshot::new(&self.sources.acl_resolver, Arc::clone(&own_tokens), state));
        self.acl_snapshot.store(Some(permissions.clone()));
        Some(permissions)
    }

    /// Cancels all lookups and waits until they have ended, because they hold sockets.
    pub(crate) async fn cancel_lookups(&self) {
        self.ending.cancel();
        self.lookup_limits.wait_until_idle().await;
    }

    /// The counters for requests that are not answered in a batch.
    pub(crate) fn counters_of(&self, transport: DnsTransport) -> &SharedCounters {
        if transport == DnsTransport::Udp { &self.udp_lookup_counters } else { &self.stream_counters }
    }

    /// The source of missing parts, if the catalog is partial.
    pub(crate) fn source(&self) -> Option<Arc<dyn SubscriptionSource>> {
        self.sources.subscriptions.clone()
    }

    /// The recursors for external names.
    pub(crate) fn recursors(&self) -> Arc<Recursors> {
        self.recursors.load_full()
    }

    /// The recursors for a host name in the catalog (labels), if it has any.
    pub(crate) fn recursors_of_host(&self, labels: &[u8]) -> Option<Arc<Recursors>> {
        self.config.load().has_recursors_for(labels).then(|| self.recursors())
    }

    /// This host's own resolvers, for the other host names in the catalog.
    pub(crate) fn host_resolvers(&self) -> Arc<Recursors> {
        self.host_resolvers.current(&self.config.load().policy)
    }
}

/// Compiles the settings. Recursors that are this agent itself are left out: a query would come back at once.
fn compile_config(
    mut policy: DnsPolicy,
    listening: &[SocketAddr],
    secret: [u8; 16],
) -> Result<AnswerConfig, AnswerConfigError> {
    policy.random_cookie_secret = secret;
    let lists = || {
        let of_domains = policy.domain_recursors.iter().map(|(_, list)| list);
        [&policy.recursors].into_iter().chain(of_domains)
    };
    let interfaces = if lists().all(Vec::is_empty) { Vec::new() } else { self_detection::interface_addresses() };
    let is_other = |recursor: &SocketAddr| {
        let is_own = self_detection::is_own_address(*recursor, listening, &interfaces);
        if is_own {
            tracing::warn!(%recursor, "recursor is this agent's own DNS address, not using it");
        }
        !is_own
    };
    policy.recursors.retain(is_other);
    policy.domain_recursors.iter_mut().for_each(|(_, recursors)| recursors.retain(is_other));
    AnswerConfig::new(policy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recursors_that_are_ourselves_are_left_out() {
        let recursors = ["127.0.0.1:8600", "127.0.0.1:53", "192.0.2.1:8600"].map(|text| text.parse().unwrap()).to_vec();
        let kept = |listening: &str| {
            let policy = DnsPolicy { recursors: recursors.clone(), ..DnsPolicy::default() };
            let config = compile_config(policy, &[listening.parse().unwrap()], [0; 16]).unwrap();
            config.policy.recursors.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(kept("127.0.0.1:8600"), ["127.0.0.1:53", "192.0.2.1:8600"]);
        assert_eq!(kept("0.0.0.0:8600"), ["127.0.0.1:53", "192.0.2.1:8600"]);
        assert_eq!(kept("[::]:8600"), ["127.0.0.1:8600", "127.0.0.1:53", "192.0.2.1:8600"]);
    }
}
