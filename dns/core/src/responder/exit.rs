//! The last stage for every response: rate limiting, counters and statistics.

use usher_model::api::QueryOutcome;

use super::{
    ResponderOutcome,
    reply::{EmptyReply, WriteBuffers, has_good_cookie, reply_opt},
};
use crate::{
    answer::AnswerContext,
    client::{DnsClient, DnsTransport},
    counters::{QueryCounters, ServiceCounters},
    query_stats::QuerySamples,
    rrl::{ResponseClass, ResponseRateLimiter, RrlAction},
    wire::{flag, rcode, read_u16, request::DnsRequest},
};

/// What is counted about a response, besides its header.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ResponseFacts<'a> {
    /// Whether the request is a valid query.
    pub(super) is_query: bool,
    /// `None` if the statistics do not cover it.
    pub(super) outcome: Option<QueryOutcome>,
    /// The service that it is for, and whether it has no answers.
    pub(super) service: Option<(&'a str, bool)>,
    pub(super) is_stale: bool,
    pub(super) fails_open: bool,
    pub(super) signatures: u64,
    /// Whether a key has identified the client, whose address then cannot be forged.
    pub(super) is_authenticated: bool,
}

/// One request with its client.
#[derive(Clone, Copy)]
pub(super) struct ClientRequest<'r, 'a> {
    pub(super) request: &'r DnsRequest,
    pub(super) client: &'r DnsClient,
    pub(super) context: &'r AnswerContext<'a>,
}

#[derive(Default)]
pub(super) struct ResponseExit {
    pub(super) counters: QueryCounters,
    pub(super) service_counters: ServiceCounters,
    pub(super) samples: QuerySamples,
    /// The number of responders that share the rate limit.
    pub(super) rate_divisor: u32,
    limiter: ResponseRateLimiter,
}

impl ResponseExit {
    /// Lets the response in `out` pass, or truncates or drops it. Queries of the agent itself are not counted.
    #[inline]
    pub(super) fn pass(
        &mut self,
        asked: ClientRequest<'_, '_>,
        facts: ResponseFacts<'_>,
        write_buffers: &mut WriteBuffers,
        out: &mut Vec<u8>,
    ) -> ResponderOutcome {
        let ClientRequest { request, client, context } = asked;
        if client.is_internal {
            return ResponderOutcome::Replied;
        }
        self.count_query(request, facts);
        let has_limit = context.config.policy.responses_per_second > 0 && !facts.is_authenticated;
        let action = if has_limit { self.limit_rate(asked, write_buffers, out) } else { RrlAction::Send };
        if action == RrlAction::Drop {
            return ResponderOutcome::Dropped;
        }
        self.counters.count_reply(out);
        // After a truncated response the client repeats the query over TCP.
        if let Some(outcome) = facts.outcome.filter(|_| action == RrlAction::Send)
            && context.config.policy.history
            && self.samples.is_due(context.now)
        {
            self.samples.push(context.now, request.qname.wire(), client.address, outcome);
        }
        ResponderOutcome::Replied
    }

    #[inline]
    fn count_query(&mut self, request: &DnsRequest, facts: ResponseFacts<'_>) {
        if facts.is_query {
            let top_level = request.qname.label(request.qname.label_count().saturating_sub(1));
            self.counters.count_query(request.qtype, top_level == b"arpa");
        }
        if let Some((service, is_negative)) = facts.service {
            self.service_counters.count_query(service, is_negative);
        }
        self.counters.stale += u64::from(facts.is_stale);
        self.counters.failed_open += u64::from(facts.fails_open);
        self.counters.signatures += facts.signatures;
    }

    /// Applies response rate limiting to the response in `out`.
    #[inline(never)]
    fn limit_rate(
        &mut self,
        ClientRequest { request, client, context }: ClientRequest<'_, '_>,
        write_buffers: &mut WriteBuffers,
        out: &mut Vec<u8>,
    ) -> RrlAction {
        let is_unproven = |address: &_| {
            client.transport == DnsTransport::Udp
                && client.signature_len() == 0
                && !has_good_cookie(request.edns.as_ref(), *address, context)
        };
        let Some(address) = client.address.filter(is_unproven) else { return RrlAction::Send };
        let max = (context.config.policy.responses_per_second / self.rate_divisor.max(1)).max(1);
        let action = self.limiter.check(address, response_class(request, out), max, context.now);
        if action != RrlAction::Send {
            self.counters.limited += 1;
            out.clear();
        }
        if action == RrlAction::Slip {
            let ede = Some((0, &b"too many replies to this network: use TCP or a cookie"[..]));
            let opt = reply_opt(request.edns, rcode::NOERROR, ede, client, context);
            let reply = EmptyReply { has_question: true, flags: request.reply_flags() | flag::TC, opt, tsig: None };
            reply.write(request, client, write_buffers, context, out);
        }
        action
    }
}

/// Classifies the response in `out` for rate limiting.
fn response_class<'r>(request: &'r DnsRequest, out: &[u8]) -> ResponseClass<'r> {
    let code = read_u16(out, 2).unwrap_or(0) & 15;
    let has_answers = read_u16(out, 6).is_some_and(|answers| answers > 0);
    match u8::try_from(code).unwrap_or(rcode::SERVFAIL) {
        rcode::NOERROR if has_answers => ResponseClass::Answer(request.qname.wire(), request.qtype),
        rcode::NOERROR | rcode::NXDOMAIN => ResponseClass::Negative,
        _ => ResponseClass::Error,
    }
}
