//! RFC mode: a zone that other name servers can trust, and answers with reasons.

use std::time::Duration;

use hickory_proto::{
    op::Message,
    rr::{RData, rdata::opt::EdnsOption},
};
use usher_catalog::{KnownCatalog, command::Registration};
use usher_dns_core::{
    answer_config::AnswerConfig,
    client::{DnsClient, DnsTransport},
    policy::{DnsPolicy, TcPolicy},
    responder::{Responder, ResponderOutcome},
};
use usher_model::{Service, ServiceAddress};

use crate::common::{DnsFixture, instance, pairs, query, service, tagged, weighted, with_meta};

/// The SOA record of `consul.` after `index` changes.
fn soa(index: u64) -> String {
    soa_of("consul.", index)
}

fn soa_of(origin: &str, index: u64) -> String {
    format!("{origin} 0 SOA ns.consul. hostmaster.consul. {index} 3600 600 86400 0")
}

fn fixture(policy: DnsPolicy) -> DnsFixture {
    let mut fixture = DnsFixture::new(policy);
    fixture.add("n1", "127.0.0.1", tagged(service("web", "10.0.0.1", 80), &["v1", "a.b"]));
    fixture.node("d.c.b", "10.0.0.9");
    fixture
}

/// The extended DNS error of a response: its code and text.
fn reason(fixture: &DnsFixture, query_text: &str) -> Option<(u16, String)> {
    let (_, reply) = fixture.message(&format!("{query_text} edns=1232"));
    extended_error(&reply)
}

fn extended_error(reply: &Message) -> Option<(u16, String)> {
    reply.edns.as_ref()?.options().as_ref().iter().find_map(|(_, option)| match option {
        EdnsOption::Unknown(15, data) => {
            let (code, words) = data.split_first_chunk::<2>()?;
            Some((u16::from_be_bytes(*code), String::from_utf8(words.to_vec()).unwrap()))
        }
        _ => None,
    })
}

#[test]
fn names_with_names_below_them_exist() {
    let fixture = fixture(DnsPolicy::default());
    let soa = soa(3);
    let nodata = format!("NO ERROR aa rd\nau {soa}");
    let nxdomain = format!("NON-EXISTENT DOMAIN aa rd\nau {soa}");
    for name in [
        "consul",
        "service.consul",
        "dc1.consul",
        "service.dc1.consul",
        "node.consul",
        "addr.consul",
        "_tcp.service.consul",
        "_tcp.consul",
        "b.web.service.consul",
        "c.b.node.consul",
        "b.node.consul",
        "_and.web.service.consul",
    ] {
        assert_eq!(fixture.ask(name), nodata, "{name}");
    }
    for name in [
        "x.consul",
        "dc2.consul",
        "service.dc2.consul",
        "x.service.consul",
        "v2.web.service.consul",
        "x.node.consul",
        "d.node.consul",
        "web.service.dc2.consul",
        "n1.node.dc2.consul",
    ] {
        assert_eq!(fixture.ask(name), nxdomain, "{name}");
    }
}

#[test]
fn a_name_exists_whatever_type_is_asked_for() {
    let fixture = fixture(DnsPolicy::default());
    let nodata = format!("NO ERROR aa rd\nau {}", soa(3));
    for query_text in [
        "web.service.consul AAAA",
        "web.service.consul MX",
        "web.service.consul SOA",
        "web.service.consul NS",
        "web.service.consul TXT",
        "n1.node.consul AAAA",
        "n1.node.consul SRV",
        "0a000001.addr.consul AAAA",
        "_web._tcp.consul MX",
        "1.0.0.127.in-addr.arpa MX",
    ] {
        let nodata = nodata
            .replace("au consul.", if query_text.contains("arpa") { "au 127.in-addr.arpa." } else { "au consul." });
        assert_eq!(fixture.ask(query_text), nodata, "{query_text}");
    }
    assert_eq!(fixture.ask("_web._tcp.consul A"), "NO ERROR aa rd\nan _web._tcp.consul. 0 A 10.0.0.1");
    assert_eq!(fixture.ask("x.node.consul MX"), format!("NON-EXISTENT DOMAIN aa rd\nau {}", soa(3)));
}

