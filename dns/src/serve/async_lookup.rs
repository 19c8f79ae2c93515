//! Asynchronous lookups: queries that need data not held in memory leave the hot path and run here.
//!
//! ```text
//!   NeedsLookup ─► (TSIG verified ─►) subscribe to parts of catalogs | discover datacenters | resolve external names
//!                 └► answer again ─► … ─► response
//!                                               └► the query itself is for the recursors: forward it
//! ```
//!
//! Each lookup has a deadline, and holds one of a limited number of permits. Fetched parts of a catalog are kept up to date
//! there, so the next query for them is answered on the hot path. Forwarded ports and explanations fetch their data here,
//! too.

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use tokio::{sync::OwnedSemaphorePermit, time::timeout};
use usher_catalog::{NoServers, SubscriptionPin, SubscriptionSource, in_service::MAX_OPTIONAL_WAIT};
use usher_dns_core::{
    answer::{AliasTarget, AnswerContext},
    client::{DnsClient, DnsTransport},
    lookup::{AsyncLookup, LookupFailure, MissingData},
    responder::ResponseSource,
    wire::{HEADER, flag, rcode, read_u16, rtype, skip_name},
};
use usher_invariant::DebugUnwrap as _;

use super::{
    answer_snapshot::LookupProgress,
    pipeline::{ClientQuery, cut_off_failure, publish_all_counts},
    server_state::DnsServerState,
    signed_request::VerifiedRequest,
    update,
    update_route::UpdateRoute,
};
use crate::recurse::Recursors;

/// Maximum duration of a lookup. Clients have given up by then.
const MAX_TIME: Duration = Duration::from_secs(15);
/// Maximum number of names resolved, and of subscriptions made, for one request. An answer follows at most 32 names.
const MAX_NAMES: usize = 32;
/// Maximum number of attempts to answer. One name may lead to the next.
const MAX_ROUNDS: usize = 24;
/// Maximum number of these that resolve external names.
const MAX_NAME_ROUNDS: usize = 4;
/// Maximum wait for the addresses of SRV targets, which clients can look up themselves. A nearby resolver responds in it.
const MAX_GLUE_WAIT: Duration = Duration::from_millis(50);

/// Does the lookup, for which the caller has a permit. Returns the response, which is empty if there is to be none.
pub(super) async fn run(query: ClientQuery<'_>, lookup: AsyncLookup) -> Vec<u8> {
    let mut rounds = LookupRounds::new(query);
    let source = match lookup {
        AsyncLookup::Update => {
            ResponseSource::Authenticated(update::reply(query.state, query.packet, query.client).await)
        }
        AsyncLookup::AskServer => ask_server(query).await,
        AsyncLookup::CheckTsig => return answer_signed(query).await,
        lookup => return rounds.reply(Some(lookup)).await,
    };
    rounds.finish(source)
}

/// Answers a query that is signed with a known key.
async fn answer_signed(query: ClientQuery<'_>) -> Vec<u8> {
    let request = VerifiedRequest::new(query.state, query.packet, query.client);
    if request.signer.is_none() {
        // The settings have changed: the key was known before.
        return Vec::new();
    }
    let mut rounds = LookupRounds::new(ClientQuery { packet: &request.packet, client: &request.client, ..query });
    let mut reply = match request.verification_error() {
        None => rounds.reply(None).await,
        Some(reason) => rounds.finish(ResponseSource::Failure(LookupFailure::bad_signature(reason))),
    };
    request.sign(&mut reply);
    reply
}

/// Has a server answer a signed query. Its response is signed, so it is passed on as it is.
async fn ask_server(query: ClientQuery<'_>) -> ResponseSource {
    let reply = match query.state.update_route() {
        Some(UpdateRoute::Server(servers)) => {
            let is_stream = query.client.transport != DnsTransport::Udp;
            timeout(MAX_TIME, servers.forward_query(query.packet, is_stream)).await.ok().flatten()
        }
        Some(UpdateRoute::Catalog(_)) | None => None,
    };
    reply.map_or(ResponseSource::Failure(LookupFailure::UNVERIFIED_SIGNATURE), ResponseSource::Authenticated)
}

/// The response to a request that has failed without a lookup.
pub(super) fn failure_reply(query: ClientQuery<'_>, failure: LookupFailure) -> Vec<u8> {
    LookupRounds::new(query).finish(ResponseSource::Failure(failure))
}

/// The query in `packet`, for another name (labels).
fn with_qname(packet: &[u8], name: &[u8]) -> Option<Vec<u8>> {
    Some([packet.get(..HEADER)?, name, &[0], packet.get(skip_name(packet, HEADER)?..)?].concat())
}

