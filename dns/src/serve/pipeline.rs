//! What every transport does with a request. Each response passes [`ClientQuery::respond`] exactly once.
//!
//! ```text
//!   answer ─► respond ─► responder: rate limit, counters ─► query log ─► the transport sends it
//!      │         ▲
//!      ├─────────┤  the cached reply of a recursor, or a failure that is known without waiting
//!      └─► PendingLookup ─► a task of `async_lookup`
//! ```

use std::time::Instant;

use tokio::sync::OwnedSemaphorePermit;
use usher_catalog::KnownCatalog;
use usher_dns_core::{
    answer::{AnswerContext, ExternalNames},
    client::{DnsClient, DnsTransport},
    lookup::{AsyncLookup, LookupFailure},
    query_target::has_own_names_below,
    responder::{Responder, ResponderOutcome, ResponseSource, reply_opt},
    truncation::MessageLimit,
    wire::{
        rcode,
        request::{DnsRequest, RequestVerdict},
    },
};

use super::{server_state::DnsServerState, shared_counters::SharedCounters};
use crate::recurse::reply_rewrite::{EdnsRewrite, RecursorReply, ReplySizeLimit, rewrite_for};

/// A request with its client.
#[derive(Clone, Copy)]
pub(super) struct ClientQuery<'q> {
    pub(super) state: &'q DnsServerState,
    pub(super) packet: &'q [u8],
    pub(super) client: &'q DnsClient,
}

/// The lookup that a request needs, with the permit for it.
pub(super) struct PendingLookup {
    pub(super) lookup: AsyncLookup,
    pub(super) permit: OwnedSemaphorePermit,
}

impl ClientQuery<'_> {
    /// Writes the response into `reply`, unless there is to be none or the request has to wait. Requests that need not wait
    /// take no permit, so they are answered even while slow lookups hold all of them.
    #[inline]
    pub(super) fn answer(
        self,
        responder: &mut Responder,
        context: &AnswerContext<'_>,
        reply: &mut Vec<u8>,
    ) -> Option<PendingLookup> {
        let lookup = self.respond(ResponseSource::Context, responder, context, reply)?;
        let source = match self.source_without_waiting(&lookup, context) {
            Some(source) => source,
            None => match self.state.lookup_limits.permit_for(&lookup) {
                Some(permit) => return Some(PendingLookup { lookup, permit }),
                // The host's resolvers only add to an answer.
                None if matches!(lookup, AsyncLookup::ResolveNames(_)) && !context.config.has_recursors() => {
                    let mut external_names = ExternalNames::default();
                    external_names.set_complete();
                    let context = AnswerContext { external_names: &external_names, ..*context };
                    self.respond(ResponseSource::Context, responder, &context, reply)?;
                    ResponseSource::Failure(LookupFailure::TOO_MANY_LOOKUPS)
                }
                None => ResponseSource::Failure(LookupFailure::TOO_MANY_LOOKUPS),
            },
        };
        self.respond(source, responder, context, reply);
        None
    }

    /// Writes the response into `reply`, or returns the lookup that is needed first.
    #[inline]
    pub(super) fn respond(
        self,
        source: ResponseSource,
        responder: &mut Responder,
        context: &AnswerContext<'_>,
        reply: &mut Vec<u8>,
    ) -> Option<AsyncLookup> {
        match responder.respond_from(source, self.packet, self.client, context, reply) {
            ResponderOutcome::NeedsLookup(lookup) => return Some(lookup),
            ResponderOutcome::Replied if self.state.query_log.is_active() => {
                self.state.query_log.record(self.client, reply);
            }
            ResponderOutcome::Replied | ResponderOutcome::Dropped => {}
        }
        None
    }

    fn source_without_waiting(self, lookup: &AsyncLookup, context: &AnswerContext<'_>) -> Option<ResponseSource> {
        match lookup {
            AsyncLookup::Forward => {
                Some(self.recursor_source(self.state.recursors().cached_reply(self.packet)?, context))
            }
            // Nobody waits for servers that are known to be unreachable.
            AsyncLookup::Subscribe(missing) if missing.iter().any(|missing| missing.datacenter.is_none()) => {
                cut_off_failure(context.catalog).map(ResponseSource::Failure)
            }
            _ => None,
        }
    }

    /// Turns the result of forwarding into the response for the client.
    pub(super) fn recursor_source(
        self,
        result: Result<RecursorReply, LookupFailure>,
        context: &AnswerContext<'_>,
    ) -> ResponseSource {
        let mut reply = match result {
            Ok(reply) => reply,
            Err(failure) => return ResponseSource::Failure(failure),
        };
        let client = self.client;
        let policy = &context.config.policy;
        let mut request = DnsRequest::default();
        if request.read(self.packet, policy.compat) != RequestVerdict::Answer {
            // The settings have changed: the request was valid before.
            return ResponseSource::Context;
        }
        if policy.is_rfc_mode()
            && request.edns.is_none_or(|edns| !edns.dnssec_ok)
            && has_own_names_below(&request.qname, context.config)
        {
            reply.change_nxdomain_to_nodata();
        }
        let max_bytes = MessageLimit::new(client, request.edns.as_ref(), request.qtype, context.config).max_bytes();
        let limit = ReplySizeLimit { max_bytes, may_truncate: client.transport == DnsTransport::Udp };
        let edns = if policy.is_rfc_mode() && request.tsig.is_none() {
            EdnsRewrite::Replace(reply_opt(request.edns, rcode::NOERROR, reply.stale_ede(), client, context))
        } else {
            EdnsRewrite::Keep
        };
        ResponseSource::Recursor(rewrite_for(reply.message, &request, limit, edns))
    }
}

/// The reason why no server can send what the catalog lacks; `None` if one may.
pub(super) fn cut_off_failure(catalog: &KnownCatalog) -> Option<LookupFailure> {
    let failure = if catalog.is_too_old() { LookupFailure::CATALOG_STALE } else { LookupFailure::NO_SERVER_REACHABLE };
    catalog.is_cut_off().then_some(failure)
}

/// Moves the counts of the responses that were made since `started` from the responder to the server. Those by service stay:
/// moving them takes a lock.
pub(super) fn publish_counts(
    state: &DnsServerState,
    responder: &mut Responder,
    counters: &SharedCounters,
    started: Instant,
) {
    let mut counted = std::mem::take(responder.counters());
    counted.record_latency(started.elapsed(), counted.by_rcode.iter().sum());
    counters.add(counted);
    state.query_stats.add_samples(responder.samples());
}

/// The same with those by service, for responders that have no counters of their own.
pub(super) fn publish_all_counts(
    state: &DnsServerState,
    responder: &mut Responder,
    transport: DnsTransport,
    started: Instant,
) {
    let counters = state.counters_of(transport);
    publish_counts(state, responder, counters, started);
    counters.add_services(responder.service_counters());
}
