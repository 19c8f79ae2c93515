//! Any bytes as a packet: checks the responses in both modes, over each transport, from responders that are reused.

use std::{
    cell::RefCell,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use hickory_proto::{op::Message, rr::RecordType, serialize::binary::DecodeError};
use usher_dns_core::{
    answer::{AnswerContext, ExternalData, ExternalNames, ExternalRecord},
    client::{DnsClient, DnsTransport},
    lookup::{AsyncLookup, LookupFailure},
    policy::CompatMode,
    responder::{Responder, ResponderOutcome, ResponseSource},
    wire::request::{DnsRequest, RequestVerdict},
};

use super::{catalog, memory};
use crate::common::DnsFixture;

/// Maximum number of bytes that a responder and its output buffer may hold. Its caches may take 10 MiB.
const MAX_HELD: isize = 12 << 20;
/// A response over a stream may have TC only if it is larger than this.
const STREAM_FULL: usize = 32 << 10;

/// The clients. Those over streams come first, because their responses are complete.
fn clients() -> [DnsClient; 5] {
    let remote = Some(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)));
    let local = Some(IpAddr::V4(Ipv4Addr::LOCALHOST));
    [
        DnsClient { address: remote, idle_timeout: Some(Duration::from_secs(10)), ..DnsClient::by(DnsTransport::Tcp) },
        DnsClient::by(DnsTransport::Https),
        DnsClient::by(DnsTransport::Udp),
        DnsClient { address: remote, ..DnsClient::by(DnsTransport::Udp) },
        DnsClient { address: local, ..DnsClient::by(DnsTransport::Udp) },
    ]
}

/// A fixture, and the responder that has answered all packets so far.
pub struct FuzzedServer {
    pub fixture: DnsFixture,
    responder: Responder,
    reply: Vec<u8>,
    held: isize,
}

thread_local! {
    static SERVERS: RefCell<[FuzzedServer; catalog::FIXTURES]> =
        RefCell::new(catalog::fixtures().map(|fixture| FuzzedServer {
            fixture,
            responder: Responder::new(7),
            reply: Vec::new(),
            held: 0,
        }));
}

/// The properties by which responses are compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplySummary {
    pub code: u16,
    pub authoritative: bool,
    pub truncated: bool,
    /// Whether the answers have an alias.
    pub aliased: bool,
    pub counts: [usize; 3],
    pub bytes: usize,
}

/// The fuzz target.
pub fn run(packet: &[u8]) {
    each_server(|server| {
        server.ask_all(packet);
    });
}

/// Calls `with` for each server.
pub fn each_server(mut with: impl FnMut(&mut FuzzedServer)) {
    SERVERS.with_borrow_mut(|servers| servers.iter_mut().for_each(&mut with));
}

impl FuzzedServer {
    /// Sends the packet over all transports. Returns the responses over a stream and over UDP, if there were any.
    pub fn ask_all(&mut self, packet: &[u8]) -> Option<[ReplySummary; 2]> {
        let mut stream: Option<ReplySummary> = None;
        let mut datagram = None;
        for client in clients() {
            let response = self.ask(packet, &client);
            if client.transport != DnsTransport::Udp {
                stream = response;
                continue;
            }
            assert_eq!(stream.is_some(), response.is_some(), "a reply over one transport alone");
            let (Some(full), Some(truncated)) = (&stream, response) else { continue };
            assert_eq!((full.code, full.authoritative), (truncated.code, truncated.authoritative));
            let has_more = full.counts[0] > truncated.counts[0] || full.counts[2] > truncated.counts[2];
            assert!(
                !truncated.truncated || full.truncated || has_more || full.bytes > truncated.bytes,
                "TC for no reason: {truncated:?}"
            );
            datagram = Some(truncated);
        }
        stream.zip(datagram).map(<[ReplySummary; 2]>::from)
    }

    fn ask(&mut self, packet: &[u8], client: &DnsClient) -> Option<ReplySummary> {
        let before = memory::held();
        let outcome = self.respond(packet, client);
        self.held += memory::held() - before;
        assert!(self.held <= MAX_HELD, "{} bytes are held", self.held);
        match outcome {
            ResponderOutcome::Dropped => {
                assert!(self.reply.is_empty(), "dropped, and written");
                None
            }
            ResponderOutcome::Replied => Some(check(&self.fixture, packet, client, &self.reply)),
            ResponderOutcome::NeedsLookup(lookup) => panic!("{lookup:?} is left"),
        }
    }

