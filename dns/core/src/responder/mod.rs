//! Answers one request with one response: the whole pure path, and the buffers it works in.
//!
//! ```text
//!   packet ─► DnsRequest ─► answer ─► response_signer ─► truncation ─┬► exit ─► response
//!                 │           └─► NeedsLookup: `serve::async_lookup` │          no allocation once the buffers have grown
//!                 │               fetches what is missing            │
//!                 ├─► answer_cache: frequent answers in wire format ─┤
//!                 └─► an error, or the response of another server ───┘
//! ```
//!
//! All transports use it. Each thread has its own responder.

mod answer_cache;
mod exit;
mod reply;

use usher_catalog::KnownCatalog;
use usher_model::api::QueryOutcome;

pub use self::reply::reply_opt;
use self::{
    answer_cache::{AnswerCache, CacheKey, CachedAnswer},
    exit::{ClientRequest, ResponseExit, ResponseFacts},
    reply::{EmptyReply, WriteBuffers, has_bad_cookie, header_rcode, write_reply},
};
use crate::{
    answer::{Answer, AnswerBuffer, AnswerContext, AnswerLimit, InstancePicker, answer},
    client::DnsClient,
    counters::{QueryCounters, ServiceCounters},
    lookup::{AsyncLookup, LookupFailure},
    query_stats::QuerySamples,
    response_signer::ResponseSigner,
    truncation::MessageLimit,
    wire::{
        flag, rcode,
        request::{DnsRequest, RequestVerdict},
    },
};

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponderOutcome {
    /// It gets no response.
    Dropped,
    Replied,
    /// Nothing is written or counted: the lookup has to be done first.
    NeedsLookup(AsyncLookup),
}

/// What a request is answered with.
#[derive(Clone, Debug)]
pub enum ResponseSource {
    /// The data of the context.
    Context,
    Failure(LookupFailure),
    /// The response of a recursor, rewritten for the client.
    Recursor(Vec<u8>),
    /// The response to an update, or that of a server to a signed query.
    Authenticated(Vec<u8>),
}

/// The state and buffers of the pure path.
pub struct Responder {
    request: DnsRequest,
    picker: InstancePicker,
    answer_buffer: AnswerBuffer,
    cache: AnswerCache,
    response_signer: ResponseSigner,
    write_buffers: WriteBuffers,
    exit: ResponseExit,
}

impl Responder {
    /// Creates a responder. `seed` decides the random order of instances.
    pub fn new(seed: u64) -> Self {
        Self {
            request: DnsRequest::default(),
            picker: InstancePicker::new(seed),
            answer_buffer: AnswerBuffer::default(),
            cache: AnswerCache::default(),
            response_signer: ResponseSigner::default(),
            write_buffers: WriteBuffers::default(),
            exit: ResponseExit::default(),
        }
    }

    /// Divides rate limits by `responders`, the number of responders that answer together.
    pub fn with_rate_shared_by(mut self, responders: usize) -> Self {
        self.exit.rate_divisor = u32::try_from(responders).unwrap_or(u32::MAX);
        self
    }

    /// Sets the seed. Equal seeds draw the same instances from equal data.
    pub fn reseed(&mut self, seed: u64) {
        self.picker.reseed(seed);
    }

    /// The counters since they were last taken.
    pub fn counters(&mut self) -> &mut QueryCounters {
        &mut self.exit.counters
    }

    /// Queries sampled since these were last drained.
    pub fn samples(&mut self) -> &mut QuerySamples {
        &mut self.exit.samples
    }

    /// Queries by service since these were last moved.
    pub fn service_counters(&mut self) -> &mut ServiceCounters {
        &mut self.exit.service_counters
    }

    /// Announces the catalog and the time of the next queries. Cached answers are then checked against it once, and not for
    /// each query.
    pub fn follow(&mut self, catalog: &KnownCatalog, now: u32) {
        self.cache.follow(catalog.shared_state(), now);
    }

