//! Aliases to external names: the response code, and the TTLs.

use std::{assert_matches, time::Duration};

use hickory_proto::op::{Message, ResponseCode};
use usher_dns_core::{
    answer::{ExternalData, ExternalRecord},
    client::DnsTransport,
    lookup::AsyncLookup,
    policy::{CompatMode, DnsPolicy},
    responder::ResponderOutcome,
    wire::{name::encoded_name, rcode, rtype},
};
use usher_model::Service;

use crate::common::{DnsFixture, instance, query, service};

const MINUTE: Duration = Duration::from_secs(60);

fn fixture(compat: CompatMode) -> DnsFixture {
    let mut fixture = DnsFixture::new(DnsPolicy {
        recursors: vec!["192.0.2.53:53".parse().unwrap()],
        service_ttl: vec![("*".into(), MINUTE)],
        compat,
        ..DnsPolicy::default()
    });
    for host in ["good", "gone", "ill"] {
        fixture.add("n1", "10.0.0.1", service(host, &format!("{host}.example.com"), 443));
        fixture.add("n1", "10.0.0.1", service(&format!("{host}2"), &format!("{host}.service.consul"), 443));
        fixture.node(&format!("{host}-host"), &format!("{host}.example.com"));
    }
    fixture.add("n1", "10.0.0.1", service("lost", "nosuch.service.consul", 443));
    let labels = |name: &str| encoded_name(name).unwrap();
    let a =
        |owner: &str, ttl| ExternalRecord { owner: labels(owner), ttl, data: ExternalData::A([192, 0, 2, 80].into()) };
    let alias =
        ExternalRecord { owner: labels("good.example.com"), ttl: 300, data: ExternalData::Cname(labels("x.test")) };
    for qtype in [rtype::A, rtype::AAAA] {
        let found = if qtype == rtype::A { vec![alias.clone(), a("x.test", 5)] } else { vec![alias.clone()] };
        fixture.external_names.add(&labels("good.example.com"), qtype, found);
        fixture.external_names.add_with_rcode(&labels("gone.example.com"), qtype, rcode::NXDOMAIN, Vec::new());
        fixture.external_names.add_with_rcode(&labels("ill.example.com"), qtype, rcode::SERVFAIL, Vec::new());
    }
    fixture
}

fn response_code(fixture: &DnsFixture, query_text: &str) -> String {
    fixture.ask(query_text).lines().next().unwrap().to_owned()
}

#[test]
fn the_response_code_is_that_of_the_last_name() {
    let fixture = fixture(CompatMode::Rfc);
    for (host, want) in [("good", "NO ERROR"), ("gone", "NON-EXISTENT DOMAIN"), ("ill", "SERVER FAILURE")] {
        let want = format!("{want} aa rd ra");
        for name in
            [format!("{host}.service.consul"), format!("{host}2.service.consul"), format!("{host}-host.node.consul")]
        {
            for qtype in ["A", "MX", "ANY"] {
                assert_eq!(response_code(&fixture, &format!("{name} {qtype}")), want, "{name} {qtype}");
            }
            assert_eq!(
                response_code(&fixture, &format!("{name} CNAME")),
                "NO ERROR aa rd ra",
                "the alias itself was asked for"
            );
            // Without recursion the client follows the alias itself.
            assert_eq!(response_code(&fixture, &format!("{name} A nord")), "NO ERROR aa ra", "{name}");
        }
        let services = format!("{host}.service.consul SRV");
        assert_eq!(response_code(&fixture, &services), "NO ERROR aa rd ra", "beside a target its addresses are a gift");
    }
    assert_eq!(response_code(&fixture, "lost.service.consul A"), "NON-EXISTENT DOMAIN aa rd ra", "a name of ours");
    assert_eq!(
        fixture.ask("gone.service.consul A"),
        "NON-EXISTENT DOMAIN aa rd ra\nan gone.service.consul. 0 CNAME gone.example.com."
    );
    let consul_mode = self::fixture(CompatMode::Consul);
    assert_eq!(response_code(&consul_mode, "gone.service.consul A"), "NO ERROR aa rd ra", "as Consul");
}

