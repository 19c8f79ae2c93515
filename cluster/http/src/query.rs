//! Reads from the catalog: consistency and blocking queries.
//!
//! ```text
//!   ?index=&wait=&stale…  ─► QueryOptions ─► read: leader or quorum? ─► watch ─► state ─► index high enough? reply
//!                                                                         ▲                │
//!                                                                         └── wait ◄───────┘ no
//! ```
//!
//! The watch starts before the state is read, so that no change is missed. A waiting request holds only its watch, and
//! no version of the state. For a blocking query, the version that is read also decides what the caller may read.
//! [`QueryOptions::parse`] is pure.

use std::{sync::Arc, time::Duration};

use rand::RngExt;
use tokio::time::Instant;
use usher_catalog::{Catalog, CatalogState, Freshness, Indexed, Topic, proposal::ClusterError};
use usher_cluster::agent::Datacenter;
use usher_raft::LeaderProof;
use usher_syntax::duration;

use super::{
    context::RequestContext,
    options::Options,
    params::QueryParams,
    reply::{ApiError, CacheStatus, Consistency, QueryMeta},
};

/// Lag up to which a follower answers a read that must be current. Beyond it the leader does.
const MAX_LAG: Duration = Duration::from_secs(1);

/// Options of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryOptions {
    /// Block until the index exceeds this; 0 does not block.
    pub index: u64,
    /// Maximum time to block, before jitter.
    pub wait: Duration,
    pub consistency: Consistency,
    /// Maximum age of a stale result.
    pub max_stale: Option<Duration>,
    /// Whether `?cached` is given.
    pub(crate) cached: bool,
}

impl QueryOptions {
    /// The options of a request on its route.
    pub fn of(cx: &RequestContext) -> Result<Self, ApiError> {
        let mut query = Self::parse(&cx.params, &cx.cache_control, &cx.options)?;
        if query.cached && query.consistency == Consistency::Leader && cx.is_cacheable {
            query.consistency = Consistency::Cached;
        }
        Ok(query)
    }

    /// The lag up to which a follower answers. A short one must not move all blocking queries to the leader, where they would
    /// stay.
    fn max_lag(self, rpc_hold: Duration) -> Duration {
        if self.index == 0 { MAX_LAG } else { self.wait.min(rpc_hold).max(MAX_LAG) }
    }

    /// Parses the parameters common to all reads. The error texts are Consul's.
    fn parse(params: &QueryParams, cache_control: &str, options: &Options) -> Result<Self, ApiError> {
        let (index, wait) = blocking(params, options)?;
        let (consistency, max_stale) = consistency(params, options)?;
        check_cache_control(cache_control)?;
        let cached = params.has("cached");
        if cached && consistency == Consistency::Consistent {
            return Err(ApiError::plain_bad_request("Cannot specify ?cached with ?consistent, conflicting semantics."));
        }
        Ok(Self { index, wait, consistency, max_stale, cached })
    }
}

/// Parses `?index=` and `?wait=`.
fn blocking(params: &QueryParams, options: &Options) -> Result<(u64, Duration), ApiError> {
    let wait = match params.value("wait") {
        "" => 0,
        text => duration::parse(text).map_err(|_| ApiError::plain_bad_request("Invalid wait time"))?,
    };
    let index = match params.value("index") {
        "" => 0,
        text => text.parse().map_err(|_| ApiError::plain_bad_request("Invalid index"))?,
    };
    let wait = match u64::try_from(wait) {
        Ok(0) | Err(_) => options.default_query_time,
        Ok(nanoseconds) => Duration::from_nanos(nanoseconds),
    };
    Ok((index, wait.min(options.max_query_time)))
}