#[test]
fn zone_cuts_have_their_own_soa() {
    let zone_cuts = ["service.consul", "10.in-addr.arpa"].map(str::to_owned).to_vec();
    let fixture = fixture(DnsPolicy { zone_cuts, ..DnsPolicy::default() });
    let cut = soa_of("service.consul.", 3);
    fixture.expect(&[
        ("x.service.consul", &format!("NON-EXISTENT DOMAIN aa rd\nau {cut}")),
        ("x.node.consul", &format!("NON-EXISTENT DOMAIN aa rd\nau {}", soa(3))),
        ("9.9.9.10.in-addr.arpa PTR", &format!("NON-EXISTENT DOMAIN aa rd\nau {}", soa_of("10.in-addr.arpa.", 3))),
        (
            "service.consul SOA",
            &format!("NO ERROR aa rd\nan {cut}\nau service.consul. 0 NS n1.node.dc1.consul.\nad n1.node.dc1.consul. 0 A 127.0.0.1"),
        ),
        (
            "consul NS",
            "NO ERROR aa rd\nan consul. 0 NS n1.node.dc1.consul.\nad n1.node.dc1.consul. 0 A 127.0.0.1",
        ),
        ("service.consul A", &format!("NO ERROR aa rd\nau {cut}")),
    ]);
}

#[test]
fn no_alias_stands_beside_other_records() {
    let mut fixture = DnsFixture::new(DnsPolicy {
        node_ttl: std::time::Duration::from_secs(30),
        service_ttl: vec![("*".into(), std::time::Duration::from_secs(20))],
        ..DnsPolicy::default()
    });
    fixture.node("n1", "10.0.0.1");
    fixture.node("n2", "n1.node.consul");
    fixture.add("n1", "10.0.0.1", service("own", "n1.node.consul", 80));
    fixture.add("n1", "10.0.0.1", service("other", "www.example.com", 80));
    fixture.add("n1", "10.0.0.1", service("far", "other.service.consul", 80));
    let none = format!("NO ERROR aa rd\nau {}", soa(6));
    fixture.expect(&[
        ("own.service.consul A", "NO ERROR aa rd\nan own.service.consul. 20 A 10.0.0.1"),
        ("own.service.consul ANY", "NO ERROR aa rd\nan own.service.consul. 20 A 10.0.0.1"),
        ("own.service.consul AAAA", &none),
        ("own.service.consul MX", &none),
        ("own.service.consul CNAME", &none),
        (
            "own.service.consul SRV",
            "NO ERROR aa rd
             an own.service.consul. 20 SRV 1 1 80 n1.node.consul.
             ad n1.node.consul. 20 A 10.0.0.1",
        ),
        (
            "far.service.consul A",
            "NO ERROR aa rd
             an far.service.consul. 0 CNAME other.service.consul.
             an other.service.consul. 0 CNAME www.example.com.",
        ),
        ("other.service.consul A", "NO ERROR aa rd\nan other.service.consul. 0 CNAME www.example.com."),
        (
            "n2.node.consul A",
            "NO ERROR aa rd
             an n1.node.consul. 30 A 10.0.0.1
             an n2.node.consul. 0 CNAME n1.node.consul.",
        ),
        ("n2.node.consul AAAA", "NO ERROR aa rd\nan n2.node.consul. 0 CNAME n1.node.consul."),
    ]);
}

#[test]
fn a_name_with_an_address_is_no_alias() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    fixture.add("n1", "127.0.0.1", instance("a", "web", 80));
    fixture.add(
        "n1",
        "127.0.0.1",
        usher_model::Service { address: "www.example.com".into(), ..instance("b", "web", 80) },
    );
    let none = format!("NO ERROR aa rd\nau {}", soa(3));
    fixture.expect(&[
        ("web.service.consul A", "NO ERROR aa rd\nan web.service.consul. 0 A 127.0.0.1"),
        ("web.service.consul AAAA", &none),
        ("web.service.consul MX", &none),
    ]);
}

