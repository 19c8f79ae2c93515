//! Fuzz target: takes any bytes as a recursor's reply, and passes them through everything but sockets: matching,
//! caching, aging, rewriting for the client, and extracting addresses.
//!
//! Here because these modules are private. Compiled for `tests/fuzz`.

use std::time::Duration;

use hickory_proto::op::Message;
use tokio::time::Instant;
use usher_dns_core::{
    policy::CompatMode,
    wire::{
        HEADER, IN,
        edns::ReplyOpt,
        flag,
        qname::QName,
        read_u16,
        request::{DnsRequest, RequestVerdict},
        rtype,
    },
};
use usher_net::dns::{is_answer, is_reply};

use super::{
    cache::{CacheLimits, CacheLookup, RecursorCache},
    record_frames::{FrameSection, RecordFrame, parse_frames},
    reply_rewrite::{EdnsRewrite, ReplySizeLimit, rewrite_for},
    upstream_query::UpstreamQuery,
    upstream_reply::{CacheableReply, MAX_LIFE},
};

/// The query's name if the reply has none.
const NAME: &[u8] = b"\x03wWw\x07eXample\x03com";
/// How long stale answers are served.
const STALE: Duration = Duration::from_secs(3600);
/// The client's message id.
const ID: [u8; 2] = *b"\xc1\xd2";

/// The first byte selects the client's flags and EDNS, the rest is the reply.
pub fn run(bytes: &[u8]) {
    let Some((options, reply)) = bytes.split_first() else { return };
    let packet = packet(*options, reply);
    let mut request = DnsRequest::default();
    let Some(query) = UpstreamQuery::from_client(&packet) else { panic!("a good question is refused: {packet:02x?}") };
    if request.read(&packet, CompatMode::Rfc) != RequestVerdict::Answer {
        // A class that is not forwarded.
        return;
    }
    let mut reply = reply.to_vec();
    if let Some(id) = reply.get_mut(..2) {
        // Queries are sent with a random id; here it is 0.
        id.fill(0);
    }
    check_addresses(&reply);
    let qtype = query.cache_key.as_ref().map_or(rtype::A, super::upstream_query::CacheKey::qtype);
    if let Some(cached) = CacheableReply::new(&reply, qtype) {
        check_ages(&cached, &reply);
    }
    if !is_reply(&query.message, &reply) || !is_answer(&reply) {
        return;
    }
    check_responses(&reply, &request);
    let Some(key) = &query.cache_key else { return };
    let start = Instant::now();
    let mut cache = RecursorCache::new(CacheLimits { entries: 100, max_stale: STALE });
    cache.insert_reply(key, &reply, start);
    for seconds in [0, 1, 29, 900, 86_400, 89_999, 90_001] {
        match cache.lookup(key, start + Duration::from_secs(seconds)) {
            CacheLookup::Fresh(message) | CacheLookup::Stale(message) | CacheLookup::StaleFailed(message) => {
                assert_eq!(message.len(), reply.len(), "{seconds} s");
                assert!(seconds <= 90_000, "kept for too long");
                check_responses(&message, &request);
            }
            CacheLookup::Miss | CacheLookup::Failed => {}
        }
    }
}

/// A client's request for the question in the reply.
fn packet(options: u8, reply: &[u8]) -> Vec<u8> {
    let mut name = QName::default();
    let name_end = name.read(reply, HEADER);
    let type_and_class = name_end.and_then(|at| Some((read_u16(reply, at)?, read_u16(reply, at + 2)?)));
    let (qtype, class) = type_and_class.unwrap_or((rtype::A, IN));
    let edns = options & 1 != 0;
    let mut packet = ID.to_vec();
    packet.extend_from_slice(&[options >> 1 & 1, options & 0x30, 0, 1, 0, 0, 0, 0, 0, u8::from(edns)]);
    packet.extend_from_slice(if name_end.is_some() { name.wire() } else { NAME });
    packet.push(0);
    packet.extend_from_slice(&qtype.to_be_bytes());
    packet.extend_from_slice(&class.to_be_bytes());
    if edns {
        let sizes = [0, 512, 600, 1232, 4096, 65_535, 513, 1];
        let size: u16 = sizes.get(usize::from(options >> 5)).copied().unwrap_or_default();
        packet.extend_from_slice(&[0, 0, 41]);
        packet.extend_from_slice(&size.to_be_bytes());
        packet.extend_from_slice(&[0, 0, options << 4 & 0x80, 0, 0, 0]);
    }
    packet
}

