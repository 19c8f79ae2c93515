//! Truncation: the numbers of records that Consul sends, and properties of every response.

use std::collections::HashSet;

use hickory_proto::{
    op::{Message, ResponseCode},
    rr::{Name, RData},
};
use proptest::{collection::vec, prelude::*};
use usher_catalog::command::Registration;
use usher_dns_core::{
    answer_config::AnswerConfig,
    client::DnsTransport,
    policy::{DnsPolicy, TcPolicy},
};
use usher_model::Service;
use usher_tests::size::small_or_full;

use crate::common::{DnsFixture, instance, query, service, tagged, with_meta};

/// Adds `count` instances of `name`, each on its own node.
fn add_instances(fixture: &mut DnsFixture, name: &str, count: usize) {
    for at in 1..=count {
        fixture.add(&format!("{name}-node{at:02}"), &format!("10.60.{}.{}", at / 250, at % 250), service(name, "", 80));
    }
}

fn reconfigure(fixture: &mut DnsFixture, policy: DnsPolicy) {
    fixture.config = AnswerConfig::new(policy).unwrap();
}

/// The numbers of answers and additional records, and whether TC is set.
fn counts(fixture: &DnsFixture, query_text: &str) -> (usize, usize, bool) {
    let (_, reply) = fixture.message(query_text);
    (reply.answers.len(), reply.additionals.len(), reply.metadata.truncation)
}

#[test]
fn record_counts_match_consul() {
    let mut fixture = DnsFixture::new(DnsPolicy::consul_defaults());
    add_instances(&mut fixture, "big", 50);
    add_instances(&mut fixture, "four", 4);
    add_instances(&mut fixture, "two", 2);
    let cases = [
        ("two.service.consul A", (2, 0, false)),
        ("four.service.consul A", (3, 0, false)),
        ("four.service.consul SRV", (3, 3, false)),
        ("four.service.consul A edns=4096", (4, 0, false)),
        ("four.service.consul SRV tcp", (4, 4, false)),
        ("big.service.consul A edns=512", (3, 0, false)),
        ("big.service.consul A edns=1232", (50, 0, false)),
        ("big.service.consul SRV edns=1232", (19, 19, false)),
        ("big.service.consul SRV edns=4096", (50, 50, false)),
        ("big.service.consul SRV edns=65535", (50, 50, false)),
        ("big.service.consul SRV tcp", (50, 50, false)),
        ("big.service.consul AAAA", (0, 0, false)),
    ];
    for (query_text, want) in cases {
        assert_eq!(counts(&fixture, query_text), want, "{query_text}");
    }
    reconfigure(&mut fixture, DnsPolicy { truncation: TcPolicy::Always, ..DnsPolicy::consul_defaults() });
    for (query_text, want) in [
        ("two.service.consul A", (2, 0, false)),
        ("four.service.consul A", (3, 0, true)),
        ("big.service.consul A edns=100", (3, 0, true)),
        ("big.service.consul SRV edns=1232", (19, 19, true)),
        ("big.service.consul SRV tcp", (50, 50, false)),
    ] {
        assert_eq!(counts(&fixture, query_text), want, "{query_text}");
    }
}

#[test]
fn answer_limits() {
    let mut fixture = DnsFixture::new(DnsPolicy::consul_defaults());
    add_instances(&mut fixture, "big", 30);
    for limit in [0, 1, 2, 3, 7, 8, 9, 30] {
        reconfigure(&mut fixture, DnsPolicy { udp_answer_limit: limit, ..DnsPolicy::consul_defaults() });
        assert_eq!(counts(&fixture, "big.service.consul A").0, limit.min(8), "udp_answer_limit {limit}");
        reconfigure(&mut fixture, DnsPolicy { a_record_limit: limit, ..DnsPolicy::consul_defaults() });
        let all = if limit == 0 { 30 } else { limit };
        for query_text in ["A edns=8192", "ANY edns=8192", "A tcp"] {
            assert_eq!(counts(&fixture, &format!("big.service.consul {query_text}")).0, all, "a_record_limit {limit}");
        }
        assert_eq!(counts(&fixture, "big.service.consul SRV edns=8192").0, 30, "never of SRV");
    }
    reconfigure(&mut fixture, DnsPolicy { udp_answer_limit: 0, ..DnsPolicy::consul_defaults() });
    assert_eq!(fixture.message("big.service.consul A").1.authorities.len(), 1, "nothing may be sent: SOA");
}

