//! Resolves external names: forwards clients' queries to the recursors, and follows host names in the catalog to their
//! addresses.
//!
//! Off the hot path, as part of an asynchronous lookup.
//!
//! ```text
//!   query ─► cache ─► in flight? ─► recursors, one after the other ─► cache ─► all waiting callers
//!              └► fresh: at once └► wait for that query
//! ```
//!
//! | rule | here |
//! |---|---|
//! | a domain may have recursors of its own | `Inner::upstreams_in_order` |
//! | recursors are tried in order, or in random order, by the policy of [`usher_net::dns::upstream`]; each has `recursor_timeout` | `Inner::ask_in_turn` |
//! | NOERROR and NXDOMAIN are passed on; with `recursor_retry_nxdomain` NXDOMAIN counts only if no recursor may have the name | `Inner::ask_in_turn` |
//! | at the limit of queries in flight an old one is dropped | `Inner::ask_once` |
//! | queries use the client's transport, unencrypted; truncated replies over UDP are fetched over TCP | [`exchange`] |
//! | id, size and EDNS are rewritten for the client; a reply that is too large becomes the question with TC | [`reply_rewrite`] |
//! | if all recursors fail, the response is SERVFAIL with RA | `serve::async_lookup` |
//! | answers are cached, and served stale if `recursor_stale_max` allows it and no recursor answers | [`cache`] |
//! | recursors that forward to this agent are left out | [`self_detection`], [`loop_detection`], [`loop_probe`] |
//! | a query that still comes back waits for itself, and is not sent again | [`inflight`] |
//! | a host name is resolved for the address types needed; in Consul mode only for A | [`Recursors::resolve_host`] |
//!
//! Replies are cached as bytes, and TTLs are changed in place: encoding them again would lose data that the library does
//! not know.

mod cache;
mod exchange;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
pub(crate) mod host_resolvers;
mod inflight;
mod loop_detection;
mod loop_probe;
pub(crate) mod name_resolver;
mod record_frames;
pub(crate) mod reply_rewrite;
pub(crate) mod self_detection;
mod upstream_query;
mod upstream_reply;

