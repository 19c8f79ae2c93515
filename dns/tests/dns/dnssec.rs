//! The records of signed answers. The binary's test suites prove with validators that the signatures are correct.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use hickory_proto::op::{Message, ResponseCode};
use usher_catalog::{acl::Secret, signing_keys::SigningKey};
use usher_dns_core::{
    client::DnsTransport,
    dnssec::ZoneSigner,
    policy::{DnsPolicy, TcPolicy},
    responder::Responder,
};

use crate::common::{DnsFixture, NOW, query, render, service};

/// Two Ed25519 keys from fixed seeds, so that signatures are always the same.
fn keys() -> Vec<SigningKey> {
    let key = |signs_keys: bool| {
        let mut bytes = vec![0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];
        bytes.extend((0..32).map(|byte| byte + u8::from(signs_keys)));
        SigningKey { algorithm: 15, signs_keys, secret: Secret::new(STANDARD.encode(bytes)), ..SigningKey::default() }
    };
    vec![key(true), key(false)]
}

fn fixture(policy: DnsPolicy) -> DnsFixture {
    let mut fixture = DnsFixture::new(DnsPolicy { dnssec: true, ..policy });
    fixture.signer = ZoneSigner::new(&keys(), u64::from(NOW));
    for number in 1..=4 {
        fixture.add(&format!("w{number}"), &format!("10.0.0.{number}"), service("web", "", 80));
    }
    fixture
}

/// Sends a query with these EDNS flags: DO, and CO (RFC 9824).
fn ask(fixture: &DnsFixture, query_text: &str, flags: u8) -> Message {
    let (mut packet, transport) = query(&format!("{query_text} edns=1232"));
    // The OPT record is the last one, and has no options. Its flags are before their length.
    let at = packet.len() - 4;
    packet[at] = flags;
    let (_, reply) = fixture.packet(1, &packet, transport);
    Message::from_vec(&reply).unwrap()
}

const DO: u8 = 0x80;
const CO: u8 = 0x40;

fn record_types(message: &Message) -> Vec<String> {
    let sections = [("an", &message.answers), ("au", &message.authorities), ("ad", &message.additionals)];
    sections
        .iter()
        .flat_map(|(name, records)| records.iter().map(move |it| format!("{name} {}", it.record_type())))
        .collect()
}

#[test]
fn a_signed_list_of_members_is_complete_or_has_tc() {
    let mut fixture = fixture(DnsPolicy::default());
    let mut registered = 4;
    for (size, fits_datagram, fits_stream) in [(4, true, true), (150, false, true), (2000, false, false)] {
        (registered + 1..=size)
            .for_each(|number| fixture.add(&format!("w{number}"), "10.0.0.1", service("web", "", 80)));
        registered = size;
        for (transport, fits) in [("", fits_datagram), ("tcp", fits_stream)] {
            let reply = ask(&fixture, &format!("web.instance.consul SRV {transport}"), DO);
            assert_eq!(
                (reply.answers.len() == size + 1, reply.metadata.truncation),
                (fits, !fits),
                "{size} {transport}"
            );
        }
    }
}

#[test]
fn without_do_there_are_no_signatures() {
    let fixture = fixture(DnsPolicy::default());
    let plain = ask(&fixture, "web.service.consul SRV", 0);
    assert_eq!(record_types(&plain).iter().filter(|rtype| rtype.contains("RRSIG")).count(), 0);
    assert!(record_types(&plain).contains(&"ad A".to_owned()));
    assert_eq!(
        record_types(&ask(&fixture, "web.service.consul SRV", DO)),
        ["an SRV", "an SRV", "an SRV", "an SRV", "an RRSIG"]
    );
}

