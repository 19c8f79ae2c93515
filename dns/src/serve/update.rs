//! Dynamic updates (RFC 2136): checks the client and the prerequisites, writes the changes, and responds. A client agent
//! passes them on to a server.
//!
//! Prerequisites are checked by running them as queries, so that they refer to what clients see. The changes are
//! written only if the names involved are unchanged since then. Otherwise everything is checked and planned again.

use std::time::Duration;

use hickory_proto::{
    ProtoError,
    op::{MessageType, Metadata, OpCode, ResponseCode},
    rr::{Name, RecordType},
    serialize::binary::BinEncoder,
};
use hickory_server::{server::Request, zone_handler::MessageResponseBuilder};
use tokio::time::timeout;
use usher_catalog::{Freshness, authz::DnsClientMatcher, command::Command, condition::Condition};
use usher_dns_core::{
    answer::AnswerContext,
    client::{DnsClient, DnsTransport},
    policy::UDP_PAYLOAD_SIZE,
    responder::reply_opt,
    update::{
        DnsUpdate, LEASE_OPTION, LeaseSeconds, Prerequisite, UpdateOwner, UpdateRefusal, UpdateTarget, conditions,
        is_reverse_zone, plan,
    },
    update_effect::{self, answered_records},
    wire::{count_additional_record, qname::QName, rcode},
};
use usher_platform::clock::unix_seconds;

use super::{
    server_state::DnsServerState,
    signed_request::VerifiedRequest,
    update_route::{UpdateForwarder, UpdateRoute, UpdateWriter},
};

/// Names that the record of a refused update has.
const MAX_RECORDED_NAMES: usize = 16;
/// How long a client agent waits for the response of a server. Clients repeat an update sooner.
const MAX_FORWARDING_TIME: Duration = Duration::from_secs(15);

/// Responds to an update.
pub(super) async fn reply(state: &DnsServerState, packet: &[u8], client: &DnsClient) -> Vec<u8> {
    let request = VerifiedRequest::new(state, packet, client);
    let Some((message, parse_error)) = request.parse() else { return Vec::new() };
    let outcome = match state.update_route() {
        // The server verifies the signature, since the key may be known there alone.
        Some(UpdateRoute::Server(servers)) => match forward(&**servers, packet, request.is_signed()).await {
            Ok(reply) => {
                metrics::counter!("dns.updates", "result" => "forwarded").increment(1);
                return reply;
            }
            Err(refusal) => Err(refusal),
        },
        Some(UpdateRoute::Catalog(writer)) => {
            let update = match parse_error {
                None => DnsUpdate::read(&message),
                Some(error) => Err(UpdateRefusal::new(rcode::FORMERR, format!("it cannot be read: {error}"))),
            };
            apply_update(state, &**writer, &request, update).await
        }
        None => Err(UpdateRefusal::failed("this agent is starting")),
    };
    let result = if outcome.is_ok() { "done" } else { "refused" };
    metrics::counter!("dns.updates", "result" => result).increment(1);
    if let Err(UpdateRefusal { rcode, reason }) = &outcome {
        tracing::debug!(client = ?client.address, rcode, words = reason, "a DNS update was refused");
    }
    let mut reply = encode_reply(state, &request, &message, outcome).unwrap_or_else(|error| {
        tracing::debug!(client = ?client.address, %error, "cannot encode the response to a DNS update");
        Vec::new()
    });
    request.sign(&mut reply);
    reply
}

/// Has a server respond.
async fn forward(servers: &dyn UpdateForwarder, packet: &[u8], is_signed: bool) -> Result<Vec<u8>, UpdateRefusal> {
    if !is_signed {
        // A server cannot tell the client's address or certificate.
        let reason = "this is a client agent, which forwards only signed updates: sign it, or send it to a server";
        return Err(UpdateRefusal::new(rcode::REFUSED, reason));
    }
    let response = timeout(MAX_FORWARDING_TIME, servers.forward(packet)).await;
    response.unwrap_or_else(|_| Err(UpdateRefusal::failed("no server has responded in time")))
}

/// Checks the client, and applies its update. Returns the lease granted, if the client requested one.
async fn apply_update(
    state: &DnsServerState,
    writer: &dyn UpdateWriter,
    request: &VerifiedRequest,
    update: Result<DnsUpdate, UpdateRefusal>,
) -> Result<Option<LeaseSeconds>, UpdateRefusal> {
    let client = &request.client;
    let (update, owner) = match (update, check_client(state, request)) {
        (Ok(update), Ok(owner)) => (update, owner),
        (Ok(update), Err(refusal)) => {
            writer.record_refusal(client, &changed_names(&update), &refusal);
            return Err(refusal);
        }
        // A client that may send no updates learns nothing else.
        (Err(_), Err(refusal)) | (Err(refusal), Ok(_)) => {
            writer.record_refusal(client, "", &refusal);
            return Err(refusal);
        }
    };
    let derive = || derive_command(state, request, &update, &owner);
    writer.write(client, &state.token_of(client), &derive).await?;
    Ok(update.lease)
}

/// The names that an update would change, for the record of its refusal.
fn changed_names(update: &DnsUpdate) -> String {
    let mut names: Vec<String> = update.changes.iter().map(|record| record.name.to_string()).collect();
    names.dedup();
    names.truncate(MAX_RECORDED_NAMES);
    names.join(", ")
}