/// They may ask for an address first, to keep the type private, and would follow an alias (RFC 9156).
#[test]
fn resolvers_that_follow_aliases_get_addresses() {
    let fixture = fixture(CompatMode::Rfc);
    let alias = |name: &str, host: &str| format!("NO ERROR aa ra\nan {name}. 0 CNAME {host}.example.com.");
    fixture.expect(&[
        ("good.service.consul A nord", "NO ERROR aa ra\nan good.service.consul. 5 A 192.0.2.80"),
        ("good-host.node.consul A nord", "NO ERROR aa ra\nan good-host.node.consul. 0 A 192.0.2.80"),
        ("gone.service.consul A nord", &alias("gone.service.consul", "gone")),
        ("ill.service.consul A nord", &alias("ill.service.consul", "ill")),
        ("ill-host.node.consul A nord", &alias("ill-host.node.consul", "ill")),
    ]);
    for name in ["good.service.consul", "good-host.node.consul"] {
        let reply = fixture.ask(&format!("{name} AAAA nord"));
        assert!(
            reply.starts_with("NO ERROR aa ra\nau consul. 0 SOA"),
            "it has an address of the other family: {reply}"
        );
    }
    // Unknown addresses are looked up, by this host's own resolvers if there are no recursors.
    let policy = DnsPolicy { host_resolvers: Some(vec!["192.0.2.53:53".parse().unwrap()]), ..DnsPolicy::default() };
    let mut fixture = DnsFixture::new(policy);
    fixture.add("n1", "10.0.0.1", service("db", "db.example.com", 5432));
    let unresolved = vec![(encoded_name("db.example.com").unwrap(), rtype::A)];
    let (packet, transport) = query("db.service.consul A nord");
    let needed = ResponderOutcome::NeedsLookup(AsyncLookup::ResolveNames(unresolved));
    assert_eq!(fixture.packet(1, &packet, transport).0, needed);
    let (packet, transport) = query("db.service.consul A");
    assert_eq!(fixture.packet(1, &packet, transport).0, needed);
}

/// Resolvers that ask for an address first would follow it, and never see the SRV records (RFC 9156).
#[test]
fn srv_names_have_no_alias() {
    for recursion in ["", " nord"] {
        let fixture = fixture(CompatMode::Rfc);
        for qtype in ["A", "AAAA", "CNAME"] {
            let reply = fixture.ask(&format!("_good._tcp.service.consul {qtype}{recursion}"));
            assert!(reply.starts_with("NO ERROR aa") && reply.contains("\nau consul. 0 SOA"), "{reply}");
        }
        let reply = fixture.ask(&format!("_good._tcp.service.consul SRV{recursion}"));
        assert!(reply.contains("an _good._tcp.service.consul. 60 SRV 1 1 443 good.example.com."), "{reply}");
    }
}

#[test]
fn failing_hosts_do_not_hide_others() {
    let mut fixture = fixture(CompatMode::Rfc);
    for host in ["gone", "ill", "good"] {
        for name in ["all", "bad"].into_iter().filter(|name| *name == "all" || host != "good") {
            let host = Service { address: format!("{host}.example.com"), ..instance(host, name, 443) };
            fixture.add(&format!("{name}-{}", host.id), "10.0.0.1", host);
        }
    }
    let (all, _) = query("all.service.consul A");
    let (bad, _) = query("bad.service.consul A");
    for seed in 0..50 {
        let ask = |packet| Message::from_vec(&fixture.packet(seed, packet, DnsTransport::Udp).1).unwrap();
        let reply = ask(&all);
        assert_eq!((reply.metadata.response_code, reply.answers.len()), (ResponseCode::NoError, 3), "seed {seed}");
        assert_eq!(ask(&bad).metadata.response_code, ResponseCode::ServFail, "seed {seed}: one may be there");
    }
}