/// Parses `?stale`, `?consistent`, `?leader` and `?max_stale=`. Without them the configured default applies.
fn consistency(params: &QueryParams, options: &Options) -> Result<(Consistency, Option<Duration>), ApiError> {
    let mut stale = params.has("stale");
    let consistent = params.has("consistent");
    let mut max_stale = None;
    let text = params.value("max_stale");
    if !text.is_empty() {
        let max = duration::parse(text)
            .map_err(|_| ApiError::plain_bad_request(format!("Invalid max_stale value {text:?}")))?;
        // Zero and negative values mean no limit.
        max_stale = Some(duration::from_nanos(max)).filter(|max| !max.is_zero());
        stale = true;
    }
    if stale && consistent {
        return Err(ApiError::plain_bad_request("Cannot specify ?stale with ?consistent, conflicting semantics."));
    }
    if consistent {
        return Ok((Consistency::Consistent, None));
    }
    let stale_by_default = !params.has("leader") && !options.discovery_max_stale.is_zero();
    Ok(match (stale, stale_by_default) {
        (true, _) => (Consistency::Stale, max_stale),
        (false, true) => (Consistency::Stale, Some(options.discovery_max_stale)),
        (false, false) => (Consistency::Leader, None),
    })
}

/// Checks that `max-age` and `stale-if-error` in `Cache-Control` are numbers.
fn check_cache_control(header: &str) -> Result<(), ApiError> {
    for directive in header.to_ascii_lowercase().split(',') {
        let Some((name, value)) = directive.trim().split_once('=') else { continue };
        if matches!(name.trim(), "max-age" | "stale-if-error") && value.trim().parse::<u64>().is_err() {
            return Err(ApiError::plain_bad_request("Invalid Cache-Control header."));
        }
    }
    Ok(())
}

/// Reads the catalog with the request's consistency. `read` is called on a single version of the state: at once, or
/// after `topic` has changed beyond the given index. The result comes with its metadata for the response headers.
pub async fn read<T>(
    cx: &RequestContext,
    topic: Topic,
    read: impl Fn(&CatalogState) -> Indexed<T>,
) -> Result<(T, QueryMeta), ApiError> {
    read_shared(cx, &topic, |state| read(state)).await
}

/// The same for a reader that keeps the state.
pub(crate) async fn read_shared<T>(
    cx: &RequestContext,
    topic: &Topic,
    read: impl Fn(&Arc<CatalogState>) -> Indexed<T>,
) -> Result<(T, QueryMeta), ApiError> {
    let query = QueryOptions::of(cx)?;
    let datacenter = cx.datacenter().map_err(|error| ApiError::from(error).with_read_headers())?;
    if cx.subscription.is_none() {
        let max_lag = query.max_lag(datacenter.agent().options().rpc_hold);
        ensure_consistency_within(datacenter, query.consistency, max_lag).await.map_err(ApiError::with_read_headers)?;
    }

    let read = |state: &Arc<CatalogState>| after_restore(state, read(state));
    let found = match query.index {
        0 => read(&datacenter.catalog().load()),
        // Boxed: a read that does not block must not pay for the size of this future.
        _ => Box::pin(read_after_change(cx, datacenter.catalog(), query, topic, read)).await?,
    };
    let found = match &cx.subscription {
        Some(subscription) if !query.consistency.allows_stale() => {
            drop(found);
            // After the wait, so that the readers that one change wakes share a confirmation.
            Box::pin(subscription.confirm(cx.authorizer.secret())).await.ok_or_else(needs_leader)?;
            read(&datacenter.catalog().load())
        }
        _ => as_dns_knows_it(datacenter, query.consistency, topic, found, read),
    };
    refresh_if_too_old(cx, datacenter, query, found, read).await
}

/// Reads the catalog once the index of the result exceeds that of a blocking query, or its time is over.
async fn read_after_change<T>(
    cx: &RequestContext,
    catalog: &Catalog,
    query: QueryOptions,
    topic: &Topic,
    read: impl Fn(&Arc<CatalogState>) -> Indexed<T>,
) -> Result<Indexed<T>, ApiError> {
    let has_backlog = catalog.freshness().is_behind();
    let began = Instant::now();
    let wait = with_jitter(query.wait);
    let mut watch = catalog.watch(topic.clone());
    let mut is_over = false;
    loop {
        let index = {
            let state = catalog.load();
            cx.access.verify_in(&state)?;
            let found = read(&state);
            let index = found.index.max(1);
            if index > query.index || is_over {
                return Ok(found);
            }
            index
        };
        // Unless this agent catches up soon, a higher index is from another history, and its client must start over.
        let is_behind = has_backlog || index < query.index;
        let deadline = began + if is_behind { wait.min(usher_model::STALL_TIME) } else { wait };
        is_over = tokio::select! {
            has_changed = cx.wait(deadline, watch.changed()) => !has_changed?,
            // The change would arrive late, if at all. The next request may go to another server.
            () = catalog.wait_until(Freshness::is_behind), if !has_backlog => true,
        };
    }
}