/// Checks the responses for a client over UDP and TCP, with our EDNS and with the recursor's.
fn check_responses(message: &[u8], request: &DnsRequest) {
    let size = request.edns.map_or(512, |edns| usize::from(edns.udp_size.clamp(512, 1232)));
    let own_opt = ReplyOpt { udp_size: 1232, cookie: Some([7; 24]), ede: Some((3, b"old")), ..ReplyOpt::default() };
    for edns in [EdnsRewrite::Keep, EdnsRewrite::Replace(request.edns.map(|_| own_opt))] {
        let rewrite = |limit| rewrite_for(message.to_vec(), request, limit, edns);
        let udp = rewrite(ReplySizeLimit { max_bytes: size, may_truncate: true });
        let tcp = rewrite(ReplySizeLimit { max_bytes: 65_535, may_truncate: false });
        assert!(udp.len() <= size, "{} bytes of {size}", udp.len());
        assert!(!is_truncated(&tcp) || is_truncated(message), "whole over TCP");
        for response in [&udp, &tcp] {
            assert_eq!(response.get(..2), Some(&ID[..]), "the client's id");
            assert_eq!(read_u16(response, 2).map(|flags| flags & flag::QR), Some(flag::QR), "a reply");
            // A truncated reply may lack the question. The client adds it to a datagram, and TCP has no such replies.
            if parse_frames(message).is_some() && read_u16(message, 4) == Some(1) {
                check_edns(response, edns);
            }
        }
        if is_truncated(&udp) && !is_truncated(message) {
            // Another parser must read it: only the question, and at most an OPT record.
            let parsed =
                Message::from_vec(&udp).unwrap_or_else(|error| panic!("{error}: {udp:02x?} of {message:02x?}"));
            assert_eq!((parsed.queries.len(), parsed.answers.len(), parsed.additionals.len()), (1, 0, 0), "{udp:02x?}");
            let name = request.qname.wire();
            assert_eq!(udp.get(HEADER..HEADER + name.len()), Some(name), "in the client's letters");
        }
    }
}

/// Checks that no record is lost, and that our OPT record is the last.
fn check_edns(response: &[u8], edns: EdnsRewrite<'_>) {
    let Some(frames) = parse_frames(response) else { panic!("records are lost: {response:02x?}") };
    let opts =
        frames.iter().filter(|frame| frame.section == FrameSection::Additional && frame.rtype == rtype::OPT).count();
    let last = frames.last().is_some_and(|last| last.rtype == rtype::OPT);
    match edns {
        EdnsRewrite::Replace(Some(_)) => assert!(opts > 0, "EDNS is lost: {response:02x?}"),
        EdnsRewrite::Replace(None) => assert!(opts != 1 || !last, "EDNS for who has none: {response:02x?}"),
        EdnsRewrite::Keep => {}
    }
}

/// Checks that a cached reply differs from the original only in TTLs and the AA flag.
fn check_ages(cached: &CacheableReply, reply: &[u8]) {
    assert!(cached.life() <= Duration::from_secs(MAX_LIFE.into()) && !cached.life().is_zero(), "{:?}", cached.life());
    let before = parse_frames(reply).unwrap_or_default();
    for message in [cached.aged(Duration::ZERO), cached.aged(cached.life() - Duration::from_secs(1)), cached.stale()] {
        let after = parse_frames(&message).unwrap_or_default();
        assert_eq!(message.len(), reply.len(), "as long as it was");
        let data_ranges =
            |frames: &[RecordFrame]| frames.iter().map(|frame| (frame.rtype, frame.data.clone())).collect::<Vec<_>>();
        assert_eq!(data_ranges(&before), data_ranges(&after), "no record moves");
        // Only TTLs and the byte with AA may differ.
        let ttls: Vec<usize> = before.iter().filter_map(RecordFrame::ttl_at).map(usize::from).collect();
        for (at, (old, new)) in reply.iter().zip(&message).enumerate() {
            let may_differ = at == 2 || ttls.iter().any(|ttl| (*ttl..ttl + 4).contains(&at));
            assert!(old == new || may_differ, "byte {at}");
        }
    }
}

/// Checks that the owners of all addresses and aliases are valid names.
fn check_addresses(reply: &[u8]) {
    for record in super::records(reply) {
        assert!(record.owner.len() < 255, "an owner of {} bytes", record.owner.len());
    }
}

fn is_truncated(reply: &[u8]) -> bool {
    read_u16(reply, 2).is_some_and(|flags| flags & flag::TC != 0)
}
