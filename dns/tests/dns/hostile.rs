//! Malformed packets: there is never a panic, and every response is valid and within its size limit.

use std::sync::LazyLock;

use hickory_proto::{op::Message, serialize::binary::DecodeError};
use proptest::{collection::vec, prelude::*, sample::Index};
use usher_catalog::command::Registration;
use usher_dns_core::{
    client::{DnsClient, DnsTransport},
    policy::DnsPolicy,
    responder::{Responder, ResponderOutcome},
};
use usher_tests::size::small_or_full;

use crate::common::{DnsFixture, query, service, tagged, with_meta};

/// One fixture in RFC mode, one in Consul mode.
static FIXTURES: LazyLock<[DnsFixture; 2]> = LazyLock::new(|| {
    let rfc =
        DnsPolicy { cookie_secret: Some([7; 16]), zone_cuts: vec!["service.consul".into()], ..DnsPolicy::default() };
    [rfc, DnsPolicy::consul_defaults()].map(fixture)
});

fn fixture(policy: DnsPolicy) -> DnsFixture {
    let mut fixture = DnsFixture::new(DnsPolicy { alt_domain: "alt.test".into(), ..policy });
    for at in 0..12_u8 {
        let node = with_meta(&format!("n{at:02}"), &format!("10.0.0.{at}"), &[("k", "v")]);
        let web = tagged(service("web", "", at.into()), &["a.b"]);
        fixture.register(Registration { service: Some(web), ..node });
    }
    fixture.add("h", "host.example.com", service("ext", "web.service.consul", 1));
    fixture
}

const QUESTIONS: &[&str] = &[
    "web.service.consul A",
    "a.b.web.service.dc1.consul SRV edns=1232",
    "_web._tcp.service.alt.test SRV ecs=10.0.0.0/24",
    "ext.service.consul ANY",
    "n01.node.consul TXT edns=4096",
    "1.0.0.10.in-addr.arpa PTR",
    "0a000001.addr.consul A",
    "consul SOA edns=512",
    "example.com MX",
    "v9.web.service.consul A edns=1232",
    "a.b._and.web.service.consul SRV edns=1232",
    "9.0.0.10.in-addr.arpa PTR edns=512",
];

fn check(packet: &[u8], transport: DnsTransport) {
    FIXTURES.iter().for_each(|fixture| check_in(fixture, packet, transport));
}

fn check_in(fixture: &DnsFixture, packet: &[u8], transport: DnsTransport) {
    let (outcome, reply) = fixture.packet(7, packet, transport);
    match outcome {
        ResponderOutcome::Dropped => assert!(reply.is_empty()),
        ResponderOutcome::NeedsLookup(lookup) => panic!("{lookup:?} without recursors"),
        ResponderOutcome::Replied => {
            assert!(reply.len() >= 12 && reply[..2] == packet[..2] && reply[2] & 0x80 != 0, "{reply:02x?}");
            let advertised_size = advertised(packet);
            let max_len = if transport == DnsTransport::Tcp { 65_535 } else { advertised_size };
            assert!(reply.len() <= max_len, "{} of {max_len}", reply.len());
            // hickory-proto accepts the response, so counts, names, pointers and lengths are correct.
            read(&reply).unwrap_or_else(|error| panic!("{error}: {reply:02x?} to {packet:02x?}"));
        }
    }
}

/// Parses a response. hickory-proto does not accept a client subnet of family 0, which `dig +subnet=0` sends and gets
/// back.
fn read(reply: &[u8]) -> Result<Message, DecodeError> {
    let mut reply = reply.to_vec();
    if reply.ends_with(&[0, 8, 0, 4, 0, 0, 0, 0]) {
        let family = reply.len() - 3;
        reply[family] = 1;
    }
    Message::from_vec(&reply)
}

/// The largest UDP payload size that any OPT record in the packet may advertise.
fn advertised(packet: &[u8]) -> usize {
    let sizes = packet
        .windows(4)
        .filter(|bytes| bytes[..2] == [0, 41])
        .map(|bytes| usize::from(bytes[2]) << 8 | usize::from(bytes[3]));
    sizes.max().unwrap_or(0).clamp(512, 65_535)
}

#[test]
fn a_client_subnet_without_family_is_accepted() {
    let (mut packet, transport) = query("web.service.consul A edns=1232 ecs=0.0.0.0/0");
    let family = packet.len() - 3;
    packet[family] = 0;
    check(&packet, transport);
}