#[test]
fn the_size_limit_is_used_fully() {
    let mut fixture = DnsFixture::new(DnsPolicy::consul_defaults());
    add_instances(&mut fixture, "big", 40);
    let mut last = 0;
    for size in 513..900 {
        let (length, reply) = fixture.message(&format!("big.service.consul A edns={size}"));
        assert!(length <= size, "{length} of {size}, OPT included");
        assert!(size - length < 16 || reply.answers.len() == 40, "room for one more: {length} of {size}");
        assert!(reply.answers.len() >= last);
        last = reply.answers.len();
    }
}

#[test]
fn aliases_are_truncated_like_addresses() {
    let mut fixture = DnsFixture::new(DnsPolicy::consul_defaults());
    add_instances(&mut fixture, "big", 9);
    fixture.add("k1", "10.90.0.1", service("alias", "big.service.consul", 1));
    assert_eq!(counts(&fixture, "alias.service.consul A"), (3, 0, false), "three at most over plain UDP");
    assert_eq!(counts(&fixture, "alias.service.consul A tcp"), (4, 0, false), "of the inner question, too");
    reconfigure(&mut fixture, DnsPolicy { udp_answer_limit: 0, ..DnsPolicy::consul_defaults() });
    assert_eq!(counts(&fixture, "alias.service.consul A"), (0, 0, false));
    fixture.add("k2", "10.90.0.2", instance("other", "alias", 1));
    assert_eq!(counts(&fixture, "alias.service.consul A"), (0, 0, false), "no alias where there are addresses");
}

#[test]
fn uncompressed_names() {
    let policy = DnsPolicy {
        disable_compression: true,
        truncation: TcPolicy::Always,
        udp_answer_limit: 100,
        ..DnsPolicy::consul_defaults()
    };
    let mut fixture = DnsFixture::new(policy);
    add_instances(&mut fixture, "big", 50);
    add_instances(&mut fixture, "four", 4);
    for (query_text, want) in [
        ("big.service.consul SRV", (4, 4, true)),
        ("big.service.consul SRV edns=1232", (11, 11, true)),
        ("big.service.consul A edns=512", (8, 0, true)),
        ("four.service.consul SRV edns=512", (4, 4, false)),
        ("big.service.consul SRV tcp", (50, 50, false)),
    ] {
        assert_eq!(counts(&fixture, query_text), want, "{query_text}");
    }
}

#[test]
fn truncated_answers_keep_one_address_per_target() {
    let policy = DnsPolicy { udp_answer_limit: 8, truncation: TcPolicy::Always, ..DnsPolicy::consul_defaults() };
    let mut fixture = DnsFixture::new(policy);
    for at in 0..8 {
        let web = Some(service("web", "", at));
        fixture
            .register(Registration { service: web, ..with_meta(&format!("an{at:02}"), &format!("10.62.0.{at}"), &[]) });
    }
    assert_eq!(counts(&fixture, "web.service.consul SRV"), (8, 8, false));
    let long = "v".repeat(40);
    let web = Some(service("web", "", 7));
    fixture.register(Registration { service: web, ..with_meta("an07", "10.62.0.7", &[("kk", &long)]) });
    assert_eq!(counts(&fixture, "web.service.consul SRV"), (7, 7, true), "a little over: one by one");
    assert_eq!(counts(&fixture, "web.service.consul SRV edns=1232"), (8, 9, false));
}

