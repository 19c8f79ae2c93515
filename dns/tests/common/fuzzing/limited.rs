//! Response rate limiting (`responses_per_second`), with sequences of packets from several clients.
//!
//! Limited responses are truncated or dropped. Clients with a proven address are not limited.

use std::{cell::RefCell, net::IpAddr};

use usher_dns_core::{
    client::{DnsClient, DnsTransport},
    responder::{Responder, ResponderOutcome},
};

use super::{
    catalog,
    reply::{ReplySummary, check},
};
use crate::common::{DnsFixture, NOW};

thread_local! {
    static FIXTURE: RefCell<DnsFixture> = RefCell::new(catalog::limited());
}

/// The fuzz target. The first byte is the rate. Each packet follows with its client, the delay before it, and its
/// length.
pub fn run(bytes: &[u8]) {
    let Some((rate, mut rest)) = bytes.split_first() else { return };
    FIXTURE.with_borrow_mut(|fixture| {
        fixture.config.policy.responses_per_second = u32::from(rate % 4) + 1;
        let mut responder = Responder::new(7);
        let mut now = NOW;
        while let Some((&[client_id, pause, length], after)) = rest.split_first_chunk::<3>() {
            let (packet, remaining) = after.split_at(after.len().min(length.into()));
            rest = remaining;
            now += u32::from(pause % 2);
            check_packet(fixture, &mut responder, packet, &client(client_id), now);
        }
    });
}

/// Clients of three networks with several addresses each, and of this host.
fn client(client_id: u8) -> DnsClient {
    let host = client_id >> 4;
    let address: IpAddr = match client_id & 3 {
        0 => [192, 0, 2, host].into(),
        1 => [198, 51, 100, host].into(),
        2 => [0x2001, 0xdb8, 0, 0, 0, 0, 0, host.into()].into(),
        _ => [127, 0, 0, 1].into(),
    };
    let transport = if client_id & 12 == 12 { DnsTransport::Tcp } else { DnsTransport::Udp };
    DnsClient { address: Some(address), ..DnsClient::by(transport) }
}

fn check_packet(fixture: &DnsFixture, responder: &mut Responder, packet: &[u8], client: &DnsClient, now: u32) {
    let context = usher_dns_core::answer::AnswerContext { now, ..fixture.context() };
    let ask = |responder: &mut Responder| {
        let mut reply = Vec::new();
        match responder.respond(packet, client, &context, &mut reply) {
            ResponderOutcome::Replied => Some(check(fixture, packet, client, &reply)),
            ResponderOutcome::Dropped => None,
            ResponderOutcome::NeedsLookup(lookup) => panic!("{lookup:?} without recursors"),
        }
    };
    let response = ask(responder);
    // A new responder never limits its first response.
    let full = ask(&mut Responder::new(7));
    let Some(full) = full else {
        assert_eq!(response, None, "a reply to what is dropped");
        return;
    };
    let has_proven_address =
        client.transport != DnsTransport::Udp || client.address.is_some_and(|address| address.is_loopback());
    match response {
        None => assert!(!has_proven_address, "{client:?} is limited"),
        Some(response) if is_slipped(&response) && !is_slipped(&full) => {
            assert!(!has_proven_address, "{client:?} is limited")
        }
        Some(response) => assert_eq!((response.code, response.authoritative), (full.code, full.authoritative)),
    }
}

/// Whether the response has only a header with TC, the question and EDNS.
fn is_slipped(response: &ReplySummary) -> bool {
    response.truncated && response.code == 0 && response.counts == [0; 3]
}
