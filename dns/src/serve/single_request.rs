//! Answers one request at a time, for transports that do not batch them: first on the hot path, then by a lookup if
//! necessary.

use std::{cell::RefCell, time::Instant};

use usher_dns_core::{client::DnsClient, responder::Responder};

use super::{
    async_lookup,
    pipeline::{ClientQuery, PendingLookup, publish_all_counts},
    server_state::DnsServerState,
};

thread_local! {
    /// Never borrowed across an await.
    static RESPONDER: RefCell<Responder> = RefCell::new(Responder::new(rand::random()));
}

/// Answers `packet`; `None` if it gets no response.
pub(super) async fn answer_request(state: &DnsServerState, packet: &[u8], client: &DnsClient) -> Option<Vec<u8>> {
    let query = ClientQuery { state, packet, client };
    let reply = match answer_at_once(query) {
        Ok(reply) => reply,
        Err(PendingLookup { lookup, permit: _permit }) => async_lookup::run(query, lookup).await,
    };
    Some(reply).filter(|reply| !reply.is_empty())
}

/// The response, which is empty if there is to be none, or the lookup that it needs.
pub(super) fn answer_at_once(query: ClientQuery<'_>) -> Result<Vec<u8>, PendingLookup> {
    let started = Instant::now();
    let mut reply = Vec::new();
    let pending = RESPONDER.with_borrow_mut(|responder| {
        let pending = query.answer(responder, &query.state.snapshot().context_for(query.client), &mut reply);
        publish_all_counts(query.state, responder, query.client.transport, started);
        pending
    });
    pending.map_or(Ok(reply), Err)
}