/// The lookups for one query.
pub(super) struct LookupRounds<'q> {
    query: ClientQuery<'q>,
    started: Instant,
    /// The same seed for every attempt draws the same instances, which need the same names.
    seed: u64,
    progress: LookupProgress,
    resolved_names: HashSet<(Vec<u8>, u16)>,
    name_rounds: usize,
    /// Whether the servers of the agent's own datacenter have failed to send something.
    has_failed: bool,
    /// Keeps the subscriptions alive until the request is answered.
    subscriptions: Vec<SubscriptionPin>,
    /// Whether it has to take a permit before its first lookup.
    needs_permit: bool,
    permit: Option<OwnedSemaphorePermit>,
}

impl<'q> LookupRounds<'q> {
    /// For a caller that has a permit.
    fn new(query: ClientQuery<'q>) -> Self {
        Self {
            query,
            started: Instant::now(),
            seed: rand::random(),
            progress: LookupProgress::default(),
            resolved_names: HashSet::new(),
            name_rounds: 0,
            has_failed: false,
            subscriptions: Vec::new(),
            needs_permit: false,
            permit: None,
        }
    }

    /// For a query of the agent itself, which takes a permit if it has to wait.
    pub(super) fn internal(query: ClientQuery<'q>) -> Self {
        Self { needs_permit: true, ..Self::new(query) }
    }