#[test]
fn long_names() {
    let mut fixture = DnsFixture::new(DnsPolicy { truncation: TcPolicy::Always, ..DnsPolicy::consul_defaults() });
    let name = "n".repeat(58);
    for at in 0..4 {
        let web = tagged(instance(&format!("i{at}"), &name, at), &["primary"]);
        fixture.add(&format!("node{at}"), &format!("10.0.0.{at}"), Service { address: format!("10.1.0.{at}"), ..web });
    }
    let (length, reply) = fixture.message(&format!("_{name}._primary.service.consul SRV"));
    assert_eq!((reply.answers.len(), reply.additionals.len(), reply.metadata.truncation), (2, 2, true));
    assert!(length <= 512);
    for (answer, additional) in reply.answers.iter().zip(&reply.additionals) {
        let RData::SRV(srv) = &answer.data else { panic!("{answer}") };
        assert_eq!(srv.target, additional.name);
    }
}

#[test]
fn answers_that_never_fit_have_tc() {
    let mut fixture = DnsFixture::new(DnsPolicy::consul_defaults());
    let label = "l".repeat(60);
    let host = format!("{label}.{label}.{label}.{label}.example");
    let tag = format!("{label}.{label}.{}", "t".repeat(45));
    fixture.add("h1", "10.0.0.1", tagged(service(&label, &host, 1), &[&tag]));
    let query_text = format!("{tag}.{label}.service.consul SRV");
    let (length, reply) = fixture.message(&query_text);
    assert!(length <= 512 && reply.metadata.truncation, "whatever the settings: it must be asked again");
    assert_eq!((reply.answers.len(), reply.metadata.response_code), (0, ResponseCode::NoError));
    assert_eq!(fixture.message(&format!("{query_text} tcp")).1.answers.len(), 1);
}

#[test]
fn node_metadata_is_truncated_first() {
    let mut fixture = DnsFixture::new(DnsPolicy::consul_defaults());
    let pairs: Vec<(String, String)> = (0..20).map(|at| (format!("key{at}"), "v".repeat(60))).collect();
    let pairs: Vec<(&str, &str)> = pairs.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    fixture.register(with_meta("meta", "10.0.0.1", &pairs));
    let (length, reply) = fixture.message("meta.node.consul A");
    assert!(length <= 512 && !reply.metadata.truncation && reply.answers.len() == 1);
    assert!(length > 512 - 80, "as much as there is room for: {length}");
    let (length, reply) = fixture.message("meta.node.consul TXT");
    assert!(length <= 512 && reply.metadata.truncation && length > 512 - 80);
    assert_eq!(fixture.message("meta.node.consul TXT tcp").1.answers.len(), 20);
}

#[test]
fn streams_have_64_kib() {
    let mut fixture = DnsFixture::new(DnsPolicy { truncation: TcPolicy::Always, ..DnsPolicy::consul_defaults() });
    add_instances(&mut fixture, "huge", 1500);
    let (length, reply) = fixture.message("huge.service.consul SRV tcp edns=1232");
    assert!(reply.metadata.truncation && length <= 65_535);
    assert!(reply.answers.len() > 900 && reply.answers.len() == reply.additionals.len(), "{}", reply.answers.len());
    let (_, reply) = fixture.message("huge.service.consul A tcp");
    assert_eq!((reply.answers.len(), reply.metadata.truncation), (1500, false));
    let (length, reply) = fixture.message("huge.service.consul SRV edns=65535");
    assert!(length <= 65_467 && reply.answers.len() > 900 && reply.edns.is_some());
}

/// A random instance.
#[derive(Clone, Debug)]
struct RandomInstance {
    node: usize,
    address: Option<String>,
    port: u8,
    meta: usize,
}

