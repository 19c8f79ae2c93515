//! Answers one request with one response: the whole pure path, and the buffers it works in.
//!
//! ```text
//!   packet ─► DnsRequest ─► answer ─► truncation ─► response    no allocation once the buffers have grown
//!                 │           └─► NeedsLookup: `serve::async_lookup` fetches what is missing and calls again
//!                 └─► answer_cache ─► response                  frequent answers, in wire format
//! ```
//!
//! All transports use it. Each thread has its own responder.

mod answer_cache;
mod lookup;
mod reply;

use std::{sync::Arc, time::Duration};

use usher_catalog::CatalogState;
use usher_model::api::QueryOutcome;

use self::{
    answer_cache::{AnswerCache, CacheKey, CachedAnswer},
    reply::{EmptyReply, WriteBuffers, has_bad_cookie, has_good_cookie, header_rcode, write_reply},
};
pub use self::{
    lookup::{AsyncLookup, LookupFailure},
    reply::reply_opt,
};
use crate::{
    answer::{Answer, AnswerBuffer, AnswerContext, InstancePicker, answer},
    client::{DnsClient, DnsTransport},
    counters::{QueryCounters, ServiceCounters},
    query_stats::QuerySamples,
    response_signer::ResponseSigner,
    rrl::{self, ResponseRateLimiter},
    truncation::MessageLimit,
    wire::{
        flag, rcode, read_u16,
        request::{DnsRequest, RequestVerdict},
        rtype,
        tsig::TsigRecord,
    },
};

/// Whether the name of the last query exists, whatever the type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NameExistence {
    /// It does not exist, or nobody knows.
    #[default]
    Missing,
    /// It exists, at least because of names below it.
    Exists,
    /// It stands for instances, even if none has a record of the query's type.
    HasInstances,
}

impl NameExistence {
    fn of(answer: &Answer<'_>) -> Self {
        match answer.rcode {
            rcode::NOERROR if answer.has_instances => Self::HasInstances,
            rcode::NOERROR => Self::Exists,
            _ => Self::Missing,
        }
    }
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponderOutcome {
    /// It gets no response.
    Dropped,
    Replied,
    /// Nothing is written: the lookup has to be done first.
    NeedsLookup(AsyncLookup),
}

/// The state and buffers of the pure path.
pub struct Responder {
    counters: QueryCounters,
    service_counters: ServiceCounters,
    limiter: ResponseRateLimiter,
    samples: QuerySamples,
    response_signer: ResponseSigner,
    name_existence: NameExistence,
    /// The outcome of the last query; `None` if the statistics do not cover it.
    query_outcome: Option<QueryOutcome>,
    rate_divisor: u32,
    request: DnsRequest,
    picker: InstancePicker,
    answer_buffer: AnswerBuffer,
    cache: AnswerCache,
    write_buffers: WriteBuffers,
}

impl Responder {
    /// Creates a responder. `seed` decides the random order of instances.
    pub fn new(seed: u64) -> Self {
        Self {
            counters: QueryCounters::default(),
            service_counters: ServiceCounters::default(),
            limiter: ResponseRateLimiter::default(),
            samples: QuerySamples::default(),
            response_signer: ResponseSigner::default(),
            name_existence: NameExistence::default(),
            query_outcome: None,
            rate_divisor: 1,
            request: DnsRequest::default(),
            picker: InstancePicker::new(seed),
            answer_buffer: AnswerBuffer::default(),
            cache: AnswerCache::default(),
            write_buffers: WriteBuffers::default(),
        }
    }

    /// Divides rate limits by `responders`, the number of responders that answer together.
    pub fn with_rate_shared_by(self, responders: usize) -> Self {
        Self { rate_divisor: u32::try_from(responders).unwrap_or(u32::MAX).max(1), ..self }
    }

    /// Whether the name of the last query exists. Signed responses do not show it: their code may be NOERROR for
    /// a name that does not exist.
    pub fn name_existence(&self) -> NameExistence {
        self.name_existence
    }

    /// The counters since the start.
    pub fn counters(&self) -> QueryCounters {
        self.counters
    }

