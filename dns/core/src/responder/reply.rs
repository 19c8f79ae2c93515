//! Writes responses: their OPT records and flags, and as many records as fit.

use std::{net::IpAddr, time::Duration};

use crate::{
    answer::{Answer, AnswerContext},
    client::DnsClient,
    cookie,
    policy::CompatMode,
    truncation::{MessageLimit, TruncationPlan, TruncationScratch, truncate},
    wire::{
        HEADER,
        edns::{CookieOption, Edns, ReplyOpt},
        flag, rcode,
        request::DnsRequest,
        tsig::TsigRecord,
        writer::{CompressionState, MessageSection, MessageWriter, NameStyle},
    },
};

/// Padded responses are filled up to a multiple of this many bytes (RFC 8467 4.1).
const PADDING_BLOCK: usize = 468;

/// Buffers for writing messages.
#[derive(Default)]
pub(super) struct WriteBuffers {
    pub(super) compression: CompressionState,
    truncation: TruncationScratch,
}

pub(super) fn has_good_cookie(edns: Option<&Edns>, client: IpAddr, context: &AnswerContext<'_>) -> bool {
    let Some(Edns { cookie: CookieOption::Both(client_cookie, Some(server_cookie)), .. }) = edns else {
        return false;
    };
    cookie::is_good(context.config.policy.secret_of_cookies(), *client_cookie, *server_cookie, client, context.now)
}

/// Whether the request has a server cookie that is not ours, or has expired.
pub(super) fn has_bad_cookie(edns: Option<&Edns>, client: &DnsClient, context: &AnswerContext<'_>) -> bool {
    let has_server_cookie = edns.is_some_and(|edns| matches!(edns.cookie, CookieOption::Both(..)));
    let is_good = || client.address.is_some_and(|address| has_good_cookie(edns, address, context));
    has_server_cookie && !is_good()
}

/// The bits of a response code that are in the header.
pub(super) fn header_rcode(rcode: u8) -> u16 {
    u16::from(rcode & 15)
}

/// The response's OPT record, if the request has one.
pub fn reply_opt<'o>(
    requested: Option<Edns>,
    rcode: u8,
    error: Option<(u16, &'o [u8])>,
    client: &DnsClient,
    context: &AnswerContext<'o>,
) -> Option<ReplyOpt<'o>> {
    let requested = requested?;
    let policy = &context.config.policy;
    if policy.compat == CompatMode::Consul {
        return Some(ReplyOpt { udp_size: requested.udp_size, subnet: requested.subnet, ..ReplyOpt::default() });
    }
    Some(ReplyOpt {
        udp_size: policy.advertised_udp_size(),
        rcode,
        dnssec_ok: requested.dnssec_ok,
        compact_ok: requested.compact_ok && context.signer.is_some(),
        subnet: requested.subnet,
        is_for_subnet: false,
        nsid: requested.nsid.then_some(policy.node_name.as_bytes()),
        cookie: reply_cookie(requested.cookie, client, context),
        keepalive: client.idle_timeout.filter(|_| requested.keepalive).map(tenths),
        ede: error,
        padding_block: if requested.padding && client.transport.is_encrypted() { PADDING_BLOCK } else { 0 },
    })
}

/// The client cookie and a new server cookie.
fn reply_cookie(received: CookieOption, client: &DnsClient, context: &AnswerContext<'_>) -> Option<[u8; 24]> {
    let policy = &context.config.policy;
    let client_cookie = match received {
        CookieOption::Both(client_cookie, _) => client_cookie,
        CookieOption::Client(client_cookie) if policy.offers_cookies() => client_cookie,
        CookieOption::Client(_) | CookieOption::None | CookieOption::Broken => return None,
    };
    Some(cookie::issue(policy.secret_of_cookies(), client_cookie, client.address?, context.now))
}

fn tenths(idle: Duration) -> u16 {
    u16::try_from(idle.as_millis() / 100).unwrap_or(u16::MAX)
}

/// A response without records.
pub(super) struct EmptyReply<'o> {
    pub(super) has_question: bool,
    pub(super) flags: u16,
    pub(super) opt: Option<ReplyOpt<'o>>,
    /// The request's TSIG record, if its key is unknown.
    pub(super) tsig: Option<&'o TsigRecord>,
}