/// Reads the catalog again after [`read`] has ensured the consistency.
pub(crate) fn read_current<T>(
    datacenter: &Datacenter,
    consistency: Consistency,
    topic: &Topic,
    read: impl Fn(&Arc<CatalogState>) -> Indexed<T>,
) -> Indexed<T> {
    let state = datacenter.catalog().state();
    as_dns_knows_it(datacenter, consistency, topic, after_restore(&state, read(&state)), read)
}

/// After a restore every result counts as changed, whatever its index in the snapshot.
fn after_restore<T>(state: &CatalogState, found: Indexed<T>) -> Indexed<T> {
    Indexed { index: found.index.max(state.min_client_index()), ..found }
}

/// Applies the corrections that this agent's DNS makes to an old catalog to a stale read of a service. They have no index
/// of their own.
fn as_dns_knows_it<T>(
    datacenter: &Datacenter,
    consistency: Consistency,
    topic: &Topic,
    found: Indexed<T>,
    read: impl Fn(&Arc<CatalogState>) -> Indexed<T>,
) -> Indexed<T> {
    let catalog = datacenter.catalog();
    if consistency.allows_stale() && matches!(topic, Topic::Service(_)) && catalog.staleness().is_some() {
        return Indexed { value: read(catalog.last_known().shared_state()).value, ..found };
    }
    found
}

/// Reads the catalog with the request's consistency, without blocking.
pub async fn read_nonblocking<T>(
    cx: &RequestContext,
    read: impl Fn(&CatalogState) -> T,
) -> Result<(T, QueryMeta), ApiError> {
    let query = QueryOptions::of(cx)?;
    let datacenter = cx.datacenter().map_err(|error| ApiError::from(error).with_read_headers())?;
    ensure_consistency(datacenter, query.consistency).await.map_err(ApiError::with_read_headers)?;
    let read = |state: &Arc<CatalogState>| Indexed { index: 1, value: read(state) };
    let catalog = datacenter.catalog();
    let found = if query.consistency.allows_stale() {
        read(catalog.last_known().shared_state())
    } else {
        read(&catalog.load())
    };
    refresh_if_too_old(cx, datacenter, query, found, read).await
}

/// Adds up to a sixteenth of the time, so that clients that started together do not return together.
pub fn with_jitter(wait: Duration) -> Duration {
    wait + (wait / 16).mul_f64(rand::rng().random::<f64>())
}

/// Ensures that the next read has the requested consistency. If this server lags, the error makes the leader handle the
/// request from its beginning, so a handler changes nothing before this call that must not happen twice.
pub async fn ensure_consistency(datacenter: &Datacenter, consistency: Consistency) -> Result<(), ApiError> {
    ensure_consistency_within(datacenter, consistency, MAX_LAG).await
}

async fn ensure_consistency_within(
    datacenter: &Datacenter,
    consistency: Consistency,
    max_lag: Duration,
) -> Result<(), ApiError> {
    // Both waits are boxed: they must not enlarge the future of every blocking query.
    let proof = match consistency {
        Consistency::Stale | Consistency::Cached if datacenter.catalog().is_ready() => return Ok(()),
        Consistency::Stale | Consistency::Cached => return Box::pin(wait_until_loaded(datacenter)).await,
        Consistency::Leader => LeaderProof::Lease,
        Consistency::Consistent => LeaderProof::Quorum,
    };
    let server = datacenter.agent().server().ok_or(ClusterError::NoLeader)?;
    Box::pin(server.catch_up(proof, max_lag)).await?.ok_or_else(needs_leader)
}