    /// Announces the catalog and the time of the next queries. Cached answers are then checked against it once, and not for
    /// each query.
    pub fn follow(&mut self, catalog: &Arc<CatalogState>, now: u32) {
        self.cache.follow(catalog, now);
    }

    /// Writes the response to `packet` into `out`, which is cleared first.
    pub fn respond(
        &mut self,
        packet: &[u8],
        client: &DnsClient,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> ResponderOutcome {
        out.clear();
        self.query_outcome = None;
        let mut outcome = self.build_reply(packet, client, context, out);
        if outcome == ResponderOutcome::Replied && context.config.policy.responses_per_second > 0 {
            outcome = self.apply_rate_limit(client, context, out);
        }
        if outcome == ResponderOutcome::Replied {
            self.counters.count_reply(out);
            if let Some(query_outcome) = self.query_outcome {
                self.sample_query(query_outcome, client, context);
            }
        }
        outcome
    }

    /// Samples the last query for the statistics, if they are kept.
    fn sample_query(&mut self, outcome: QueryOutcome, client: &DnsClient, context: &AnswerContext<'_>) {
        if context.config.policy.history && !client.is_internal && self.samples.is_due(context.now) {
            self.samples.push(context.now, self.request.qname.wire(), client.address, outcome);
        }
    }

    /// Counts `replies` responses that took `time` each.
    pub fn record_latency(&mut self, time: Duration, replies: u64) {
        self.counters.record_latency(time, replies);
    }

    /// Queries sampled since these were last drained.
    pub fn samples(&mut self) -> &mut QuerySamples {
        &mut self.samples
    }

    /// Queries by service since these were last moved.
    pub fn service_counters(&mut self) -> &mut ServiceCounters {
        &mut self.service_counters
    }

    fn build_reply(
        &mut self,
        packet: &[u8],
        client: &DnsClient,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> ResponderOutcome {
        match self.request.read(packet, context.config.policy.compat) {
            RequestVerdict::Drop => ResponderOutcome::Dropped,
            RequestVerdict::Reject { rcode, has_question } => self.reject(rcode, has_question, client, context, out),
            RequestVerdict::Answer => {
                let tsig = self.request.tsig.as_deref();
                if tsig.is_some_and(|tsig| context.config.tsig_keys.has_key_of(tsig)) {
                    return ResponderOutcome::NeedsLookup(AsyncLookup::CheckTsig);
                }
                self.answer_question(client, context, out)
            }
        }
    }

    /// Handles a request that is not a valid query: an update, or one that gets an error.
    fn reject(
        &mut self,
        rcode: u8,
        has_question: bool,
        client: &DnsClient,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> ResponderOutcome {
        let Self { request, write_buffers, .. } = self;
        if rcode == rcode::NOTIMP && has_question && takes_update(request, context) {
            // A client agent passes an update on with its signature, whatever keys it has itself.
            let is_unknown = |tsig: &&TsigRecord| !context.config.tsig_keys.has_key_of(tsig);
            return match request.tsig.as_deref().filter(is_unknown).filter(|_| context.catalog.is_complete()) {
                Some(tsig) => {
                    let reply = EmptyReply::unknown_key(request, tsig, client, context);
                    reply.write(request, client, write_buffers, context, out);
                    ResponderOutcome::Replied
                }
                None => ResponderOutcome::NeedsLookup(AsyncLookup::Update),
            };
        }
        let bad_cookie = rcode == rcode::NOERROR && has_bad_cookie(request.edns.as_ref(), client, context);
        let rcode = if bad_cookie { rcode::BADCOOKIE } else { rcode };
        let flags = request.reject_flags(rcode) | header_rcode(rcode);
        let edns = request.edns.filter(|_| context.config.policy.is_rfc_mode());
        let opt = reply_opt(edns, rcode, None, client, context);
        EmptyReply { has_question, flags, opt, tsig: None }.write(request, client, write_buffers, context, out);
        ResponderOutcome::Replied
    }

    /// Answers the question of a request that is unsigned, or signed with an unknown key.
    fn answer_question(
        &mut self,
        client: &DnsClient,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> ResponderOutcome {
        let Self { counters, service_counters, request, picker, cache, write_buffers, .. } = self;
        let top_level = request.qname.label(request.qname.label_count().saturating_sub(1));
        counters.count_query(request.qtype, top_level == b"arpa");
        let limit = MessageLimit::new(client, request.edns.as_ref(), request.qtype, context.config);
        let key = cache.key(request, limit, context);
        match key.as_ref().and_then(|key| cache.get(key, request, context)) {
            Some(cached) if cached.write(request, client, picker, write_buffers, context, out) => {
                service_counters.count_query(cached.service(), false);
                (self.name_existence, self.query_outcome) = (NameExistence::HasInstances, Some(QueryOutcome::Answered));
                ResponderOutcome::Replied
            }
            Some(_) => self.answer_from_catalog(limit, None, client, context, out),
            None => self.answer_from_catalog(limit, key, client, context, out),
        }
    }

    /// Makes the answer to a question. With a `key` it may be cached.
    #[inline(never)]
    fn answer_from_catalog(
        &mut self,
        limit: MessageLimit,
        key: Option<CacheKey>,
        client: &DnsClient,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> ResponderOutcome {
        let Self { counters, service_counters, request, picker, answer_buffer, cache, write_buffers, .. } = self;
        let mut response = answer_buffer.take();
        answer(request, client.address, limit.answers_max, context, picker, &mut response);
        self.name_existence = NameExistence::of(&response);
        // A forwarded query keeps its signature: the recursor may know the key (RFC 8945 5.5).
        let unknown_key = request.tsig.as_deref().filter(|_| !response.forward);
        let outcome = match (unknown_key, AsyncLookup::needed_by(&mut response)) {
            // Before an update, certbot looks for the zone with the same key, which only the servers may have.
            (Some(_), _) if request.qtype == rtype::SOA && !context.catalog.is_complete() => {
                ResponderOutcome::NeedsLookup(AsyncLookup::Update)
            }
            (Some(tsig), _) => {
                let reply = EmptyReply::unknown_key(request, tsig, client, context);
                reply.write(request, client, write_buffers, context, out);
                ResponderOutcome::Replied
            }
            (None, Some(lookup)) => ResponderOutcome::NeedsLookup(lookup),
            (None, None) => {
                if let Some(service) = response.service {
                    service_counters.count_query(service, response.answers.is_empty());
                }
                // Before signing, which may turn NXDOMAIN into NOERROR.
                self.query_outcome = query_outcome(&response);
                counters.stale += u64::from(response.is_stale);
                counters.failed_open += u64::from(response.fails_open);
                if let Some(signer) = context.signer {
                    self.response_signer.sign_response(request, signer, context, &limit, &mut response);
                    counters.signatures += self.response_signer.take_signatures_made();
                }
                write_reply(request, &response, limit, client, write_buffers, context, out);
                ResponderOutcome::Replied
            }
        };
        let key = key.filter(|_| outcome == ResponderOutcome::Replied && cache.admits(&response, out, context));
        answer_buffer.put_back(response);
        if let Some(key) = key {
            self.cache_answer(key, client, context, out);
        }
        outcome
    }

    /// Caches the answer to the last question, with all instances. `reply` may have only some of them.
    fn cache_answer(&mut self, key: CacheKey, client: &DnsClient, context: &AnswerContext<'_>, reply: &[u8]) {
        let Self { request, picker, answer_buffer, cache, write_buffers, .. } = self;
        let mut all = answer_buffer.take();
        answer(request, client.address, usize::MAX, context, picker, &mut all);
        let opt_len = reply_opt(request.edns, rcode::NOERROR, None, client, context).map_or(0, |opt| opt.encoded_len());
        if let Some(cached) = CachedAnswer::new(key, request, &all, reply, opt_len, write_buffers) {
            cache.insert(cached, request);
        }
        answer_buffer.put_back(all);
    }

    /// Applies response rate limiting to the response in `out`.
    fn apply_rate_limit(
        &mut self,
        client: &DnsClient,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> ResponderOutcome {
        let Self { counters, request, limiter, rate_divisor: divisor, write_buffers, .. } = self;
        let Some(address) = client.address.filter(|_| client.transport == DnsTransport::Udp) else {
            return ResponderOutcome::Replied;
        };
        if has_good_cookie(request.edns.as_ref(), address, context) {
            return ResponderOutcome::Replied;
        }
        let max = (context.config.policy.responses_per_second / *divisor).max(1);
        match limiter.check(address, response_class(request, out), max, context.now) {
            rrl::RrlAction::Send => ResponderOutcome::Replied,
            rrl::RrlAction::Drop => {
                counters.limited += 1;
                out.clear();
                ResponderOutcome::Dropped
            }
            rrl::RrlAction::Slip => {
                counters.limited += 1;
                // The client repeats the query over TCP.
                self.query_outcome = None;
                let ede = Some((0, &b"too many replies to this network: use TCP or a cookie"[..]));
                let opt = reply_opt(request.edns, rcode::NOERROR, ede, client, context);
                let flags = request.reply_flags() | flag::TC;
                EmptyReply { has_question: true, flags, opt, tsig: None }.write(
                    request,
                    client,
                    write_buffers,
                    context,
                    out,
                );
                ResponderOutcome::Replied
            }
        }
    }

    /// Writes the response to `packet` after a failed lookup.
    pub fn respond_with_failure(
        &mut self,
        packet: &[u8],
        failure: LookupFailure,
        client: &DnsClient,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> ResponderOutcome {
        let Self { request, write_buffers, .. } = self;
        if request.read(packet, context.config.policy.compat) != RequestVerdict::Answer {
            return ResponderOutcome::Dropped;
        }
        let ede = (failure.info_code, failure.extra_text.as_bytes());
        let opt = reply_opt(request.edns, failure.rcode, Some(ede), client, context);
        let origin_flag = if failure.is_authoritative { flag::AA } else { flag::RA };
        let flags = request.reply_flags() | origin_flag | header_rcode(failure.rcode);
        EmptyReply { has_question: true, flags, opt, tsig: None }.write(request, client, write_buffers, context, out);
        if failure.rcode == rcode::SERVFAIL && context.config.match_domain(&request.qname).is_some() {
            self.sample_query(QueryOutcome::Failed, client, context);
        }
        ResponderOutcome::Replied
    }
}

/// The outcome for the statistics; `None` for an external name, and for a query that is refused.
fn query_outcome(answer: &Answer<'_>) -> Option<QueryOutcome> {
    match answer.rcode {
        _ if !answer.authoritative => None,
        rcode::NOERROR if !answer.is_unavailable || !answer.answers.is_empty() => Some(QueryOutcome::Answered),
        rcode::NXDOMAIN if !answer.is_unavailable => Some(QueryOutcome::Missing),
        rcode::NOERROR | rcode::NXDOMAIN | rcode::SERVFAIL => Some(QueryOutcome::Failed),
        _ => None,
    }
}

/// Whether an update is handled. Without permitted clients that is so on client agents, for the clients of the servers.
fn takes_update(request: &DnsRequest, context: &AnswerContext<'_>) -> bool {
    let is_for_servers = request.tsig.is_some() && !context.catalog.is_complete();
    request.is_update() && (is_for_servers || !context.config.policy.updates.is_empty())
}

/// Classifies the response in `out` for rate limiting.
fn response_class<'r>(request: &'r DnsRequest, out: &[u8]) -> rrl::ResponseClass<'r> {
    let code = read_u16(out, 2).unwrap_or(0) & 15;
    let has_answers = read_u16(out, 6).is_some_and(|answers| answers > 0);
    match u8::try_from(code).unwrap_or(rcode::SERVFAIL) {
        rcode::NOERROR if has_answers => rrl::ResponseClass::Answer(request.qname.wire(), request.qtype),
        rcode::NOERROR | rcode::NXDOMAIN => rrl::ResponseClass::Negative,
        _ => rrl::ResponseClass::Error,
    }
}