    /// Calls `read` with the current data and the lookup results.
    pub(super) fn with_context<T>(&self, read: impl FnOnce(&AnswerContext<'_>) -> T) -> T {
        read(&self.query.state.snapshot().with_progress(&self.progress).context_for(self.query.client))
    }

    /// Repeats `attempt` after each lookup that it needs. `lookup` is the first one, if it is known.
    pub(super) async fn until_complete<T>(
        &mut self,
        mut lookup: Option<AsyncLookup>,
        mut attempt: impl FnMut(&Self) -> Result<T, AsyncLookup>,
    ) -> Result<T, LookupFailure> {
        let rounds = async {
            for _ in 0..MAX_ROUNDS {
                if let Some(lookup) = lookup.take() {
                    self.fetch(lookup).await?;
                }
                match attempt(self) {
                    Ok(result) => return Ok(result),
                    Err(needed) => lookup = Some(needed),
                }
            }
            Err(LookupFailure::NO_RECURSOR)
        };
        timeout(MAX_TIME, rounds).await.unwrap_or(Err(LookupFailure::NO_RECURSOR))
    }

    /// The response, from the catalogs or from a recursor.
    pub(super) async fn reply(&mut self, lookup: Option<AsyncLookup>) -> Vec<u8> {
        let attempt = |rounds: &Self| match rounds.respond(ResponseSource::Context) {
            Err(AsyncLookup::Forward) => Ok(None),
            result => result.map(Some),
        };
        let answered = match lookup {
            Some(AsyncLookup::Forward) => Ok(None),
            lookup => self.until_complete(lookup, attempt).await,
        };
        let source = match answered {
            Ok(Some(reply)) => return reply,
            Ok(None) => self.forward().await,
            Err(failure) => ResponseSource::Failure(failure),
        };
        self.finish(source)
    }

    /// The response from a source that needs no lookup.
    fn finish(&self, source: ResponseSource) -> Vec<u8> {
        self.respond(source).unwrap_or_default()
    }

    fn respond(&self, source: ResponseSource) -> Result<Vec<u8>, AsyncLookup> {
        let ClientQuery { state, client, .. } = self.query;
        let mut reply = Vec::new();
        let mut responder = state.lookup_responder.lock();
        responder.reseed(self.seed);
        let lookup = self.with_context(|context| self.query.respond(source, &mut responder, context, &mut reply));
        publish_all_counts(state, &mut responder, client.transport, self.started);
        lookup.map_or(Ok(reply), Err)
    }

    async fn forward(&mut self) -> ResponseSource {
        let ClientQuery { state, packet, client } = self.query;
        let forwarding = async {
            self.take_permit(&AsyncLookup::Forward)?;
            state.lookup_limits.wait_for_recursors(state.recursors().forward(packet, client.transport)).await?
        };
        let result = timeout(MAX_TIME, forwarding).await.unwrap_or(Err(LookupFailure::NO_RECURSOR));
        self.with_context(|context| self.query.recursor_source(result, context))
    }

    fn take_permit(&mut self, lookup: &AsyncLookup) -> Result<(), LookupFailure> {
        if self.needs_permit && self.permit.is_none() {
            self.permit =
                Some(self.query.state.lookup_limits.permit_for(lookup).ok_or(LookupFailure::TOO_MANY_LOOKUPS)?);
        }
        Ok(())
    }

    async fn fetch(&mut self, lookup: AsyncLookup) -> Result<(), LookupFailure> {
        self.take_permit(&lookup)?;
        match lookup {
            AsyncLookup::Subscribe(missing) => return self.subscribe(missing).await,
            AsyncLookup::DiscoverDatacenters => {
                if let Some(datacenters) = self.query.state.datacenters() {
                    datacenters.discover().await;
                }
                self.progress.has_tried_discovery = true;
            }
            AsyncLookup::FollowAlias(name) => {
                let packet = with_qname(self.query.packet, &name).debug_unwrap();
                let client = DnsClient { is_internal: true, ..self.query.client.clone() };
                let mut rounds = LookupRounds::new(ClientQuery { packet: &packet, client: &client, ..self.query });
                // The name is in no zone file, so this recursion ends.
                let reply = Box::pin(rounds.reply(None)).await;
                self.progress.external_names.set_alias_target(AliasTarget::read(&reply).unwrap_or_default());
            }
            AsyncLookup::ResolveNames(_) if self.name_rounds >= MAX_NAME_ROUNDS => {
                self.progress.external_names.set_complete();
            }
            AsyncLookup::ResolveNames(names) => self.resolve_names(names).await,
            // The settings have changed since the request was read.
            AsyncLookup::CheckTsig | AsyncLookup::Update | AsyncLookup::AskServer | AsyncLookup::Forward => {
                return Err(LookupFailure::NO_RECURSOR);
            }
        }
        Ok(())
    }

    /// Fails only for the agent's own datacenter. The answer decides what it means that another one is unreachable.
    async fn subscribe(&mut self, missing: Vec<MissingData>) -> Result<(), LookupFailure> {
        let subscriptions = missing.into_iter().take(MAX_NAMES).map(|MissingData { datacenter, key, is_optional }| {
            let source = self.source_of(datacenter.as_deref());
            async move {
                let pin = async { source.ok_or(NoServers)?.load(key).await };
                let limit = if is_optional { MAX_OPTIONAL_WAIT } else { MAX_TIME };
                (timeout(limit, pin).await.unwrap_or(Err(NoServers)), datacenter)
            }
        });
        let mut has_own_failed = false;
        for (result, datacenter) in join_all(subscriptions).await {
            match result {
                Ok(pin) => self.subscriptions.push(pin),
                Err(error) => {
                    tracing::debug!(%error, datacenter, "cannot answer a DNS query");
                    has_own_failed |= datacenter.is_none();
                    self.progress.unreachable.extend(datacenter);
                }
            }
        }
        // This host's own knowledge may answer by now, or the catalog of a server that has caught up.
        let catalog = self.query.state.catalog();
        let may_retry = (catalog.staleness().is_some() || catalog.load().is_complete()) && !self.has_failed;
        self.has_failed |= has_own_failed;
        if has_own_failed && !may_retry {
            return Err(self.cut_off_failure().unwrap_or(LookupFailure::NO_SERVER_REACHABLE));
        }
        Ok(())
    }

    fn source_of(&self, datacenter: Option<&str>) -> Option<Arc<dyn SubscriptionSource>> {
        match datacenter {
            Some(name) => Some(self.query.state.datacenters()?.catalog(name)?.source),
            None if self.cut_off_failure().is_some() => None,
            None => self.query.state.source().or_else(|| self.query.state.catalog().leader_source()),
        }
    }

    fn cut_off_failure(&self) -> Option<LookupFailure> {
        self.with_context(|context| cut_off_failure(context.catalog))
    }

    fn qtype(&self) -> Option<u16> {
        read_u16(self.query.packet, skip_name(self.query.packet, HEADER)?)
    }

    async fn resolve_names(&mut self, mut names: Vec<(Vec<u8>, u16)>) {
        names.retain(|name| self.resolved_names.len() < MAX_NAMES && self.resolved_names.insert(name.clone()));
        let is_glue =
            self.qtype() == Some(rtype::SRV) && self.with_context(|context| context.config.policy.is_rfc_mode());
        let wants_recursion = read_u16(self.query.packet, 2).is_some_and(|flags| flags & flag::RD != 0);
        let state = self.query.state;
        let lookups = names.into_iter().map(async |(name, qtype)| {
            let max_wait = if is_glue {
                MAX_GLUE_WAIT
            } else if wants_recursion && state.recursors_of_host(&name).is_some() {
                MAX_TIME
            } else {
                // Without recursion the alias alone is an answer.
                MAX_OPTIONAL_WAIT
            };
            let resolvers = resolvers_of(state, &name);
            let lookup = state.lookup_limits.wait_for_recursors(resolvers.resolve_host(&name, qtype, max_wait));
            (lookup.await.ok().flatten(), name, qtype)
        });
        self.name_rounds += 1;
        let external_names = &mut self.progress.external_names;
        for (found, name, qtype) in join_all(lookups).await {
            match found {
                Some((code, records)) => external_names.add_with_rcode(&name, qtype, code, records),
                None if is_glue => external_names.set_complete(),
                None => external_names.add_with_rcode(&name, qtype, rcode::SERVFAIL, Vec::new()),
            }
        }
    }
}

/// The recursors for a host name in the catalog (labels), or else this host's resolvers.
fn resolvers_of(state: &DnsServerState, name: &[u8]) -> Arc<Recursors> {
    state.recursors_of_host(name).unwrap_or_else(|| state.host_resolvers())
}