#[test]
fn ttls_of_external_records_are_respected() {
    let mut fixture = fixture(CompatMode::Rfc);
    // A chain of our own names that ends in an external one.
    fixture.add("n1", "10.0.0.1", service("good3", "good2.service.consul", 443));
    fixture.add("n1", "10.0.0.1", service("by-node", "good-host.node.consul", 443));
    fixture.add("n1", "10.0.0.1", service("near", "n1.node.consul", 443));
    let chain = "an good.example.com. 0 CNAME x.test.";
    fixture.expect(&[
        (
            "good.service.consul A",
            &format!("NO ERROR aa rd ra\n{chain}\nan good.service.consul. 0 CNAME good.example.com.\nan x.test. 5 A 192.0.2.80"),
        ),
        (
            "good.service.consul SRV",
            "NO ERROR aa rd ra
             an good.service.consul. 60 SRV 1 1 443 good.example.com.
             ad good.example.com. 0 CNAME x.test.
             ad x.test. 5 A 192.0.2.80",
        ),
        ("good2.service.consul A", "NO ERROR aa rd ra\nan good2.service.consul. 5 A 192.0.2.80"),
        ("good3.service.consul A", "NO ERROR aa rd ra\nan good3.service.consul. 5 A 192.0.2.80"),
        ("by-node.service.consul A", "NO ERROR aa rd ra\nan by-node.service.consul. 5 A 192.0.2.80"),
        ("near.service.consul A", "NO ERROR aa rd ra\nan near.service.consul. 60 A 10.0.0.1"),
    ]);
    fixture.config = usher_dns_core::answer_config::AnswerConfig::new(DnsPolicy {
        service_ttl: vec![("*".into(), Duration::from_secs(3))],
        ..fixture.config.policy.clone()
    })
    .unwrap();
    assert!(fixture.ask("good.service.consul A").contains("x.test. 3 A"), "and no longer than is set");
}

#[test]
fn minimal_any_returns_the_alias() {
    let mut fixture = fixture(CompatMode::Rfc);
    let small = DnsPolicy { minimal_any: true, ..fixture.config.policy.clone() };
    fixture.config = usher_dns_core::answer_config::AnswerConfig::new(small).unwrap();
    let reply = |answer: &str| format!("NO ERROR aa rd ra\nan {answer}");
    fixture.expect(&[
        ("good.service.consul ANY", &reply("good.service.consul. 0 CNAME good.example.com.")),
        ("ill.service.consul ANY", &reply("ill.service.consul. 0 CNAME ill.example.com.")),
        ("gone-host.node.consul ANY", &reply("gone-host.node.consul. 0 CNAME gone.example.com.")),
        ("lost.service.consul ANY", &reply("lost.service.consul. 0 CNAME nosuch.service.consul.")),
        ("good2.service.consul ANY", &reply("good2.service.consul. 5 HINFO RFC8482")),
        ("n1.node.consul ANY", &reply("n1.node.consul. 0 HINFO RFC8482")),
    ]);
    // The alias itself needs no lookup. Whether there is one may depend on external names.
    fixture.external_names = Default::default();
    let (packet, transport) = query("good.service.consul ANY");
    assert_eq!(fixture.packet(1, &packet, transport).0, ResponderOutcome::Replied);
    let (packet, transport) = query("good2.service.consul ANY");
    assert_matches!(
        fixture.packet(1, &packet, transport).0,
        ResponderOutcome::NeedsLookup(AsyncLookup::ResolveNames(_))
    );
}

#[test]
fn instances_at_their_nodes_names_share_the_answers_with_other_names() {
    let mut fixture = fixture(CompatMode::Rfc);
    fixture.add("app1", "10.0.0.7", service("web", "app1", 80));
    fixture.add("app2", "10.0.0.8", service("web", "good.example.com", 80));
    let (packet, transport) = query("web.service.consul A");
    let replies = (0..200).map(|seed| Message::from_vec(&fixture.packet(seed, &packet, transport).1).unwrap());
    let first: Vec<String> = replies.map(|reply| reply.answers[0].data.to_string()).collect();
    for address in ["10.0.0.7", "192.0.2.80"] {
        assert!(first.iter().filter(|it| *it == address).count() > 70, "{address}");
    }
}