/// Checks the update against the newest catalog, and makes the command that carries it out.
fn derive_command(
    state: &DnsServerState,
    request: &VerifiedRequest,
    update: &DnsUpdate,
    owner: &str,
) -> Result<Option<Command>, UpdateRefusal> {
    // The leader refuses the command if this catalog lacks a change of the same names.
    let snapshot = state.last_known_snapshot();
    let context = snapshot.context_for(&request.client);
    check_zone(&request.head.qname, &context)?;
    let is_stuck = matches!(state.catalog().freshness(), Freshness::Behind { is_stuck: true, .. });
    if is_stuck || !context.catalog.is_complete() {
        return Err(UpdateRefusal::failed("the catalog of this server is out of date"));
    }
    if let Some(unmet) = update.prerequisites.iter().find(|prerequisite| !is_met(prerequisite, &context)) {
        return Err(unmet.refusal());
    }
    let operations = plan(update, context.catalog, context.config, &UpdateOwner { owner, now: unix_seconds() })?;
    update_effect::check(update, &operations, &context)?;
    if operations.is_empty() {
        return Ok(None);
    }
    let targets = conditions(update, context.config);
    let conditions: Vec<_> = targets
        .iter()
        .map(|target| match target {
            UpdateTarget::Node(name) => Condition::Node(name),
            UpdateTarget::Service(name) => Condition::Service(name),
        })
        .collect();
    Ok(Some(context.catalog.conditional(operations, &conditions)))
}

/// The owner name of a client that may send updates.
fn check_client(state: &DnsServerState, request: &VerifiedRequest) -> Result<String, UpdateRefusal> {
    if let Some(reason) = request.verification_error() {
        return Err(UpdateRefusal::new(rcode::NOTAUTH, reason));
    }
    let client = &request.client;
    let allowed = state.updates();
    let is_key = |clients: &DnsClientMatcher| matches!(clients, DnsClientMatcher::TsigKey(_));
    let matcher = allowed.iter().find(|clients| client.is_among(clients));
    let Some(matcher) = matcher else {
        return Err(UpdateRefusal::new(rcode::REFUSED, "dns_config.updates does not allow this client"));
    };
    if client.transport == DnsTransport::Udp && !is_key(matcher) {
        return Err(UpdateRefusal::new(rcode::REFUSED, "an update over UDP must be signed: use TCP or a key"));
    }
    let credentials = client.credentials.as_deref();
    Ok(match matcher {
        DnsClientMatcher::TsigKey(name) => format!("key:{name}"),
        DnsClientMatcher::Certificate(_) | DnsClientMatcher::CertificateSuffix(_) => {
            format!(
                "cert:{}",
                credentials.and_then(|credentials| credentials.certificate_names.first()).map_or("", String::as_str)
            )
        }
        DnsClientMatcher::Network(_) => client.address.map_or_default(|address| address.to_string()),
    })
}

fn check_zone(zone: &QName, context: &AnswerContext<'_>) -> Result<(), UpdateRefusal> {
    let is_apex = context.config.is_apex(zone) && context.config.match_domain(zone).is_some();
    if is_apex || is_reverse_zone(&zone.wire().to_ascii_lowercase()) {
        return Ok(());
    }
    Err(UpdateRefusal::new(rcode::NOTAUTH, "this is not a zone of this server"))
}

/// Whether the prerequisite is met, as this client sees the catalog.
fn is_met(prerequisite: &Prerequisite, context: &AnswerContext<'_>) -> bool {
    // A name that leads to external names has records.
    let has = |name: &Name, rtype| answered_records(name, rtype, context).is_none_or(|records| !records.is_empty());
    match prerequisite {
        Prerequisite::Name(name, should_exist) => has(name, RecordType::ANY) == *should_exist,
        Prerequisite::Type(name, rtype, should_exist) => has(name, *rtype) == *should_exist,
        Prerequisite::Exact(name, rtype, expected) => answered_records(name, *rtype, context).is_some_and(|records| {
            records.len() == expected.len() && expected.iter().all(|data| records.iter().any(|record| record == data))
        }),
    }
}

/// Encodes the response to an update.
fn encode_reply(
    state: &DnsServerState,
    request: &VerifiedRequest,
    message: &Request,
    result: Result<Option<LeaseSeconds>, UpdateRefusal>,
) -> Result<Vec<u8>, ProtoError> {
    let (code, lease, reason) = match &result {
        Ok(lease) => (rcode::NOERROR, *lease, None),
        Err(refusal) => (refusal.rcode, None, Some((0, refusal.reason.as_bytes()))),
    };
    let mut metadata = Metadata::new(message.metadata.id, MessageType::Response, OpCode::Update);
    metadata.response_code = ResponseCode::from_low(code);
    let mut reply = Vec::new();
    let response = MessageResponseBuilder::from_message_request(message).build_no_records(metadata);
    response.destructive_emit(&mut BinEncoder::new(&mut reply))?;

    // The OPT record is that of every response, with its cookie and its padding.
    let snapshot = state.snapshot();
    let context = snapshot.context_for(&request.client);
    if let Some(opt) = reply_opt(request.head.edns, code, reason, &request.client, &context) {
        opt.write(&lease.map_or_default(lease_option), UDP_PAYLOAD_SIZE.into(), &mut reply);
        count_additional_record(&mut reply);
    }
    Ok(reply)
}

/// The option's code, its length, and the lease (RFC 9664 4).
fn lease_option(seconds: LeaseSeconds) -> Vec<u8> {
    [&LEASE_OPTION.to_be_bytes()[..], &4_u16.to_be_bytes(), &seconds.to_be_bytes()].concat()
}