/// The error by which another agent gets a read that this one cannot make current.
fn needs_leader() -> ApiError {
    ApiError { needs_leader: true, ..ClusterError::NoLeader.into() }
}

/// Waits until a server has loaded its state. The leader has it at once, and the others soon after they find a leader.
async fn wait_until_loaded(datacenter: &Datacenter) -> Result<(), ApiError> {
    if datacenter.agent().is_server() {
        let ready = datacenter.catalog().wait_for_index(0);
        tokio::time::timeout(datacenter.agent().options().rpc_hold, ready).await.map_err(|_| ClusterError::NoLeader)?;
    }
    Ok(())
}

/// Returns a result with its metadata. If it is older than `max_stale`, reads again with the leader's consistency.
async fn refresh_if_too_old<T>(
    cx: &RequestContext,
    datacenter: &Datacenter,
    query: QueryOptions,
    found: Indexed<T>,
    read: impl Fn(&Arc<CatalogState>) -> Indexed<T>,
) -> Result<(T, QueryMeta), ApiError> {
    let freshness = ReadFreshness::of(cx, datacenter, query.consistency);
    let too_old = query.max_stale.is_some_and(|max| freshness.is_older_than(max));
    if query.consistency.allows_stale() && cx.subscription.is_none() && too_old {
        drop(found);
        Box::pin(ensure_consistency(datacenter, Consistency::Leader)).await.map_err(ApiError::with_read_headers)?;
        let freshness = ReadFreshness::of(cx, datacenter, Consistency::Leader);
        return Ok(with_query_meta(cx, query, Consistency::Leader, freshness, read(&datacenter.catalog().load())));
    }
    Ok(with_query_meta(cx, query, query.consistency, freshness, found))
}

fn with_query_meta<T>(
    cx: &RequestContext,
    query: QueryOptions,
    consistency: Consistency,
    freshness: ReadFreshness,
    found: Indexed<T>,
) -> (T, QueryMeta) {
    // A server has the whole catalog, which counts as a cache hit of age zero.
    let cached = || {
        cx.subscription
            .as_ref()
            .map_or(CacheStatus { hit: true, age: Duration::ZERO }, |subscription| subscription.cache_status())
    };
    let meta = QueryMeta {
        index: found.index.max(1),
        known_leader: freshness.known_leader,
        last_contact: freshness.last_contact.unwrap_or_default(),
        consistency,
        cache: query.cached.then(cached),
    };
    (found.value, meta)
}

/// Whether this agent knows a leader.
pub fn knows_leader(cx: &RequestContext, datacenter: &Datacenter, consistency: Consistency) -> bool {
    ReadFreshness::of(cx, datacenter, consistency).known_leader
}

/// How current this agent's catalog is.
#[derive(Clone, Copy, Debug)]
struct ReadFreshness {
    known_leader: bool,
    /// Time since it was last known to equal the leader's; `None` for never.
    last_contact: Option<Duration>,
}

impl ReadFreshness {
    fn of(cx: &RequestContext, datacenter: &Datacenter, consistency: Consistency) -> Self {
        if let Some(subscription) = &cx.subscription {
            // A subscription does not notice that its connection is silent.
            let outage = Some(datacenter.catalog().freshness()).filter(|it| it.is_cut_off()).and_then(Freshness::age);
            let age = subscription.age().max(outage.unwrap_or_default());
            let age = if consistency.allows_stale() { age } else { Duration::ZERO };
            // A current subscription comes from a server in contact with the leader.
            return Self { known_leader: age.is_zero(), last_contact: Some(age) };
        }
        let leadership = datacenter.agent().leadership();
        let last_contact = if consistency.allows_stale() { leadership.last_contact } else { Some(Duration::ZERO) };
        Self { known_leader: leadership.is_known, last_contact }
    }