#[test]
fn a_ds_record_belongs_to_the_zone_above() {
    let zone_cuts = ["service.consul", "web.service.consul", "10.in-addr.arpa"].map(str::to_owned).to_vec();
    let fixture = fixture(DnsPolicy { zone_cuts, ..DnsPolicy::default() });
    let none_of = |zone: &str| format!("NO ERROR aa rd\nau {}", soa_of(zone, 3));
    fixture.expect(&[
        ("service.consul DS", &none_of("consul.")),
        ("web.service.consul DS", &none_of("service.consul.")),
        ("v1.web.service.consul DS", &none_of("web.service.consul.")),
        ("n1.node.consul DS", &none_of("consul.")),
        ("consul DS", &none_of("consul.")),
        ("10.in-addr.arpa DS", &none_of("10.in-addr.arpa.")),
    ]);
}

#[test]
fn servers_are_the_same_ones_in_the_same_order() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    for number in 2..=5 {
        fixture.add(&format!("n{number}"), &format!("127.0.0.{number}"), service("consul", "", 8300));
    }
    let names = |seed| {
        let (packet, transport) = query("consul NS edns=1232");
        let (_, reply) = fixture.packet(seed, &packet, transport);
        let answers = Message::from_vec(&reply).unwrap().answers;
        answers.iter().map(|record| record.data.to_string()).collect::<Vec<_>>()
    };
    let all: Vec<_> = (1..=5).map(|number| format!("n{number}.node.dc1.consul.")).collect();
    assert_eq!(names(1), all);
    assert_eq!(names(2), all);
    let addresses: Vec<_> = (1..=5).map(|number| format!("an ns.consul. 0 A 127.0.0.{number}")).collect();
    assert_eq!(fixture.ask("ns.consul A"), format!("NO ERROR aa rd\n{}", addresses.join("\n")));
    assert_eq!(fixture.ask("ns.consul AAAA"), format!("NO ERROR aa rd\nau {}", soa(5)));
}

#[test]
fn name_servers_can_be_named() {
    let name_servers = ["ns1.example.org", "n1.node.consul"].map(str::to_owned).to_vec();
    let fixture = DnsFixture::new(DnsPolicy { name_servers, ..DnsPolicy::default() });
    let zone = "consul. 0 SOA ns1.example.org. hostmaster.consul. 1 3600 600 86400 0";
    fixture.expect(&[
        (
            "consul NS",
            "NO ERROR aa rd
             an consul. 0 NS n1.node.consul.
             an consul. 0 NS ns1.example.org.
             ad n1.node.consul. 0 A 127.0.0.1",
        ),
        ("x.consul A", &format!("NON-EXISTENT DOMAIN aa rd\nau {zone}")),
    ]);
}

#[test]
fn the_serial_grows_with_the_catalog_and_never_otherwise() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    assert_eq!(fixture.ask("x.consul"), format!("NON-EXISTENT DOMAIN aa rd\nau {}", soa(1)));
    assert_eq!(fixture.ask("x.consul"), format!("NON-EXISTENT DOMAIN aa rd\nau {}", soa(1)));
    fixture.node("n2", "127.0.0.2");
    assert_eq!(fixture.ask("x.consul"), format!("NON-EXISTENT DOMAIN aa rd\nau {}", soa(2)));
}

#[test]
fn generated_names_use_the_queried_domain() {
    let mut fixture = fixture(DnsPolicy { alt_domain: "alt.test".into(), ..DnsPolicy::default() });
    fixture.add("n1", "127.0.0.1", service("own", "", 81));
    let zone = soa_of("alt.test.", 4);
    fixture.expect(&[
        (
            "web.service.alt.test SRV",
            "NO ERROR aa rd
             an web.service.alt.test. 0 SRV 1 1 80 0a000001.addr.dc1.alt.test.
             ad 0a000001.addr.dc1.alt.test. 0 A 10.0.0.1",
        ),
        (
            "own.service.consul SRV",
            "NO ERROR aa rd
             an own.service.consul. 0 SRV 1 1 81 n1.node.dc1.consul.
             ad n1.node.dc1.consul. 0 A 127.0.0.1",
        ),
        ("x.alt.test", &format!("NON-EXISTENT DOMAIN aa rd\nau {zone}")),
        ("0A000001.addr.alt.test", "NO ERROR aa rd\nan 0A000001.addr.alt.test. 0 A 10.0.0.1"),
    ]);
}