fn any_instance() -> impl Strategy<Value = RandomInstance> {
    let address = prop_oneof![
        3 => Just(None),
        3 => (0..40_u8).prop_map(|last| Some(format!("10.9.0.{last}"))),
        1 => (0..40_u8).prop_map(|last| Some(format!("2001:db8::{last:x}"))),
        1 => (0..4_u8).prop_map(|at| Some(format!("host{at}.example.com"))),
        1 => Just(Some("other.service.consul".to_owned())),
    ];
    (0..30_usize, address, 0..3_u8, 0..60_usize).prop_map(|(node, address, port, meta)| RandomInstance {
        node,
        address,
        port,
        meta,
    })
}

fn fixture_with(instances: &[RandomInstance], policy: DnsPolicy) -> DnsFixture {
    let mut fixture = DnsFixture::new(policy);
    add_instances(&mut fixture, "other", 6);
    for (at, random) in instances.iter().enumerate() {
        let meta = "m".repeat(random.meta);
        let web = Service {
            address: random.address.clone().unwrap_or_default(),
            port: random.port.into(),
            ..instance(&format!("i{at}"), "web", 0)
        };
        let node = with_meta(&format!("node{}", random.node), &format!("10.8.0.{}", random.node), &[("m", &meta)]);
        fixture.register(Registration { service: Some(web), ..node });
    }
    fixture
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(small_or_full(60, 300)))]

    #[test]
    fn every_response_is_valid_and_within_its_size(
        instances in vec(any_instance(), 1..60),
        qtype in prop_oneof![Just("A"), Just("AAAA"), Just("SRV"), Just("ANY"), Just("TXT")],
        size in prop_oneof![Just(0_u16), 100..2000_u16, Just(4096), Just(65_535)],
        (truncate, disable_compression, limit) in (any::<bool>(), any::<bool>(), 0..12_usize),
        seed in any::<u64>(),
    ) {
        let policy = DnsPolicy {
            truncation: if truncate { TcPolicy::Always } else { TcPolicy::Never },
            disable_compression,
            udp_answer_limit: limit,
            ..DnsPolicy::consul_defaults()
        };
        let fixture = fixture_with(&instances, policy);
        let edns = if size == 0 { String::new() } else { format!(" edns={size}") };
        let (packet, _) = query(&format!("web.service.consul {qtype}{edns}"));
        let (_, reply) = fixture.packet(seed, &packet, DnsTransport::Udp);
        let max_len = usize::from(size).max(512);
        prop_assert!(reply.len() <= max_len, "{} of {max_len}", reply.len());
        let message = Message::from_vec(&reply).unwrap();
        let complete = Message::from_vec(&fixture.packet(seed, &packet, DnsTransport::Tcp).1).unwrap();
        prop_assert_eq!(message.edns.is_some(), size != 0);
        let is_truncated = message.answers.len() < complete.answers.len();
        // Nested answers differ each time, so answers with aliases cannot be compared.
        let has_alias = complete.answers.iter().any(|record| matches!(record.data, RData::CNAME(_)));
        if !has_alias {
            prop_assert_eq!(message.metadata.truncation, is_truncated && truncate);
            let all_answers: HashSet<String> = complete.answers.iter().map(ToString::to_string).collect();
            for answer in &message.answers {
                prop_assert!(all_answers.contains(&answer.to_string()), "{answer}");
            }
        }
        let distinct: HashSet<String> = message.answers.iter().map(ToString::to_string).collect();
        // Two nodes may have an instance with the same host and port. Both records are kept, as in Consul.
        prop_assert!(qtype == "SRV" || distinct.len() == message.answers.len(), "no duplicates");
        if is_truncated && qtype == "SRV" {
            let targets: HashSet<&Name> = message.answers.iter().filter_map(|record| match &record.data {
                RData::SRV(srv) => Some(&srv.target),
                _ => None,
            }).collect();
            for additional in &message.additionals {
                prop_assert!(targets.contains(&additional.name), "{additional} of no target");
            }
        }
    }
}
