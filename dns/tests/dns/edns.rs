//! EDNS options in requests, and the responses to them.

use hickory_proto::{op::Message, rr::rdata::opt::EdnsOption};
use usher_dns_core::{
    client::{DnsClient, DnsTransport},
    policy::{CompatMode, DnsPolicy},
    responder::{Responder, ResponderOutcome},
};

use crate::common::{DnsFixture, query, service};

const FORMERR: u16 = 1;
const BADCOOKIE: u16 = 23;

fn fixture(compat: CompatMode) -> DnsFixture {
    let mut fixture = DnsFixture::new(DnsPolicy { cookie_secret: Some([7; 16]), compat, ..DnsPolicy::default() });
    fixture.add("n1", "127.0.0.1", service("web", "10.0.0.1", 80));
    fixture
}

/// The query `web.service.consul A` with these options, or without the question.
fn packet(has_question: bool, options: &[&[u8]]) -> Vec<u8> {
    let (mut packet, _) = query("web.service.consul A edns=1232");
    if !has_question {
        packet.drain(12..packet.len() - 11);
        packet[5] = 0;
    }
    let options = options.concat();
    let length = packet.len();
    packet[length - 2..].copy_from_slice(&u16::try_from(options.len()).unwrap().to_be_bytes());
    [packet, options].concat()
}

/// The complete response code, and the cookie.
fn ask(fixture: &DnsFixture, packet: &[u8]) -> (u16, Option<Vec<u8>>) {
    let client = DnsClient { address: Some("192.0.2.1".parse().unwrap()), ..DnsClient::by(DnsTransport::Udp) };
    let mut reply = Vec::new();
    assert_eq!(Responder::new(1).respond(packet, &client, &fixture.context(), &mut reply), ResponderOutcome::Replied);
    let message = Message::from_vec(&reply).unwrap();
    let edns = message.edns.as_ref().unwrap();
    let cookie = edns.options().as_ref().iter().find_map(|(_, option)| match option {
        EdnsOption::Unknown(10, cookie) => Some(cookie.clone()),
        _ => None,
    });
    (u16::from(edns.rcode_high()) << 4 | u16::from(reply[3] & 15), cookie)
}

fn cookie(data: &[u8]) -> Vec<u8> {
    [&[0, 10, 0, u8::try_from(data.len()).unwrap()], data].concat()
}

#[test]
fn cookies_are_checked_without_a_question() {
    let fixture = fixture(CompatMode::Rfc);
    let (code, good) = ask(&fixture, &packet(false, &[&cookie(b"clientck")]));
    let good = good.unwrap();
    assert_eq!((code, good.len()), (0, 24), "a new one");
    assert_eq!(ask(&fixture, &packet(false, &[&cookie(&good)])).0, 0);
    let mut forged = good.clone();
    forged[23] ^= 1;
    for bad in [&forged[..], &good[..16], b"somebody0123456789abcdef"] {
        let (code, renewed) = ask(&fixture, &packet(false, &[&cookie(bad)]));
        assert_eq!(code, BADCOOKIE, "{bad:02x?}");
        let renewed = renewed.unwrap();
        assert_eq!(renewed[..8], bad[..8]);
        assert_eq!(ask(&fixture, &packet(false, &[&cookie(&renewed)])).0, 0, "and with the new one it is good");
        assert_eq!(ask(&fixture, &packet(true, &[&cookie(bad)])).0, 0, "a question is answered all the same");
    }
}

/// Behind a forwarder, a client takes the agent and the network's name server for one server. It discards responses without a
/// cookie once it has seen one.
#[test]
fn by_default_only_a_client_that_has_a_server_cookie_gets_one() {
    let table = [
        (DnsPolicy::default(), false),
        (DnsPolicy { responses_per_second: 100, ..DnsPolicy::default() }, true),
        (DnsPolicy { cookie_secret: Some([7; 16]), ..DnsPolicy::default() }, true),
    ];
    for (policy, is_offered) in table {
        let fixture = DnsFixture::new(policy);
        let returned = |sent: &[u8]| ask(&fixture, &packet(true, &[&cookie(sent)])).1.map(|it| it[..8].to_vec());
        assert_eq!(returned(b"clientck"), is_offered.then(|| b"clientck".to_vec()));
        for of_another_server in [&b"clientck01234567"[..], b"clientck0123456789abcdef"] {
            assert_eq!(returned(of_another_server), Some(b"clientck".to_vec()));
        }
    }
}

#[test]
fn the_first_of_two_cookies_counts() {
    let fixture = fixture(CompatMode::Rfc);
    let (one, other) = (cookie(b"clientck"), cookie(b"somebody"));
    let (code, cookie_option) = ask(&fixture, &packet(true, &[&one, &other]));
    assert_eq!((code, &cookie_option.unwrap()[..8]), (0, &b"clientck"[..]));
    assert_eq!(ask(&fixture, &packet(true, &[&one, &cookie(b"short")])).0, 0);
    assert_eq!(ask(&fixture, &packet(true, &[&cookie(b"short"), &one])).0, FORMERR);
}

#[test]
fn client_subnets_must_match_their_prefix() {
    let cases: &[(&[u8], u16)] = &[
        (b"\0\x01\x14\0\x0a\x01\x20", 0),
        (b"\0\x01\x14\0\x0a\x01\x28", FORMERR),
        (b"\0\x01\x10\0\x0a\x01\0", FORMERR),
        (b"\0\x01\x18\0\x0a\x01", FORMERR),
        (b"\0\x01\x10\x10\x0a\x01", FORMERR),
        (b"\0\0\0\0", 0),
    ];
    for (subnet, code) in cases {
        let option = [&[0, 8, 0, u8::try_from(subnet.len()).unwrap()], *subnet].concat();
        let packet = packet(true, &[&option]);
        let (_, reply) = fixture(CompatMode::Rfc).packet(1, &packet, DnsTransport::Udp);
        assert_eq!(u16::from(reply[3] & 15), *code, "{subnet:02x?}");
        let (_, reply) = fixture(CompatMode::Consul).packet(1, &packet, DnsTransport::Udp);
        assert_eq!(reply[3] & 15, 0, "{subnet:02x?} by Consul's letter");
    }
}