#[test]
fn reverse_names_are_answered_exactly() {
    let fixture = fixture(DnsPolicy::default());
    let negative_answer = |origin: &str, code: &str| format!("{code} aa rd\nau {}", soa_of(origin, 3));
    fixture.expect(&[
        ("9.0.0.10.in-addr.arpa PTR", "NO ERROR aa rd\nan 9.0.0.10.in-addr.arpa. 0 PTR d.c.b.node.dc1.consul."),
        ("9.9.9.10.in-addr.arpa PTR", &negative_answer("10.in-addr.arpa.", "NON-EXISTENT DOMAIN")),
        ("9.10.in-addr.arpa PTR", &negative_answer("10.in-addr.arpa.", "NO ERROR")),
        ("1.1.1.1.in-addr.arpa PTR", &negative_answer("in-addr.arpa.", "NON-EXISTENT DOMAIN")),
        ("1.168.192.in-addr.arpa PTR", &negative_answer("168.192.in-addr.arpa.", "NO ERROR")),
        ("ip6.arpa PTR", &negative_answer("ip6.arpa.", "NO ERROR")),
        ("e164.arpa PTR", "QUERY REFUSED rd"),
    ]);
}

#[test]
fn responses_to_edns_have_edns() {
    let fixture = fixture(DnsPolicy::default());
    let edns_of = |query_text: &str| {
        let (_, message) = fixture.message(query_text);
        let edns = message.edns.clone().unwrap();
        (message.metadata.response_code.to_str().to_owned(), edns.max_payload(), edns.version())
    };
    for query_text in ["web.service.consul A", "x.consul A", "example.com A", "consul AXFR"] {
        let (_, size, version) = edns_of(&format!("{query_text} edns=4096"));
        assert_eq!((size, version), (1232, 0), "{query_text}: ours, not the client's");
    }
}

#[test]
fn other_edns_versions_get_badvers() {
    let (mut packet, _) = query("web.service.consul A edns=1232");
    let version = packet.len() - 5;
    packet[version] = 1;
    packet[version + 1] = 0x80;
    let (_, reply) = fixture(DnsPolicy::default()).packet(1, &packet, DnsTransport::Udp);
    let message = Message::from_vec(&reply).unwrap();
    let edns = message.edns.unwrap();
    assert_eq!((edns.rcode_high(), reply[3] & 15, edns.version()), (1, 0, 0), "BADVERS is 16");
    assert!(edns.flags().dnssec_ok, "DO goes back as it came");
    assert!(message.answers.is_empty() && message.queries.len() == 1);
}

#[test]
fn nsid_and_cookies_are_returned() {
    let secret = Some([7; 16]);
    let fixture = DnsFixture::new(DnsPolicy { node_name: "n1".into(), cookie_secret: secret, ..DnsPolicy::default() });
    let (mut packet, _) = query("n1.node.consul A edns=1232");
    let length = packet.len();
    packet[length - 1] = 4 + 12 + 4 + 4;
    packet.extend(b"\0\x03\0\0\0\x0a\0\x08clientck\0\x0b\0\0\0\x0c\0\0");
    let client = DnsClient { address: Some("192.0.2.1".parse().unwrap()), ..DnsClient::by(DnsTransport::Udp) };
    let mut reply = Vec::new();
    let outcome = Responder::new(1).respond(&packet, &client, &fixture.context(), &mut reply);
    assert_eq!(outcome, ResponderOutcome::Replied);
    let edns = Message::from_vec(&reply).unwrap().edns.unwrap();
    let data = |code: u16| {
        edns.options().as_ref().iter().find_map(|(own, option)| match option {
            EdnsOption::Unknown(_, data) if u16::from(*own) == code => Some(data.clone()),
            EdnsOption::NSID(name) if code == 3 => Some(name.as_ref().to_vec()),
            _ => None,
        })
    };
    assert_eq!(data(3).as_deref(), Some(&b"n1"[..]));
    let cookie = data(10).unwrap();
    assert_eq!((cookie.len(), cookie.get(..12)), (24, Some(&b"clientck\x01\0\0\0"[..])));
    assert_eq!(data(11), None, "a datagram has no connection");
    assert_eq!(data(12), None, "nothing is hidden in the clear");
}