impl<'o> EmptyReply<'o> {
    /// The response to a request that is signed with an unknown key (RFC 8945 section 5.2.1).
    pub(super) fn unknown_key(
        request: &DnsRequest,
        tsig: &'o TsigRecord,
        client: &DnsClient,
        context: &AnswerContext<'o>,
    ) -> Self {
        let flags = request.reply_flags() | header_rcode(rcode::NOTAUTH);
        let opt = reply_opt(request.edns, rcode::NOTAUTH, None, client, context);
        Self { has_question: true, flags, opt, tsig: Some(tsig) }
    }

    pub(super) fn write(
        &self,
        request: &DnsRequest,
        client: &DnsClient,
        write_buffers: &mut WriteBuffers,
        context: &AnswerContext<'_>,
        out: &mut Vec<u8>,
    ) {
        let max = MessageLimit::new(client, request.edns.as_ref(), request.qtype, context.config).max_bytes();
        let signature = self.tsig.map_or(0, |tsig| tsig.encoded_len(0));
        let rest = HEADER + request.qname.wire().len() + 5 + self.opt.map_or(0, |opt| opt.encoded_len());
        let fits = signature == 0 || rest + signature <= max;
        // A TSIG record that is too long for a datagram is left out, and TC makes the client retry over TCP.
        let flags = self.flags | if fits { 0 } else { flag::TC };
        let mut writer =
            MessageWriter::begin(out, &mut write_buffers.compression, request, &[], flags, name_style(context));
        if self.has_question {
            writer.question(request);
        }
        if let Some(opt) = &self.opt {
            writer.opt(opt, if fits { max - signature } else { max });
        }
        if let Some(tsig) = self.tsig.filter(|_| fits) {
            writer.unknown_key(tsig);
        }
        writer.finish();
    }
}

/// Writes as much of the answer as fits.
pub(super) fn write_reply(
    request: &DnsRequest,
    answer: &Answer<'_>,
    limit: MessageLimit,
    client: &DnsClient,
    write_buffers: &mut WriteBuffers,
    context: &AnswerContext<'_>,
    out: &mut Vec<u8>,
) {
    let WriteBuffers { compression, truncation: scratch } = write_buffers;
    let ede = answer.ede.map(|(code, words)| (code, words.of(&answer.buffer)));
    let edns = request.edns.filter(|_| answer.edns);
    let opt = reply_opt(edns, answer.rcode, ede, client, context)
        .map(|opt| ReplyOpt { is_for_subnet: answer.is_for_subnet, ..opt });
    let limit = limit.with_opt(opt.map_or(0, |opt| opt.encoded_len()));
    let flags = flags(request, answer);
    let write = |plan: &TruncationPlan, scratch: &TruncationScratch| {
        let flags = flags | if plan.truncated { flag::TC } else { 0 };
        let mut writer = MessageWriter::begin(out, compression, request, &answer.buffer, flags, name_style(context));
        writer.question(request);
        for record in plan.answers(answer) {
            writer.record(MessageSection::Answer, record);
        }
        for record in answer.authority.iter().filter(|_| plan.authority) {
            writer.record(MessageSection::Authority, record);
        }
        for record in plan.additional(answer, scratch) {
            writer.record(MessageSection::Additional, record);
        }
        if let Some(opt) = &opt {
            writer.opt(opt, limit.max_bytes());
        }
        writer.finish()
    };
    truncate(answer, request.qname.wire(), &limit, context.config, scratch, write);
}

/// How the settings want names written.
pub(super) fn name_style(context: &AnswerContext<'_>) -> NameStyle {
    NameStyle { compress: !context.config.policy.disable_compression, share_targets: true }
}

/// The flags of a response that is not truncated.
fn flags(request: &DnsRequest, answer: &Answer<'_>) -> u16 {
    let set = |bit: u16, on: bool| if on { bit } else { 0 };
    request.reply_flags()
        | set(flag::AA, answer.authoritative)
        | set(flag::RA, answer.recursion)
        | header_rcode(answer.rcode)
}
