//! Refused zone transfers (RFC 1995, 5936) and signed requests with unknown keys (RFC 8945).

use hickory_proto::{
    op::{Message, ResponseCode},
    rr::{RData, Record, RecordType, rdata::tsig::TsigError},
};
use usher_dns_core::{
    client::{DnsClient, DnsTransport},
    lookup::{AsyncLookup, LookupFailure},
    policy::DnsPolicy,
    responder::{Responder, ResponderOutcome, ResponseSource},
};

use crate::common::{DnsFixture, query, service};

fn fixture(policy: DnsPolicy) -> DnsFixture {
    let mut fixture = DnsFixture::new(policy);
    fixture.add("n1", "127.0.0.1", service("web", "10.0.0.1", 80));
    fixture
}

/// An IXFR request (RFC 1995 section 3), with the secondary's SOA record in the authority section.
fn ixfr_request(zone: &str) -> Vec<u8> {
    let (mut packet, _) = query(&format!("{zone} AXFR edns=1232"));
    packet[9] = 1;
    let opt = packet.split_off(packet.len() - 11);
    // Changes the type from AXFR to IXFR, the number before it.
    let qtype = packet.len() - 3;
    packet[qtype] -= 1;
    let soa = b"\xc0\x0c\0\x06\0\x01\0\0\0\0\0\x16\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
    [&packet, &soa[..], &opt].concat()
}

#[test]
fn zone_transfers_are_refused() {
    let fixture = fixture(DnsPolicy { zone_cuts: vec!["service.consul".into()], ..DnsPolicy::default() });
    for transport in [DnsTransport::Udp, DnsTransport::Tcp] {
        for (zone, code) in [
            ("consul", ResponseCode::Refused),
            ("service.consul", ResponseCode::Refused),
            // RFC 5936 section 2.2.1: the name is not a zone apex.
            ("web.service.consul", ResponseCode::NotAuth),
            ("example.com", ResponseCode::NotAuth),
        ] {
            let axfr = query(&format!("{zone} AXFR edns=1232")).0;
            for packet in [axfr, ixfr_request(zone)] {
                let (outcome, reply) = fixture.packet(1, &packet, transport);
                assert_eq!(outcome, ResponderOutcome::Replied);
                let message = Message::from_vec(&reply).unwrap();
                assert_eq!(message.metadata.response_code, code, "{zone} over {transport:?}");
                assert!(!message.metadata.authoritative && message.edns.is_some(), "{message}");
                assert_eq!((message.queries.len(), message.answers.len()), (1, 0), "{message}");
            }
        }
    }
}

/// A query with a TSIG record with this key and a MAC of 32 bytes.
fn signed(query_text: &str, key: &str) -> Vec<u8> {
    let (mut packet, _) = query(query_text);
    packet[11] += 1;
    for label in key.split('.') {
        packet.push(u8::try_from(label.len()).unwrap());
        packet.extend_from_slice(label.as_bytes());
    }
    packet.extend_from_slice(b"\0\0\xfa\0\xff\0\0\0\0\0\x3d\x0bhmac-sha256\0\0\0\x66\x77\x88\x99\x01\x2c\0\x20");
    packet.extend_from_slice(&[7; 32]);
    packet.extend_from_slice(&[0xab, 0xcd, 0, 0, 0, 0]);
    packet
}

/// The TSIG record of a message, which is its last one.
fn signature(message: &Message) -> Option<&Record> {
    message.additionals.last().filter(|record| record.record_type() == RecordType::TSIG)
}

// RFC 8945 sections 5.2.1 and 5.3.2.
#[test]
fn unknown_keys_get_badkey() {
    let fixture = fixture(DnsPolicy::default());
    for query_text in ["web.service.consul A", "web.service.consul A edns=1232", "consul AXFR", "nosuch.consul A"] {
        let (_, reply) = fixture.packet(1, &signed(query_text, "a.key"), DnsTransport::Udp);
        let message = Message::from_vec(&reply).unwrap();
        assert_eq!(message.metadata.response_code, ResponseCode::NotAuth, "{query_text}");
        assert_eq!((message.answers.len(), message.edns.is_some()), (0, query_text.contains("edns")), "{query_text}");
        let signature = signature(&message).expect("it is told by which key");
        assert_eq!(signature.name.to_string(), "a.key.");
        let RData::TSIG(tsig) = &signature.data else { panic!("it is one") };
        assert_eq!((tsig.error, tsig.mac.len(), tsig.oid), (Some(TsigError::BadKey), 0, 0xabcd), "{query_text}");
    }
    // A TSIG record that does not fit into a datagram is returned only over TCP.
    let long = vec!["k".repeat(60); 4].join(".");
    let packet = signed(&format!("{long} A"), &long);
    let (_, datagram) = fixture.packet(1, &packet, DnsTransport::Udp);
    let (_, stream) = fixture.packet(1, &packet, DnsTransport::Tcp);
    let [datagram, stream] = [datagram, stream].map(|reply| Message::from_vec(&reply).unwrap());
    assert!(datagram.metadata.truncation && signature(&datagram).is_none());
    assert!(!stream.metadata.truncation && signature(&stream).is_some());

    // Consul mode ignores signatures.
    let consul_mode = DnsFixture::new(DnsPolicy::consul_defaults());
    let (_, reply) = consul_mode.packet(1, &signed("nosuch.service.consul A", "a.key"), DnsTransport::Udp);
    assert_eq!(reply[3] & 15, 3);
}

// No client writes such names, but the response must be valid.
#[test]
fn names_that_point_into_the_header_are_expanded() {
    let (mut packet, _) = query("example.com A");
    let name = 12..12 + 13;
    // Its terminating zero is the high byte of QDCOUNT.
    packet.splice(name.end - 1..name.end, [0xc0, 4]);
    let fixture = fixture(DnsPolicy::default());
    let mut reply = Vec::new();
    let client = DnsClient::by(DnsTransport::Udp);
    let outcome = Responder::new(1).respond_from(
        ResponseSource::Failure(LookupFailure::NO_RECURSOR),
        &packet,
        &client,
        &fixture.context(),
        &mut reply,
    );
    assert_eq!(outcome, ResponderOutcome::Replied);
    let message = Message::from_vec(&reply).unwrap();
    assert_eq!(message.queries[0].name().to_string(), "example.com.");
    assert_eq!(reply.len(), 12 + 13 + 4);
}

// RFC 8945 section 5.5: the client may share the key with the recursor.
#[test]
fn signed_queries_for_external_names_are_forwarded() {
    let fixture = fixture(DnsPolicy { recursors: vec!["192.0.2.1:53".parse().unwrap()], ..DnsPolicy::default() });
    let (outcome, _) = fixture.packet(1, &signed("example.com A", "a.key"), DnsTransport::Udp);
    assert_eq!(outcome, ResponderOutcome::NeedsLookup(AsyncLookup::Forward));
}