#[test]
fn negative_answers_have_a_reason() {
    let mut fixture = fixture(DnsPolicy::default());
    fixture.check("n1", "127.0.0.1", "", "passing");
    for (node, status) in [("c1", "critical"), ("c2", "critical")] {
        fixture.add(node, "10.1.0.1", service("down", "", 1));
        fixture.check(node, "10.1.0.1", "down", status);
    }
    let cases: &[(&str, u16, &str)] = &[
        ("x.service.consul A", 0, "no service \"x\""),
        ("x.node.consul A", 0, "no node \"x\""),
        ("v9.web.service.consul A", 0, "service \"web\": no tag \"v9\"; tags: a.b, v1"),
        ("down.service.consul SRV", 0, "service \"down\": 2 instances with this name, all critical"),
        ("web.service.consul AAAA", 0, "service \"web\": no instance has a record of this type"),
        ("n1.node.consul AAAA", 0, "node \"n1\" has no record of this type"),
        ("web.service.dc2.consul A", 0, "datacenter \"dc2\" is not known"),
        ("x.consul A", 0, "datacenter \"x\" is not known"),
        (
            "web.bogus.consul A",
            0,
            "it has no label \"service\", \"instance\", \"node\", \"query\" or \"addr\" after a name",
        ),
        ("service.consul A", 0, "there are names below this one, but it has no records"),
        ("9.9.9.10.in-addr.arpa PTR", 0, "no node and no service has the address 10.9.9.9"),
        ("example.com A", 20, "not a name under \"consul\", and there are no recursors"),
        ("consul AXFR", 21, "zone transfers need TCP or TLS, and dns_config.transfers"),
    ];
    for (query_text, code, words) in cases {
        assert_eq!(reason(&fixture, query_text), Some((*code, (*words).to_owned())), "{query_text}");
    }
    assert_eq!(reason(&fixture, "web.service.consul A"), None, "nothing is odd about it");
    fixture.config = AnswerConfig::new(DnsPolicy { only_passing: true, ..DnsPolicy::default() }).unwrap();
    let words = "service \"down\": 2 instances with this name, none passing".to_owned();
    assert_eq!(reason(&fixture, "down.service.consul A"), Some((0, words)));
    fixture.config = AnswerConfig::new(DnsPolicy::consul_defaults()).unwrap();
    assert_eq!(reason(&fixture, "x.service.consul A"), None, "Consul says nothing");
}

#[test]
fn stale_answers_have_an_extended_error() {
    let mut fixture = fixture(DnsPolicy::default());
    fixture.stale_seconds = Some(14);
    let words = "this data is 14 s old: no leader or no reachable server since then".to_owned();
    assert_eq!(reason(&fixture, "web.service.consul A"), Some((3, words.clone())));
    assert_eq!(reason(&fixture, "x.service.consul A"), Some((19, words)));
    assert_eq!(reason(&fixture, "example.com A").unwrap().0, 20, "what is not ours is not old");
}

#[test]
fn the_error_text_is_truncated() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    let tags: Vec<String> = (0..60).map(|number| format!("täg{number}")).collect();
    let tags: Vec<&str> = tags.iter().map(String::as_str).collect();
    fixture.add("n1", "127.0.0.1", tagged(service("web", "", 80), &tags));
    let (_, words) = reason(&fixture, "v9.web.service.consul A").unwrap();
    assert!((150..=160).contains(&words.len()), "{words}");
}