    /// Writes the response to `packet` into `out`, which is cleared first.
    pub fn respond(
        &mut self,
        packet: &[u8],
        client: &DnsClient,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> ResponderOutcome {
        self.respond_from(ResponseSource::Context, packet, client, context, out)
    }

    /// The same for any source of the response.
    #[inline]
    pub fn respond_from(
        &mut self,
        source: ResponseSource,
        packet: &[u8],
        client: &DnsClient,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> ResponderOutcome {
        out.clear();
        let verdict = self.request.read(packet, context.config.policy.compat);
        let is_query = verdict == RequestVerdict::Answer;
        let is_authenticated = matches!(source, ResponseSource::Authenticated(_));
        let facts = match (source, verdict) {
            (ResponseSource::Context, RequestVerdict::Answer) => return self.answer_question(client, context, out),
            (ResponseSource::Context, RequestVerdict::Reject { rcode, has_question }) => {
                if let Err(lookup) = self.reject(rcode, has_question, client, context, out) {
                    return ResponderOutcome::NeedsLookup(lookup);
                }
                ResponseFacts::default()
            }
            (ResponseSource::Failure(failure), RequestVerdict::Answer) => {
                let asked = ClientRequest { request: &self.request, client, context };
                write_failure(asked, failure, &mut self.write_buffers, out)
            }
            (ResponseSource::Recursor(reply) | ResponseSource::Authenticated(reply), _) if !reply.is_empty() => {
                *out = reply;
                ResponseFacts { is_query, is_authenticated, ..ResponseFacts::default() }
            }
            _ => return ResponderOutcome::Dropped,
        };
        self.exit.pass(ClientRequest { request: &self.request, client, context }, facts, &mut self.write_buffers, out)
    }

    /// Writes the error for a request that is not a valid query. An update needs a lookup.
    fn reject(
        &mut self,
        rcode: u8,
        has_question: bool,
        client: &DnsClient,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), AsyncLookup> {
        let Self { request, write_buffers, .. } = self;
        let reply = if rcode == rcode::NOTIMP && has_question && takes_update(request, context) {
            // A client agent passes an update on with its signature, whatever keys it has itself.
            if !context.catalog.is_complete() {
                return Err(AsyncLookup::Update);
            }
            let unknown = request.tsig.as_deref().filter(|tsig| !context.config.tsig_keys.has_key_of(tsig));
            EmptyReply::unknown_key(request, unknown.ok_or(AsyncLookup::Update)?, client, context)
        } else {
            let bad_cookie = rcode == rcode::NOERROR && has_bad_cookie(request.edns.as_ref(), client, context);
            let rcode = if bad_cookie { rcode::BADCOOKIE } else { rcode };
            let flags = request.reject_flags(rcode) | header_rcode(rcode);
            let edns = request.edns.filter(|_| context.config.policy.is_rfc_mode());
            EmptyReply { has_question, flags, opt: reply_opt(edns, rcode, None, client, context), tsig: None }
        };
        reply.write(request, client, write_buffers, context, out);
        Ok(())
    }

    /// Answers a valid query.
    fn answer_question(
        &mut self,
        client: &DnsClient,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> ResponderOutcome {
        let Self { request, picker, cache, write_buffers, exit, .. } = self;
        if request.tsig.as_deref().is_some_and(|tsig| context.config.tsig_keys.has_key_of(tsig)) {
            return ResponderOutcome::NeedsLookup(AsyncLookup::CheckTsig);
        }
        let limit = MessageLimit::new(client, request.edns.as_ref(), request.qtype, context.config);
        let key = cache.key(request, limit, context);
        match key.as_ref().and_then(|key| cache.get(key, request, context)) {
            Some(cached) if cached.write(request, client, picker, write_buffers, context, out) => {
                let facts = ResponseFacts {
                    is_query: true,
                    outcome: Some(QueryOutcome::Answered),
                    service: Some((cached.service(), false)),
                    ..ResponseFacts::default()
                };
                exit.pass(ClientRequest { request, client, context }, facts, write_buffers, out)
            }
            Some(_) => self.answer_from_catalog(limit, None, client, context, out),
            None => self.answer_from_catalog(limit, key, client, context, out),
        }
    }

    /// Makes the answer to a query that is unsigned, or signed with an unknown key. With a `key` it may be cached.
    #[inline(never)]
    fn answer_from_catalog(
        &mut self,
        limit: MessageLimit,
        key: Option<CacheKey>,
        client: &DnsClient,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) -> ResponderOutcome {
        let Self { request, picker, answer_buffer, cache, response_signer, write_buffers, exit } = self;
        let asked = ClientRequest { request, client, context };
        let mut response = answer_buffer.take();
        answer(
            request,
            client.address,
            limit.of_answers(context.config.policy.truncation),
            context,
            picker,
            &mut response,
        );
        // A forwarded query keeps its signature: the recursor may know the key (RFC 8945 5.5).
        let unknown_key = request.tsig.as_deref().filter(|_| !response.forward);
        let written = match (unknown_key, response.take_needed_lookup(), response.failure) {
            // Only the servers may have the key.
            (Some(_), ..) if !context.catalog.is_complete() => Err(AsyncLookup::AskServer),
            (Some(tsig), ..) => {
                EmptyReply::unknown_key(request, tsig, client, context).write(
                    request,
                    client,
                    write_buffers,
                    context,
                    out,
                );
                Ok(ResponseFacts { is_query: true, ..ResponseFacts::default() })
            }
            (None, Some(lookup), _) => Err(lookup),
            (None, None, Some(failure)) => Ok(write_failure(asked, failure, write_buffers, out)),
            (None, None, None) => {
                // Before signing, which may turn NXDOMAIN into NOERROR.
                let facts = facts_of(&response);
                if let Some(signer) = context.signer {
                    response_signer.sign_response(request, signer, context, &limit, &mut response);
                }
                write_reply(request, &response, limit, client, write_buffers, context, out);
                Ok(ResponseFacts { signatures: response_signer.take_signatures_made(), ..facts })
            }
        };
        let key = key.filter(|_| written.is_ok() && cache.admits(&response, out));
        answer_buffer.put_back(response);
        if let Some(key) = key {
            // The cache gets all instances. `out` may have only some of them.
            let mut all = answer_buffer.take();
            answer(request, client.address, AnswerLimit::NONE, context, picker, &mut all);
            let opt = reply_opt(request.edns, rcode::NOERROR, None, client, context);
            let opt_len = opt.map_or(0, |opt| opt.encoded_len());
            if let Some(cached) = CachedAnswer::new(key, request, &all, out, opt_len, write_buffers) {
                cache.insert(cached, request);
            }
            answer_buffer.put_back(all);
        }
        match written {
            Ok(facts) => exit.pass(asked, facts, write_buffers, out),
            Err(lookup) => ResponderOutcome::NeedsLookup(lookup),
        }
    }
}

/// Writes the response to a query that cannot be answered.
fn write_failure(
    ClientRequest { request, client, context }: ClientRequest<'_, '_>,
    failure: LookupFailure,
    write_buffers: &mut WriteBuffers,
    out: &mut Vec<u8>,
) -> ResponseFacts<'static> {
    let ede = (failure.info_code, failure.extra_text.as_bytes());
    let opt = reply_opt(request.edns, failure.rcode, Some(ede), client, context);
    let origin_flag = if failure.is_authoritative { flag::AA } else { flag::RA };
    let flags = request.reply_flags() | origin_flag | header_rcode(failure.rcode);
    EmptyReply { has_question: true, flags, opt, tsig: None }.write(request, client, write_buffers, context, out);
    let is_own_failure = failure.rcode == rcode::SERVFAIL && context.config.match_domain(&request.qname).is_some();
    ResponseFacts {
        is_query: true,
        outcome: is_own_failure.then_some(QueryOutcome::Failed),
        ..ResponseFacts::default()
    }
}

fn facts_of<'a>(answer: &Answer<'a>) -> ResponseFacts<'a> {
    ResponseFacts {
        is_query: true,
        outcome: query_outcome(answer),
        service: answer.service.map(|service| (service, answer.answers.is_empty())),
        is_stale: answer.is_stale,
        fails_open: answer.fails_open,
        ..ResponseFacts::default()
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

/// Whether to accept an update. A client agent without its own allowlist accepts it too, and forwards it to the
/// servers.
fn takes_update(request: &DnsRequest, context: &AnswerContext<'_>) -> bool {
    let is_for_servers = request.tsig.is_some() && !context.catalog.is_complete();
    request.is_update() && (is_for_servers || !context.config.policy.updates.is_empty())
}