#[test]
fn denial_is_proven_as_the_client_understands_it() {
    let fixture = fixture(DnsPolicy::default());
    let compact = &["au SOA", "au NSEC", "au RRSIG", "au RRSIG"][..];
    let minimal = &["au SOA", "au NSEC", "au NSEC", "au RRSIG", "au RRSIG", "au RRSIG"][..];
    let long = format!("{0}.{0}.{0}.{1}.service.consul A", "a".repeat(63), "b".repeat(46));
    for (query_text, flags, code, expected) in [
        ("x.service.consul A", DO, ResponseCode::NXDomain, minimal),
        ("x.service.consul A", DO | CO, ResponseCode::NXDomain, compact),
        ("x.service.consul NS", DO, ResponseCode::NoError, compact),
        ("*.x.service.consul A", DO, ResponseCode::NXDomain, &["au SOA", "au NSEC", "au RRSIG", "au RRSIG"]),
        ("web.service.consul TXT", DO | CO, ResponseCode::NoError, compact),
        ("consul A", DO, ResponseCode::NoError, compact),
        // A name of 255 bytes has no room for names beside it.
        (&long, DO, ResponseCode::NoError, compact),
    ] {
        let reply = ask(&fixture, query_text, flags);
        assert_eq!(reply.metadata.response_code, code, "{query_text}");
        assert_eq!(record_types(&reply), expected, "{query_text}");
    }
    let plain = ask(&fixture, "x.service.consul A", 0);
    assert_eq!(plain.metadata.response_code, ResponseCode::NXDomain);
    assert_eq!(record_types(&plain), ["au SOA"]);
}

#[test]
fn keys_are_at_the_apex_and_ds_in_the_parent() {
    let fixture = fixture(DnsPolicy { zone_cuts: vec!["service.consul".into()], ..DnsPolicy::default() });
    for zone in ["consul", "service.consul"] {
        assert_eq!(
            record_types(&ask(&fixture, &format!("{zone} DNSKEY"), DO)),
            ["an DNSKEY", "an DNSKEY", "an RRSIG"],
            "{zone}"
        );
        assert_eq!(record_types(&ask(&fixture, &format!("{zone} CDS"), 0)), ["an CDS"], "{zone}");
    }
    let render_answer = |query_text: &str| render(&ask(&fixture, query_text, DO));
    assert!(render_answer("service.consul DS").contains(" DS "));
    assert!(!render_answer("web.service.consul DS").contains(" DS "), "no zone begins there");
}

#[test]
fn service_limits_do_not_apply_to_keys() {
    let small = DnsPolicy { udp_answer_limit: 1, udp_payload_size: Some(512), ..DnsPolicy::default() };
    let fixture = fixture(small);
    assert_eq!(record_types(&ask(&fixture, "consul DNSKEY", DO)), ["an DNSKEY", "an DNSKEY", "an RRSIG"]);
    assert_eq!(record_types(&ask(&fixture, "web.service.consul A", DO)), ["an A", "an RRSIG"]);
}

#[test]
fn an_rrset_is_signed_once_in_any_order() {
    let fixture = fixture(DnsPolicy::default());
    let (packet, _) = query("web.service.consul A edns=1232");
    let mut packet = packet;
    let at = packet.len() - 4;
    packet[at] = DO;
    let mut responder = Responder::new(7);
    let client = usher_dns_core::client::DnsClient::by(DnsTransport::Udp);
    for _ in 0..50 {
        let mut reply = Vec::new();
        responder.respond(&packet, &client, &fixture.context(), &mut reply);
    }
    assert_eq!(responder.counters().signatures(), 1);
}

#[test]
fn large_answers_are_truncated_and_complete_over_a_stream() {
    let mut fixture = fixture(DnsPolicy::default());
    for number in 0..3000 {
        fixture.add(&format!("m{number}"), &format!("10.1.{}.{}", number / 250, number % 250), service("many", "", 80));
    }
    for qtype in ["A", "SRV"] {
        let truncated = ask(&fixture, &format!("many.service.consul {qtype}"), DO);
        assert!(truncated.metadata.truncation);
        assert!(!record_types(&truncated).contains(&"an RRSIG".to_owned()), "no signature is made to be cut off");
        let complete = ask(&fixture, &format!("many.service.consul {qtype} tcp"), DO);
        assert!(!complete.metadata.truncation);
        let record_types = record_types(&complete);
        assert_eq!((record_types.len(), record_types.last().map(String::as_str)), (101, Some("an RRSIG")));
    }
    fixture.config = usher_dns_core::answer_config::AnswerConfig::new(DnsPolicy {
        truncation: TcPolicy::Never,
        ..fixture.config.policy.clone()
    })
    .unwrap();
    let signed = ask(&fixture, "many.service.consul A", DO);
    assert!(!signed.metadata.truncation, "the settings forbid it");
    assert!(signed.answers.len() > 50 && record_types(&signed).last().is_some_and(|rtype| rtype == "an RRSIG"));
}