#[test]
fn large_responses_are_only_for_loopback() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    for number in 0..100 {
        fixture.add("n1", "127.0.0.1", instance(&format!("web{number}"), "web", 1000 + number));
    }
    let ask = |address: &str, policy: DnsPolicy| {
        let fixture = DnsFixture { state: KnownCatalog::uncorrected(fixture.state.clone()), ..DnsFixture::new(policy) };
        let (packet, _) = query("web.service.consul SRV edns=4096");
        let client = DnsClient { address: Some(address.parse().unwrap()), ..DnsClient::by(DnsTransport::Udp) };
        let mut reply = Vec::new();
        Responder::new(1).respond(&packet, &client, &fixture.context(), &mut reply);
        let message = Message::from_vec(&reply).unwrap();
        (reply.len() > 1232, reply.len() > 4096, message.metadata.truncation)
    };
    assert_eq!(ask("192.0.2.1", DnsPolicy::default()), (false, false, true));
    assert_eq!(ask("127.0.0.1", DnsPolicy::default()), (true, false, false), "loopback fragments nothing");
    let set = DnsPolicy { udp_payload_size: Some(1232), ..DnsPolicy::default() };
    assert_eq!(ask("127.0.0.1", set), (false, false, true), "what is set is set");
    let quiet = DnsPolicy { truncation: TcPolicy::Never, ..DnsPolicy::default() };
    assert_eq!(ask("192.0.2.1", quiet), (false, false, false));
}

#[test]
fn a_record_limit_applies_without_edns() {
    let mut fixture = DnsFixture::new(DnsPolicy { a_record_limit: 5, ..DnsPolicy::default() });
    for number in 1..=9 {
        fixture.add(&format!("n{number}"), "127.0.0.1", service("web", &format!("10.0.0.{number}"), 80));
    }
    for query_text in ["web.service.consul A", "web.service.consul A edns=1232", "web.service.consul A tcp"] {
        assert_eq!(fixture.message(query_text).1.answers.len(), 5, "{query_text}");
    }
    assert!(!fixture.message("web.service.consul A").1.metadata.truncation, "a limit is no cut");
}

#[test]
fn instances_are_ordered_by_weight() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    for (node, address, weight) in [("n1", "10.0.0.1", 1), ("n2", "10.0.0.2", 3), ("n3", "10.0.0.3", 6)] {
        fixture.add(node, "127.0.0.1", weighted(service("web", address, 80), weight, 1));
    }
    let (packet, transport) = query("web.service.consul A tcp");
    let mut responder = Responder::new(5);
    let mut first = [0_u32; 4];
    let rounds = 10_000;
    for _ in 0..rounds {
        let mut reply = Vec::new();
        responder.respond(&packet, &DnsClient::by(transport), &fixture.context(), &mut reply);
        let message = Message::from_vec(&reply).unwrap();
        assert_eq!(message.answers.len(), 3, "all of them");
        let RData::A(address) = &message.answers[0].data else { panic!("no address") };
        first[usize::from(address.octets()[3])] += 1;
    }
    // Chi-squared with two degrees of freedom: over 20 once in 22,000 seeds. The seed is fixed.
    let expected = [0.0, 0.1, 0.3, 0.6].map(|share| share * f64::from(rounds));
    let distance = (1..4).map(|at| (f64::from(first[at]) - expected[at]).powi(2) / expected[at]).sum::<f64>();
    assert!(distance < 20.0, "{first:?}");
}