    /// Sends the packet to a new responder, which selects other instances.
    pub fn ask_another(&mut self, packet: &[u8], client: &DnsClient) -> Option<ReplySummary> {
        let reused = std::mem::replace(&mut self.responder, Responder::new(99));
        let outcome = self.respond(packet, client);
        self.responder = reused;
        (outcome == ResponderOutcome::Replied).then(|| check(&self.fixture, packet, client, &self.reply))
    }

    /// The outcome after all lookups.
    fn respond(&mut self, packet: &[u8], client: &DnsClient) -> ResponderOutcome {
        let Self { fixture, responder, reply, .. } = self;
        let context = fixture.context();
        let lookup = match responder.respond(packet, client, &context, reply) {
            ResponderOutcome::NeedsLookup(lookup) => lookup,
            outcome => return outcome,
        };
        assert!(!context.config.policy.recursors.is_empty(), "{lookup:?} without recursors");
        let mut external_names = ExternalNames::default();
        if let AsyncLookup::ResolveNames(names) = lookup {
            names.iter().for_each(|(name, qtype)| external_names.add(name, *qtype, resolved_records(name)));
            external_names.set_complete();
            let context = AnswerContext { external_names: &external_names, ..context };
            match responder.respond(packet, client, &context, reply) {
                ResponderOutcome::NeedsLookup(_) => {}
                outcome => return outcome,
            }
        }
        responder.respond_from(ResponseSource::Failure(LookupFailure::NO_RECURSOR), packet, client, &context, reply)
    }
}

/// A recursor's answer for a name: an alias, and the addresses of its target.
fn resolved_records(name: &[u8]) -> Vec<ExternalRecord> {
    assert!(name.len() < 255 && !name.is_empty(), "{name:02x?} is asked for");
    let target = b"\x05alias\x07example\x03net".to_vec();
    vec![
        ExternalRecord { owner: name.to_vec(), ttl: 60, data: ExternalData::Cname(target.clone()) },
        ExternalRecord { owner: target.clone(), ttl: u32::MAX, data: ExternalData::A([192, 0, 2, 80].into()) },
        ExternalRecord { owner: target, ttl: 0, data: ExternalData::Aaaa("2001:db8::80".parse().unwrap()) },
    ]
}

/// Checks the invariants of every response.
pub fn check(fixture: &DnsFixture, packet: &[u8], client: &DnsClient, reply: &[u8]) -> ReplySummary {
    let policy = &fixture.config.policy;
    let mut request = DnsRequest::default();
    let verdict = request.read(packet, policy.compat);
    assert_ne!(verdict, RequestVerdict::Drop, "replied to what is dropped");
    let message = read(reply).unwrap_or_else(|error| panic!("{error}: {reply:02x?} to {packet:02x?}"));
    assert!(reply[..2] == packet[..2] && reply[2] & 0x80 != 0, "id and QR: {reply:02x?}");
    let limit = match client.transport {
        DnsTransport::Udp => {
            let limit_by_policy = policy.udp_payload_to(client.address).max(512);
            usize::from(request.edns.map_or(512, |edns| edns.udp_size.clamp(512, limit_by_policy)))
        }
        _ => 65_535,
    };
    assert!(reply.len() <= limit, "{} bytes of {limit}", reply.len());
    let code = message.metadata.response_code;
    if policy.compat == CompatMode::Rfc {
        assert_eq!(message.edns.is_some(), request.edns.is_some(), "EDNS: {reply:02x?} to {packet:02x?}");
        if let Ok(request_message) = Message::from_vec(packet)
            && request_message.edns.is_some()
        {
            assert!(message.edns.is_some(), "hickory reads an OPT in {packet:02x?}");
        }
    }
    if verdict == RequestVerdict::Answer {
        assert_eq!(message.queries.len(), 1, "the question");
    }
    let truncated = message.metadata.truncation;
    if client.transport != DnsTransport::Udp {
        assert!(!truncated || reply.len() > STREAM_FULL, "TC in a stream after {} bytes", reply.len());
    }
    ReplySummary {
        code: code.into(),
        authoritative: message.metadata.authoritative,
        truncated,
        aliased: message.answers.iter().any(|record| record.record_type() == RecordType::CNAME),
        counts: [message.answers.len(), message.authorities.len(), message.additionals.len()],
        bytes: reply.len(),
    }
}

/// Parses a response. hickory-proto does not accept a client subnet of family 0, which `dig +subnet=0` sends and gets
/// back.
fn read(reply: &[u8]) -> Result<Message, DecodeError> {
    Message::from_vec(reply).or_else(|error| {
        let mut reply = reply.to_vec();
        let subnet = reply.windows(8).rposition(|bytes| bytes == [0, 8, 0, 4, 0, 0, 0, 0]).ok_or(error)?;
        reply[subnet + 5] = 1;
        Message::from_vec(&reply)
    })
}
