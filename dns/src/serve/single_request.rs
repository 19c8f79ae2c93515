//! Answers one request at a time, for transports that do not batch them: first on the hot path, then by a lookup if
//! necessary.

use std::{cell::RefCell, sync::Arc, time::Instant};

use super::server_state::DnsServerState;
use crate::{
    client::DnsClient,
    responder::{LookupFailure, Responder, ResponderOutcome},
    serve::async_lookup,
};

thread_local! {
    /// Never borrowed across an await.
    static RESPONDER: RefCell<Responder> = RefCell::new(Responder::new(rand::random()));
}

/// Answers `packet`; `None` if it gets no response.
pub(super) async fn answer_request(state: &Arc<DnsServerState>, packet: &[u8], client: &DnsClient) -> Option<Vec<u8>> {
    let started = Instant::now();
    let mut reply = Vec::new();
    let outcome = RESPONDER.with_borrow_mut(|responder| {
        let snapshot = state.snapshot(Some(client));
        let previous = responder.counters();
        let outcome = responder.respond(packet, client, &state.context(&snapshot, None), &mut reply);
        let mut added = responder.counters().since(previous);
        added.record_latency(started.elapsed(), u64::from(outcome == ResponderOutcome::Replied));
        state.stream_counters.add(added);
        state.stream_counters.add_services(responder.service_counters());
        state.query_stats.add_samples(responder.samples());
        outcome
    });
    let lookup = match outcome {
        ResponderOutcome::Dropped => return None,
        ResponderOutcome::Replied => return Some(reply),
        ResponderOutcome::NeedsLookup(lookup) => lookup,
    };
    if let Some(cached) = async_lookup::try_from_memory(state, packet, client, &lookup) {
        return Some(cached).filter(|reply| !reply.is_empty());
    }
    let Some(_permit) = state.permit_for(&lookup) else {
        return Some(async_lookup::failure_reply(state, packet, LookupFailure::TOO_MANY_LOOKUPS, client));
    };
    Some(async_lookup::run(state, packet, lookup, client).await).filter(|reply| !reply.is_empty())
}