#[test]
fn the_lowest_priority_is_used_first() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    let tier = |address: &str, priority| Service { priority, ..service("web", address, 80) };
    fixture.add("n1", "127.0.0.1", tier("10.0.0.1", None));
    fixture.add("n2", "127.0.0.1", tier("10.0.0.2", Some(1)));
    fixture.add("n3", "127.0.0.1", tier("10.0.0.3", Some(20)));
    let srv = |fixture: &DnsFixture| {
        let answers = fixture.message("web.service.consul SRV edns=4096").1.answers;
        let targets = answers.iter().map(|record| record.data.to_string());
        targets.map(|data| data.split(' ').next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(srv(&fixture), ["1", "1", "20"], "all of them, lower ones first");
    assert_eq!(
        fixture.ask("web.service.consul A"),
        "NO ERROR aa rd\nan web.service.consul. 0 A 10.0.0.1\nan web.service.consul. 0 A 10.0.0.2"
    );
    fixture.check("n1", "127.0.0.1", "web", "critical");
    fixture.check("n2", "127.0.0.1", "web", "critical");
    assert_eq!(fixture.ask("web.service.consul A"), "NO ERROR aa rd\nan web.service.consul. 0 A 10.0.0.3");
}

#[test]
fn a_service_with_a_draining_instance_has_a_short_ttl() {
    let service_ttl = vec![("*".to_owned(), Duration::from_secs(60))];
    let mut fixture = DnsFixture::new(DnsPolicy { service_ttl, ..DnsPolicy::default() });
    let draining = |draining| Service { draining, ..service("web", "10.0.0.1", 80) };
    fixture.add("n1", "127.0.0.1", draining(false));
    fixture.add("n2", "127.0.0.1", service("web", "10.0.0.2", 80));
    assert!(fixture.ask("web.service.consul A").contains("60 A 10.0.0.1"));
    fixture.add("n1", "127.0.0.1", draining(true));
    fixture.expect(&[(
        "web.service.consul SRV",
        "NO ERROR aa rd
         an web.service.consul. 1 SRV 1 1 80 0a000002.addr.dc1.consul.
         ad 0a000002.addr.dc1.consul. 1 A 10.0.0.2",
    )]);
}

#[test]
fn several_tags_in_one_name() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    fixture.add("n1", "127.0.0.1", tagged(service("web", "10.0.0.1", 80), &["v2", "Primary"]));
    fixture.add("n2", "127.0.0.1", tagged(service("web", "10.0.0.2", 80), &["v2"]));
    fixture.expect(&[
        ("v2.primary._and.web.service.consul", "NO ERROR aa rd\nan v2.primary._and.web.service.consul. 0 A 10.0.0.1"),
        (
            "v2._and.web.service.consul",
            "NO ERROR aa rd\nan v2._and.web.service.consul. 0 A 10.0.0.1\nan v2._and.web.service.consul. 0 A 10.0.0.2",
        ),
        ("v3.primary._and.web.service.consul", &format!("NON-EXISTENT DOMAIN aa rd\nau {}", soa(3))),
    ]);
}

#[test]
fn instance_metadata_becomes_txt_records() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    let with = |id: &str, meta: &[(&str, &str)]| Registration {
        service: Some(Service { meta: pairs(meta), ..instance(id, "web", 80) }),
        ..with_meta("n1", "127.0.0.1", &[("os", "linux")])
    };
    fixture.register(with("a", &[("v", "1"), ("zone", "eu"), ("dns-publish", "v,zone")]));
    fixture.register(with("b", &[("v", "1"), ("zone", "eu"), ("dns-publish", "v,zone")]));
    fixture.register(with("c", &[("v", "2"), ("zone", "us"), ("dns-publish", "v")]));
    fixture.register(with("d", &[]));
    fixture.expect(&[(
        "web.service.consul TXT",
        "NO ERROR aa rd
         an web.service.consul. 0 TXT v=1zone=eu
         an web.service.consul. 0 TXT v=2",
    )]);
}

#[test]
fn an_instance_may_have_an_address_of_each_family() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    let address = |address: &str| ServiceAddress { address: address.into(), port: 80 };
    let mut both = service("web", "10.0.0.1", 80);
    both.tagged_addresses.insert("lan_ipv4".into(), address("10.0.0.1"));
    both.tagged_addresses.insert("lan_ipv6".into(), address("2001:db8::1"));
    fixture.add("n1", "127.0.0.1", both);
    let target = "0a000001-20010db8000000000000000000000001.addr.dc1.consul.";
    fixture.expect(&[
        ("web.service.consul A", "NO ERROR aa rd\nan web.service.consul. 0 A 10.0.0.1"),
        ("web.service.consul AAAA", "NO ERROR aa rd\nan web.service.consul. 0 AAAA 2001:db8::1"),
        (
            "web.service.consul SRV",
            &format!(
                "NO ERROR aa rd
                 an web.service.consul. 0 SRV 1 1 80 {target}
                 ad {target} 0 A 10.0.0.1
                 ad {target} 0 AAAA 2001:db8::1"
            ),
        ),
        (&format!("{target} A"), &format!("NO ERROR aa rd\nan {target} 0 A 10.0.0.1")),
        (&format!("{target} AAAA"), &format!("NO ERROR aa rd\nan {target} 0 AAAA 2001:db8::1")),
    ]);
}

