//! Requests for a zone transfer (AXFR, IXFR) over a stream: checks the client, and starts the transfer.

use tokio::sync::OwnedSemaphorePermit;
use usher_dns_core::{
    answer::read_scope::ReadScope,
    client::DnsClient,
    lookup::LookupFailure,
    wire::{
        request::{DnsRequest, RequestVerdict},
        rtype,
    },
    zone_transfer,
};
use usher_platform::clock::unix_seconds;

use super::{
    async_lookup::failure_reply, pipeline::ClientQuery, server_state::DnsServerState, signed_request::VerifiedRequest,
};

/// The messages of a transfer. They hold its permit.
pub(super) type ZoneMessages = zone_transfer::TransferMessages<OwnedSemaphorePermit>;

/// The response to such a request.
pub(super) enum TransferReply {
    /// The whole zone or the changes, in several messages.
    Zone(Box<ZoneMessages>),
    Message(Vec<u8>),
}

/// Responds to a request for a transferable zone; `None` for all other requests, which are answered like queries.
pub(super) fn reply(state: &DnsServerState, packet: &[u8], client: &DnsClient) -> Option<TransferReply> {
    if !zone_transfer::is_transfer_request(packet) {
        return None;
    }
    let snapshot = state.snapshot();
    let context = snapshot.context();
    let mut request = DnsRequest::default();
    if request.read(packet, context.config.policy.compat) != RequestVerdict::Answer {
        return None;
    }
    let zone = context.config.transferable_zones.at(request.qname.wire())?;
    let verified = VerifiedRequest::new(state, packet, client);
    // Invalid signatures are handled like those of queries.
    if verified.verification_error().is_some() || (verified.is_signed() && verified.signer.is_none()) {
        return None;
    }
    let refuse = |failure| {
        metrics::counter!("dns.transfers.refused").increment(1);
        let mut reply =
            failure_reply(ClientQuery { state, packet: &verified.packet, client: &verified.client }, failure);
        verified.sign(&mut reply);
        Some(TransferReply::Message(reply))
    };
    if !zone.allows(&verified.client) {
        tracing::debug!(
            client = ?client.address,
            "a zone transfer was refused: dns_config.transfers does not allow this client"
        );
        return refuse(LookupFailure::refused("this client may not transfer the zone"));
    }
    // Without its records an IXFR has no serial, and gets the whole zone.
    let (request, _unreadable) = verified.parse()?;
    // Versions made with a token that was deleted since have data that DNS does not answer any more.
    if matches!(context.read_scope, ReadScope::UnknownToken) {
        return refuse(LookupFailure::not_ready("the token of this agent's DNS does not exist"));
    }
    let Some(version) = state.zone_version(&zone.origin) else {
        return refuse(LookupFailure::not_ready("the zone is not ready yet"));
    };
    let Ok(permit) = state.transfers.clone().try_acquire_owned() else {
        return refuse(LookupFailure::refused("too many zone transfers: try again"));
    };
    let kind = if verified.head.qtype == rtype::IXFR { "ixfr" } else { "axfr" };
    metrics::counter!("dns.transfers", "type" => kind).increment(1);
    let messages = ZoneMessages::new(version, &request, (verified.signer, unix_seconds), permit);
    Some(TransferReply::Zone(Box::new(messages)))
}