use std::{cmp::Reverse, collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use hickory_proto::{
    op::{Message, Query},
    rr::{Name as HickoryName, RData},
    serialize::binary::BinDecodable as _,
};
use parking_lot::Mutex;
use rand::seq::SliceRandom;
use tokio::{
    runtime::Handle,
    sync::Notify,
    time::{Instant, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use usher_dns_core::{
    answer::{ExternalData, ExternalRecord},
    client::DnsTransport,
    lookup::LookupFailure,
    policy::DnsPolicy,
    wire::{
        HEADER,
        name::{encoded_name, is_at_or_below},
        qname::QName,
        rcode,
    },
};
use usher_invariant::DebugUnwrap as _;
use usher_net::dns::{
    is_answer,
    upstream::{InflightLimit, ReplyKind, UpstreamSearch, UpstreamServer},
};
use usher_platform::supervisor;

use self::{
    cache::{CacheLimits, CacheLookup, RecursorCache},
    inflight::{InflightQueries, SharedReply},
    loop_detection::LoopDetector,
    reply_rewrite::RecursorReply,
    upstream_query::UpstreamQuery,
};

/// Maximum number of different queries in flight.
pub(crate) const MAX_QUERIES: usize = 1024;
/// How long a client waits for a new answer if there is a stale one (RFC 8767 section 5).
const CLIENT_RESPONSE_TIMEOUT: Duration = Duration::from_millis(1800);
/// Maximum duration of a query, whatever the recursors' timeouts. No client waits longer.
const MAX_RESOLVE_TIME: Duration = Duration::from_secs(15);

/// Settings for recursors and their cache. If one changes, both are created anew.
#[derive(Clone, Debug, PartialEq, Eq)]
struct RecursorSettings {
    recursors: Vec<SocketAddr>,
    domain_recursors: Vec<(String, Vec<SocketAddr>)>,
    timeout: Duration,
    random: bool,
    retry_nxdomain: bool,
    limits: CacheLimits,
}

impl RecursorSettings {
    fn of(policy: &DnsPolicy) -> Self {
        Self {
            recursors: policy.recursors.clone(),
            domain_recursors: policy.domain_recursors.clone(),
            timeout: policy.recursor_timeout,
            random: policy.recursor_random,
            retry_nxdomain: policy.recursor_retry_nxdomain,
            limits: CacheLimits { entries: policy.recursor_cache_size, max_stale: policy.recursor_stale_max },
        }
    }
}

/// The recursors, their cached answers and queries in flight. Dropping it cancels the queries.
pub(crate) struct Recursors {
    inner: Arc<Inner>,
    _ended_with_this: DropGuard,
}

struct Inner {
    settings: RecursorSettings,
    /// Each recursor, once for each of its domains: it may send the names of one back, and answer those of another.
    upstreams: Vec<Upstream>,
    /// The domains with recursors of their own, the longest first, and at last the root.
    domains: Vec<RecursorDomain>,
    cache: Mutex<RecursorCache>,
    inflight: Arc<InflightQueries>,
    inflight_limit: InflightLimit,
    ending: CancellationToken,
    /// Wakes up the probe task when a probe is due.
    due: Notify,
    runtime: Handle,
}

/// The recursors for the names at and below a domain.
struct RecursorDomain {
    /// The labels of its name.
    name: Vec<u8>,
    recursors: Vec<SocketAddr>,
}

impl RecursorDomain {
    /// All of the settings, in the order in which they are searched for a name.
    fn all(settings: &RecursorSettings) -> Vec<Self> {
        let own = settings.domain_recursors.iter().filter_map(|(name, recursors)| {
            // The settings are validated: every name is one.
            Some(Self { name: encoded_name(name).ok()?, recursors: recursors.clone() })
        });
        let mut domains: Vec<Self> = own.collect();
        domains.sort_by_key(|domain| Reverse(domain.name.len()));
        domains.push(Self { name: Vec::new(), recursors: settings.recursors.clone() });
        domains
    }
}

/// One recursor of one domain.
struct Upstream {
    /// The labels of the domain that it is used for.
    domain: Vec<u8>,
    server: Arc<UpstreamServer>,
    loop_detector: Mutex<LoopDetector>,
}

impl AsRef<Arc<UpstreamServer>> for Upstream {
    fn as_ref(&self) -> &Arc<UpstreamServer> {
        &self.server
    }
}

impl Recursors {
    /// Creates the recursors of this policy. They run in `runtime` until `ending` is cancelled.
    pub(crate) fn new(policy: &DnsPolicy, ending: &CancellationToken, runtime: Handle) -> Self {
        Self::with_settings(RecursorSettings::of(policy), ending, runtime)
    }

    fn with_settings(settings: RecursorSettings, ending: &CancellationToken, runtime: Handle) -> Self {
        let now = Instant::now();
        let upstream = |(domain, address): (&Vec<u8>, &SocketAddr)| Upstream {
            domain: domain.clone(),
            server: UpstreamServer::new(*address),
            loop_detector: Mutex::new(LoopDetector::new(now)),
        };
        let ending = ending.child_token();
        let domains = RecursorDomain::all(&settings);
        let addresses: BTreeSet<_> =
            domains.iter().flat_map(|domain| domain.recursors.iter().map(|it| (&domain.name, it))).collect();
        let inner = Arc::new(Inner {
            upstreams: addresses.into_iter().map(upstream).collect(),
            domains,
            cache: Mutex::new(RecursorCache::new(settings.limits)),
            inflight: Arc::default(),
            inflight_limit: InflightLimit::new(MAX_QUERIES, "queries to recursors"),
            ending: ending.clone(),
            due: Notify::new(),
            runtime,
            settings,
        });
        Self { inner, _ended_with_this: ending.drop_guard() }
    }

    /// Starts to probe for loops. Call it when this agent accepts queries.
    pub(crate) fn start_loop_probes(&self) {
        if !self.inner.upstreams.is_empty() {
            self.inner.runtime.spawn(supervisor::restarting("dns-loop-probe", self.inner.clone(), loop_probe::run));
        }
    }

    /// The recursors of those domains of which none is usable.
    pub(crate) fn unreachable(&self) -> Vec<SocketAddr> {
        let is_unusable = |upstream: &Upstream| upstream.server.is_down() || upstream.loop_detector.lock().is_looping();
        let domains = self.inner.upstreams.chunk_by(|one, other| one.domain == other.domain);
        domains
            .filter(|upstreams| upstreams.iter().all(is_unusable))
            .flatten()
            .map(|upstream| upstream.server.address)
            .collect()
    }

    /// Whether the policy has the same settings for recursors.
    pub(crate) fn has_settings_of(&self, policy: &DnsPolicy) -> bool {
        self.inner.settings == RecursorSettings::of(policy)
    }

    /// Has all cached answers fetched again. They can still be served stale.
    pub(crate) fn expire_cache(&self) {
        self.inner.cache.lock().expire_all(Instant::now());
    }

    /// The cached reply to a client's query, or the cached failure. Does not wait.
    pub(crate) fn cached_reply(&self, packet: &[u8]) -> Option<Result<RecursorReply, LookupFailure>> {
        let cached = self.inner.cached_reply(&UpstreamQuery::from_client(packet)?).ok()?;
        Some(cached.ok_or(LookupFailure::NO_RECURSOR))
    }

    /// Forwards a client's query.
    pub(crate) async fn forward(&self, packet: &[u8], transport: DnsTransport) -> Result<RecursorReply, LookupFailure> {
        let mut name = QName::default();
        if name.read(packet, HEADER).is_some() && self.inner.is_own_probe(&name) {
            return Err(LookupFailure::LOOP_PROBE);
        }
        let query = UpstreamQuery::from_client(packet).ok_or(LookupFailure::NO_RECURSOR)?;
        self.inner.resolve(query, transport, MAX_RESOLVE_TIME).await.flatten().ok_or(LookupFailure::NO_RECURSOR)
    }

    /// Resolves the addresses of type `qtype` for a name (labels), and the aliases before them. Also returns the
    /// response code, which is SERVFAIL if no recursor answers. `None` if there is nothing within `limit`.
    pub(crate) async fn resolve_host(
        &self,
        name: &[u8],
        qtype: u16,
        limit: Duration,
    ) -> Option<(u8, Vec<ExternalRecord>)> {
        let reply = self.inner.resolve(UpstreamQuery::for_host(name, qtype), DnsTransport::Udp, limit).await?;
        let Some(RecursorReply { message, .. }) = reply else { return Some((rcode::SERVFAIL, Vec::new())) };
        Some((u8::try_from(upstream_reply::rcode(&message)).unwrap_or(rcode::SERVFAIL), records(&message)))
    }
}

impl Inner {
    /// The reply to a query, from the cache or from a recursor, or their failure. `None` if there is neither within the
    /// caller's `limit`, nor a stale reply. The query then continues, and its reply is cached for the next caller.
    async fn resolve(
        self: &Arc<Self>,
        query: UpstreamQuery,
        transport: DnsTransport,
        limit: Duration,
    ) -> Option<Option<RecursorReply>> {
        let stale_reply = match self.cached_reply(&query) {
            Ok(reply) => return Some(reply),
            Err(CacheMiss { stale_reply }) => stale_reply,
        };
        let limit = if stale_reply.is_some() { limit.min(CLIENT_RESPONSE_TIMEOUT) } else { limit };
        match (timeout(limit, self.ask_once(query, transport)).await, stale_reply) {
            (Ok(Some(reply)), _) => Some(Some(RecursorReply { message: reply.to_vec(), is_stale: false })),
            (_, Some(stale_reply)) => Some(Some(stale(stale_reply))),
            (Ok(None), None) => Some(None),
            (Err(_), None) => None,
        }
    }

    /// The cached reply; `Ok(None)` if a recent failure is cached.
    fn cached_reply(&self, query: &UpstreamQuery) -> Result<Option<RecursorReply>, CacheMiss> {
        let lookup =
            query.cache_key.as_ref().map_or(CacheLookup::Miss, |key| self.cache.lock().lookup(key, Instant::now()));
        let hit = |reply| {
            metrics::counter!("dns.recursor.cache_hit").increment(1);
            Ok(reply)
        };
        match lookup {
            CacheLookup::Fresh(message) => hit(Some(RecursorReply { message, is_stale: false })),
            CacheLookup::Failed => hit(None),
            CacheLookup::StaleFailed(reply) => Ok(Some(stale(reply))),
            CacheLookup::Stale(reply) => Err(CacheMiss { stale_reply: Some(reply) }),
            CacheLookup::Miss => Err(CacheMiss { stale_reply: None }),
        }
    }

    /// Sends a query to the recursors, once for all callers that need it at the same time.
    async fn ask_once(self: &Arc<Self>, query: UpstreamQuery, transport: DnsTransport) -> SharedReply {
        metrics::counter!("dns.recursor.cache_miss").increment(1);
        let inner = self.clone();
        let sent_query = query.clone();
        let waiter = self.inflight.join(&query, transport, |guard| {
            // In a task of its own, so that a caller that gives up does not cancel it for the others.
            self.runtime.spawn(async move {
                let sending = timeout(MAX_RESOLVE_TIME, inner.ask_in_turn(&sent_query.message, transport));
                let outcome = tokio::select! {
                    outcome = inner.inflight_limit.run(sending) => {
                        outcome.map_or(AskOutcome::Abandoned, |in_time| in_time.unwrap_or(AskOutcome::Failed))
                    }
                    () = inner.ending.cancelled() => AskOutcome::Abandoned,
                };
                guard.complete(inner.cache_outcome(&sent_query, outcome));
            });
        });
        waiter.reply().await
    }

    /// Caches the outcome of a query.
    fn cache_outcome(&self, query: &UpstreamQuery, outcome: AskOutcome) -> SharedReply {
        let now = Instant::now();
        match outcome {
            AskOutcome::Replied(reply) => {
                query.cache_key.iter().for_each(|key| self.cache.lock().insert_reply(key, &reply, now));
                Some(reply.into())
            }
            AskOutcome::Failed => {
                query.cache_key.iter().for_each(|key| self.cache.lock().insert_failure(key, now));
                None
            }
            AskOutcome::Abandoned => None,
        }
    }

    /// Tries one recursor after the other.
    async fn ask_in_turn(&self, query: &[u8], transport: DnsTransport) -> AskOutcome {
        let upstreams = self.upstreams_in_order(query);
        if upstreams.is_empty() {
            return AskOutcome::Abandoned;
        }
        let Ok(question) = Query::from_bytes(query.get(HEADER..).debug_unwrap()) else {
            return AskOutcome::Failed;
        };
        let search = UpstreamSearch {
            question,
            transport: exchange::transport_for(transport),
            patience: self.settings.timeout,
            min_silence: self.settings.timeout,
            least_final: if self.settings.retry_nxdomain { ReplyKind::Answer } else { ReplyKind::Denial },
            has_client_more_servers: false,
        };
        let result = search.run(&upstreams, |upstream| self.ask_one(upstream, query, transport)).await;
        result.map_or(AskOutcome::Failed, AskOutcome::Replied)
    }

    /// The reply of one recursor, whatever its response code.
    async fn ask_one(&self, upstream: &Upstream, query: &[u8], transport: DnsTransport) -> Option<Vec<u8>> {
        let recursor = upstream.server.address;
        let result = exchange::exchange_messages(recursor, query, transport, self.settings.timeout).await;
        match &result {
            Ok(reply) if is_answer(reply) => return result.ok(),
            Ok(reply) => tracing::debug!(%recursor, code = upstream_reply::rcode(reply), "recursor has no answer"),
            Err(error) => tracing::debug!(%recursor, %error, "recursor failed"),
        }
        metrics::counter!("dns.recursor.failed", "recursor" => recursor.to_string()).increment(1);
        if upstream.loop_detector.lock().on_query_failed(Instant::now()) {
            self.due.notify_one();
        }
        result.ok()
    }

    fn domain_of(&self, name: &[u8]) -> Option<&RecursorDomain> {
        self.domains.iter().find(|domain| is_at_or_below(name, &domain.name))
    }

    /// The recursors for the name of a query in the order to try them, without those that loop.
    fn upstreams_in_order(&self, query: &[u8]) -> Vec<&Upstream> {
        let mut name = QName::default();
        name.read(query, HEADER);
        let Some(domain) = self.domain_of(name.wire()) else { return Vec::new() };
        let upstream = |address: &SocketAddr| {
            self.upstreams.iter().find(|it| it.server.address == *address && it.domain == domain.name)
        };
        let mut upstreams: Vec<&Upstream> = domain.recursors.iter().filter_map(upstream).collect();
        upstreams.retain(|upstream| !upstream.loop_detector.lock().is_looping());
        if self.settings.random {
            upstreams.shuffle(&mut rand::rng());
        }
        upstreams
    }

    /// Whether the name is one of this agent's own probes, which proves a loop. Probes of other agents are forwarded,
    /// so that agents that are each other's recursors detect it.
    fn is_own_probe(&self, name: &QName) -> bool {
        let Some(token) = loop_detection::token(name) else { return false };
        let now = Instant::now();
        let looping = self
            .upstreams
            .iter()
            .find_map(|upstream| Some((upstream, upstream.loop_detector.lock().on_probe_received(token, now)?)));
        let Some((upstream, is_new)) = looping else { return false };
        if is_new {
            self.due.notify_one();
            tracing::warn!(
                recursor = %upstream.server.address,
                "recursor forwards queries back to this agent, not using it until that ends"
            );
        }
        true
    }
}

/// The outcome of a query to the recursors.
enum AskOutcome {
    Replied(Vec<u8>),
    /// No recursor answered.
    Failed,
    /// Nothing is known: all recursors are left out, newer queries have displaced this one, or the server is shutting down.
    Abandoned,
}

/// The reply must be fetched from a recursor.
struct CacheMiss {
    /// An expired answer.
    stale_reply: Option<Vec<u8>>,
}

fn stale(message: Vec<u8>) -> RecursorReply {
    metrics::counter!("dns.recursor.stale").increment(1);
    RecursorReply { message, is_stale: true }
}

fn records(reply: &[u8]) -> Vec<ExternalRecord> {
    let Ok(message) = Message::from_vec(reply) else { return Vec::new() };
    let records = message.answers.iter().filter_map(|record| {
        let data = match &record.data {
            RData::A(address) => ExternalData::A(address.0),
            RData::AAAA(address) => ExternalData::Aaaa(address.0),
            RData::CNAME(target) => ExternalData::Cname(labels(&target.0)?),
            _ => return None,
        };
        Some(ExternalRecord { owner: labels(&record.name)?, ttl: record.ttl, data })
    });
    records.collect()
}

fn labels(name: &HickoryName) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    for label in name.iter() {
        out.push(u8::try_from(label.len()).ok()?);
        out.extend_from_slice(label);
    }
    Some(out)
}