    fn is_older_than(self, max: Duration) -> bool {
        self.last_contact.is_none_or(|last| last > max)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::QueryOptions;
    use crate::{Options, params::QueryParams, reply::Consistency};

    fn parse(query: &str) -> Result<QueryOptions, String> {
        QueryOptions::parse(&QueryParams::parse(query).unwrap(), "", &Options::default())
            .map_err(|failure| failure.message)
    }

    #[test]
    fn waits() {
        for (query, index, seconds) in [
            ("", 0, 300),
            ("index=5", 5, 300),
            ("index=&wait=", 0, 300),
            ("index=5&wait=10s", 5, 10),
            ("index=5&wait=120000ms", 5, 120),
            ("index=5&wait=1h", 5, 600),
            ("index=5&wait=0s", 5, 300),
            ("index=5&wait=-5s", 5, 300),
        ] {
            let options = parse(query).unwrap();
            assert_eq!((options.index, options.wait), (index, Duration::from_secs(seconds)), "{query}");
        }
    }

    #[test]
    fn only_a_blocking_query_waits_long_for_a_follower() {
        for (query, seconds) in
            [("", 1), ("wait=5s", 1), ("index=5", 7), ("index=5&wait=3s", 3), ("index=5&wait=1ms", 1)]
        {
            assert_eq!(parse(query).unwrap().max_lag(Duration::from_secs(7)).as_secs(), seconds, "{query}");
        }
    }

    #[test]
    fn consistencies() {
        for (query, expected) in [
            ("", Consistency::Leader),
            ("stale", Consistency::Stale),
            ("stale=false", Consistency::Stale),
            ("max_stale=5s", Consistency::Stale),
            ("leader&max_stale=5s", Consistency::Stale),
            ("consistent", Consistency::Consistent),
            ("consistent=0", Consistency::Consistent),
        ] {
            assert_eq!(parse(query).unwrap().consistency, expected, "{query}");
        }
    }

    #[test]
    fn how_stale_an_answer_may_be() {
        let seconds = |query: &str, options: &Options| {
            let parsed = QueryOptions::parse(&QueryParams::parse(query).unwrap(), "", options).unwrap();
            parsed.max_stale.map(|max| max.as_secs())
        };
        let bounded = Options { discovery_max_stale: Duration::from_secs(9), ..Options::default() };
        for (query, by_default, configured) in [
            ("", None, Some(9)),
            ("stale", None, None),
            ("max_stale=5s", Some(5), Some(5)),
            ("max_stale=0s", None, None),
            ("leader", None, None),
            ("consistent", None, None),
        ] {
            assert_eq!(seconds(query, &Options::default()), by_default, "{query}");
            assert_eq!(seconds(query, &bounded), configured, "{query}");
        }
    }

    #[test]
    fn stale_by_configuration() {
        let options = Options { discovery_max_stale: Duration::from_secs(1), ..Options::default() };
        for (query, expected) in
            [("", Consistency::Stale), ("leader", Consistency::Leader), ("consistent", Consistency::Consistent)]
        {
            let parsed = QueryOptions::parse(&QueryParams::parse(query).unwrap(), "", &options).unwrap();
            assert_eq!(parsed.consistency, expected, "{query}");
        }
    }

    #[test]
    fn refusals() {
        for (query, text) in [
            ("index=abc", "Invalid index"),
            ("index=-1", "Invalid index"),
            ("index=18446744073709551616", "Invalid index"),
            ("index=5&wait=abc", "Invalid wait time"),
            ("wait=10", "Invalid wait time"),
            ("stale&consistent", "Cannot specify ?stale with ?consistent, conflicting semantics."),
            ("max_stale=1s&consistent", "Cannot specify ?stale with ?consistent, conflicting semantics."),
            ("cached&consistent", "Cannot specify ?cached with ?consistent, conflicting semantics."),
            ("max_stale=x", "Invalid max_stale value \"x\""),
        ] {
            assert_eq!(parse(query), Err(text.to_owned()), "{query}");
        }
    }

    #[test]
    fn cache_control() {
        for (header, refused) in [
            ("", false),
            ("max-age=3, stale-if-error=4", false),
            ("must-revalidate", false),
            ("no-cache", false),
            ("max-age=x", true),
            ("Max-Age=3, stale-if-error=", true),
        ] {
            let parsed = QueryOptions::parse(&QueryParams::default(), header, &Options::default());
            assert_eq!(parsed.is_err(), refused, "{header}");
        }
    }
}
