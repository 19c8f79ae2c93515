//! Services with more instances than a resolver takes records of one type, or than any message holds.

use hickory_proto::op::Message;
use usher_dns_core::{answer_config::AnswerConfig, client::DnsTransport, policy::DnsPolicy};

use crate::common::{DnsFixture, query, service};

fn fixture(policy: DnsPolicy) -> DnsFixture {
    let mut fixture = DnsFixture::new(policy);
    for number in 0..5000 {
        let address = format!("10.{}.{}.{}", 1 + number / 50_000, number / 250, number % 250);
        fixture.add(&format!("m{number}"), &address, service("many", "", 80));
    }
    fixture
}

/// The number of answers, and whether TC is set, for a client that sets DO, as resolvers do, or not.
fn count(fixture: &DnsFixture, query_text: &str, is_resolver: bool) -> (usize, bool) {
    let (mut packet, transport) = query(query_text);
    let at = packet.len() - 4;
    packet[at] = if is_resolver { 0x80 } else { 0 };
    let reply = Message::from_vec(&fixture.packet(1, &packet, transport).1).unwrap();
    (reply.answers.len(), reply.metadata.truncation)
}

#[test]
fn streams_never_have_tc() {
    let fixture = fixture(DnsPolicy::default());
    for (qtype, at_least) in [("A", 4000), ("ANY", 4000), ("SRV", 900)] {
        let (answers, truncated) = count(&fixture, &format!("many.service.consul {qtype} edns=1232 tcp"), false);
        assert!(answers > at_least && !truncated, "{qtype}: {answers}");
    }
}

#[test]
fn resolvers_get_no_more_than_they_take() {
    let mut fixture = fixture(DnsPolicy { udp_payload_size: Some(4096), ..DnsPolicy::default() });
    for qtype in ["A", "SRV"] {
        let question = format!("many.service.consul {qtype}");
        assert_eq!(count(&fixture, &format!("{question} edns=1232 tcp"), true), (100, false));
        assert!(count(&fixture, &format!("{question} edns=1232"), true).1, "the rest fits over TCP");
    }
    assert_eq!(count(&fixture, "many.service.consul A edns=1700", true).0, 100);
    assert!(!count(&fixture, "many.service.consul A edns=1700", true).1, "more would not come over TCP");
    let raised = DnsPolicy { a_record_limit: 300, ..DnsPolicy::default() };
    fixture.config = AnswerConfig::new(raised).unwrap();
    assert_eq!(count(&fixture, "many.service.consul A edns=1232 tcp", true), (300, false));
    assert_eq!(fixture.packet(1, &query("many.service.consul A").0, DnsTransport::Tcp).1[2] & 2, 0);
}