fn transports() -> impl Strategy<Value = DnsTransport> {
    prop_oneof![Just(DnsTransport::Udp), Just(DnsTransport::Tcp)]
}

/// Damage to a valid packet.
#[derive(Clone, Debug)]
enum PacketDamage {
    Set(Index, u8),
    Cut(Index),
    Insert(Index, Vec<u8>),
    Repeat(Index, Index),
    Swap(Index, Index),
}

fn any_damage() -> impl Strategy<Value = PacketDamage> {
    let byte = prop_oneof![any::<u8>(), Just(0), Just(0xc0), Just(0x3f), Just(41), Just(0xff)];
    prop_oneof![
        4 => (any::<Index>(), byte).prop_map(|(at, byte)| PacketDamage::Set(at, byte)),
        1 => any::<Index>().prop_map(PacketDamage::Cut),
        1 => (any::<Index>(), vec(any::<u8>(), 1..20)).prop_map(|(at, bytes)| PacketDamage::Insert(at, bytes)),
        1 => (any::<Index>(), any::<Index>()).prop_map(|(from, to)| PacketDamage::Repeat(from, to)),
        1 => (any::<Index>(), any::<Index>()).prop_map(|(one, other)| PacketDamage::Swap(one, other)),
    ]
}

fn damage_packet(mut packet: Vec<u8>, damages: &[PacketDamage]) -> Vec<u8> {
    for damage in damages {
        if packet.is_empty() {
            return packet;
        }
        let length = packet.len();
        match damage {
            PacketDamage::Set(at, byte) => packet[at.index(length)] = *byte,
            PacketDamage::Cut(at) => packet.truncate(at.index(length)),
            PacketDamage::Insert(at, bytes) => {
                let at = at.index(length);
                packet.splice(at..at, bytes.iter().copied());
            }
            PacketDamage::Repeat(from, to) => {
                let (from, to) = (from.index(length), to.index(length));
                let part = packet[from.min(to)..from.max(to)].to_vec();
                packet.extend(part);
            }
            PacketDamage::Swap(one, other) => packet.swap(one.index(length), other.index(length)),
        }
    }
    packet
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(small_or_full(80, 400)))]

    #[test]
    fn any_bytes(packet in vec(any::<u8>(), 0..300), transport in transports()) {
        check(&packet, transport);
    }

    #[test]
    #[ignore = "needs time"]
    fn any_bytes_after_a_valid_header(
        flags in prop_oneof![Just([1, 0]), Just([0x20, 0]), any::<[u8; 2]>()],
        counts in prop_oneof![Just([0, 1, 0, 0, 0, 0, 0, 1]), Just([0, 1, 0, 0, 0, 0, 0, 0]), any::<[u8; 8]>()],
        rest in vec(prop_oneof![any::<u8>(), 0..5_u8, Just(0xc0)], 0..300),
        transport in transports(),
    ) {
        check(&[&[0xab, 0xcd][..], &flags, &counts, &rest].concat(), transport);
    }

    #[test]
    fn damaged_queries(
        question in any::<Index>(),
        damages in vec(any_damage(), 1..6),
        transport in transports(),
    ) {
        let (packet, _) = query(QUESTIONS[question.index(QUESTIONS.len())]);
        check(&damage_packet(packet, &damages), transport);
    }

    #[test]
    fn a_reused_responder_answers_like_a_new_one(packets in vec((any::<Index>(), vec(any_damage(), 0..4)), 1..10)) {
        // State kept from one request must not affect the next response.
        let [fixture, _] = &*FIXTURES;
        let mut reused = Responder::new(7);
        let mut reply = Vec::new();
        for (question, damages) in packets {
            let (packet, transport) = query(QUESTIONS[question.index(QUESTIONS.len())]);
            let packet = damage_packet(packet, &damages);
            let outcome = reused.respond(&packet, &DnsClient::by(transport), &fixture.context(), &mut reply);
            let (fresh, fresh_reply) = fixture.packet(7, &packet, transport);
            prop_assert_eq!(&outcome, &fresh);
            prop_assert!(outcome == ResponderOutcome::Replied || reply.is_empty(), "the reply before");
            if outcome == ResponderOutcome::Replied {
                let (reused, fresh) = (read(&reply).unwrap(), read(&fresh_reply).unwrap());
                prop_assert_eq!(reused.metadata, fresh.metadata);
                prop_assert_eq!(reused.answers.len(), fresh.answers.len());
                prop_assert_eq!(reused.additionals.len(), fresh.additionals.len());
            }
        }
    }
}