#[test]
fn minimal_any_returns_hinfo() {
    let mut fixture = fixture(DnsPolicy { minimal_any: true, ..DnsPolicy::default() });
    fixture.expect(&[
        ("web.service.consul ANY", "NO ERROR aa rd\nan web.service.consul. 0 HINFO RFC8482"),
        ("n1.node.consul ANY", "NO ERROR aa rd\nan n1.node.consul. 0 HINFO RFC8482"),
        ("x.service.consul ANY", &format!("NON-EXISTENT DOMAIN aa rd\nau {}", soa(3))),
        ("web.service.consul A", "NO ERROR aa rd\nan web.service.consul. 0 A 10.0.0.1"),
    ]);
    for at in 0..200 {
        fixture.add(&format!("big{at}"), &format!("10.9.0.{at}"), service("big", "", 80));
    }
    fixture.expect(&[
        // An answer that would not fit into a datagram does not need TC: over TCP there is nothing more.
        ("big.service.consul ANY", "NO ERROR aa rd\nan big.service.consul. 0 HINFO RFC8482"),
        ("big.service.consul ANY edns=1232", "NO ERROR aa rd opt\nan big.service.consul. 0 HINFO RFC8482"),
    ]);
}

#[test]
fn rate_limiting_spares_clients_with_a_cookie() {
    let policy = DnsPolicy { responses_per_second: 4, cookie_secret: Some([7; 16]), ..DnsPolicy::default() };
    let fixture = fixture(policy);
    let mut responder = Responder::new(1).with_rate_shared_by(2);
    let mut reply = Vec::new();
    let mut ask = |packet: &[u8], transport: DnsTransport, address: &str| {
        let client = DnsClient { address: Some(address.parse().unwrap()), ..DnsClient::by(transport) };
        match responder.respond(packet, &client, &fixture.context(), &mut reply) {
            ResponderOutcome::Dropped => "-".to_owned(),
            _ if Message::from_vec(&reply).unwrap().metadata.truncation => "tc".to_owned(),
            _ => Message::from_vec(&reply).unwrap().answers.len().to_string(),
        }
    };
    let (plain, _) = query("web.service.consul A edns=1232");
    let got: Vec<_> = (0..6).map(|_| ask(&plain, DnsTransport::Udp, "192.0.2.1")).collect();
    assert_eq!(got, ["1", "1", "-", "tc", "-", "tc"], "half of the rate is this responder's");
    assert_eq!(ask(&plain, DnsTransport::Tcp, "192.0.2.1"), "1");
    assert_eq!(ask(&plain, DnsTransport::Udp, "127.0.0.1"), "1");
    // With the cookie of the first response.
    let mut with_cookie = plain.clone();
    let length = with_cookie.len();
    with_cookie[length - 1] = 12;
    with_cookie.extend(b"\0\x0a\0\x08clientck");
    let client = DnsClient { address: Some("192.0.2.1".parse().unwrap()), ..DnsClient::by(DnsTransport::Tcp) };
    let mut first = Vec::new();
    Responder::new(1).respond(&with_cookie, &client, &fixture.context(), &mut first);
    let cookie = first[first.len() - 24..].to_vec();
    with_cookie[length - 1] = 28;
    with_cookie[length + 3] = 24;
    with_cookie.truncate(length + 4);
    with_cookie.extend(&cookie);
    assert_eq!(ask(&with_cookie, DnsTransport::Udp, "192.0.2.1"), "1");
    assert_ne!(ask(&with_cookie, DnsTransport::Udp, "192.0.2.2"), "1", "it is not that client's");
}
