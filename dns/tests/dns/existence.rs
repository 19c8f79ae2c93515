//! Existing and missing names. No negative answer may make a cache deny other names that exist (RFC 8020).

use hickory_proto::op::Message;
use usher_dns_core::{
    client::DnsTransport,
    lookup::AsyncLookup,
    policy::{CompatMode, DnsPolicy},
    responder::ResponderOutcome,
};

use crate::common::{DnsFixture, instance, query, service, tagged};

fn fixture(policy: DnsPolicy) -> DnsFixture {
    let zone_cuts = ["10.in-addr.arpa", "eu.service.consul"].map(str::to_owned).to_vec();
    let mut fixture = DnsFixture::new(DnsPolicy { alt_domain: "svc.corp.test".into(), zone_cuts, ..policy });
    fixture.add("n1", "10.0.0.1", service("web", "", 80));
    fixture
}

fn with_recursors(compat: CompatMode) -> DnsFixture {
    fixture(DnsPolicy { recursors: vec!["192.0.2.53:53".parse().unwrap()], compat, ..DnsPolicy::default() })
}

/// `passed on` if the query is forwarded, else the response's code and flags and the owner of its SOA record.
fn summary(fixture: &DnsFixture, query_text: &str) -> String {
    let (packet, transport) = query(query_text);
    match fixture.packet(1, &packet, transport) {
        (ResponderOutcome::NeedsLookup(AsyncLookup::Forward), _) => "passed on".into(),
        (ResponderOutcome::Replied, reply) => {
            let reply = Message::from_vec(&reply).unwrap();
            let zone = reply.authorities.first().map_or_default(|soa| format!(" {}", soa.name));
            let authority = if reply.metadata.authoritative { " aa" } else { "" };
            let answers = if reply.answers.is_empty() { "" } else { " answered" };
            format!("{:?}{authority}{answers}{zone}", reply.metadata.response_code)
        }
        other => panic!("{query_text}: {other:?}"),
    }
}

#[test]
fn only_ds_queries_for_an_apex_are_forwarded() {
    let rfc_mode = with_recursors(CompatMode::Rfc);
    let cases = [
        ("consul DS", "passed on"),
        ("CONSUL DS edns=1232", "passed on"),
        ("svc.corp.test DS", "passed on"),
        ("10.in-addr.arpa DS", "passed on"),
        ("web.service.consul DS", "NoError aa consul."),
        ("web.service.svc.corp.test DS", "NoError aa svc.corp.test."),
        ("_web._tcp.service.consul DS", "NoError aa consul."),
        ("service.consul DS", "NoError aa consul."),
        ("eu.service.consul DS", "NoError aa consul."),
        ("n1.node.dc1.consul DS", "NoError aa consul."),
        ("0a000001.addr.dc1.consul DS", "NoError aa consul."),
        ("0.10.in-addr.arpa DS", "NoError aa 10.in-addr.arpa."),
        ("1.0.0.10.in-addr.arpa DS", "NoError aa 10.in-addr.arpa."),
        ("x.service.consul DS", "NXDomain aa consul."),
        ("www.example.com DS", "passed on"),
        // Without RD the query is not forwarded.
        ("consul DS nord", "NoError aa consul."),
    ];
    for (query_text, want) in cases {
        assert_eq!(summary(&rfc_mode, query_text), want, "{query_text}");
    }
    let consul_mode = with_recursors(CompatMode::Consul);
    for query_text in ["web.service.consul DS", "web.service.svc.corp.test DS", "n1.node.consul DS"] {
        assert!(summary(&consul_mode, query_text).starts_with("NoError aa"), "{query_text} by Consul's letter");
    }
    assert_eq!(summary(&consul_mode, "consul DS"), "passed on");
    for policy in [DnsPolicy::default(), DnsPolicy::consul_defaults()] {
        assert_eq!(summary(&fixture(policy), "consul DS"), "NoError aa consul.", "nobody to pass it on to");
    }
}

#[test]
fn external_names_are_refused_without_rd() {
    let rfc_mode = with_recursors(CompatMode::Rfc);
    let cases = [
        ("www.example.com A nord", "Refused"),
        ("8.8.8.8.in-addr.arpa PTR nord", "Refused"),
        ("www.example.com A", "passed on"),
        ("8.8.8.8.in-addr.arpa PTR", "passed on"),
        ("web.service.consul A nord", "NoError aa answered"),
        ("1.0.0.10.in-addr.arpa PTR nord", "NoError aa answered"),
        ("9.9.9.10.in-addr.arpa PTR nord", "NXDomain aa 10.in-addr.arpa."),
    ];
    for (query_text, want) in cases {
        assert_eq!(summary(&rfc_mode, query_text), want, "{query_text}");
    }
    assert_eq!(summary(&with_recursors(CompatMode::Consul), "www.example.com A nord"), "passed on", "as Consul");
}

#[test]
fn parents_of_existing_names_exist() {
    let mut fixture = fixture(DnsPolicy::default());
    let add = |fixture: &mut DnsFixture, node: &str, tags: &[&str], status: &str| {
        fixture.add(node, "10.0.1.1", tagged(instance("t", "t", 80), tags));
        fixture.check(node, "10.0.1.1", "t", status);
    };
    add(&mut fixture, "h1", &["a.v2"], "passing");
    add(&mut fixture, "h2", &["v2"], "critical");
    // A critical service with the name of the second label in the RFC 2782 form.
    fixture.add("h3", "10.0.1.3", service("_tcp", "", 80));
    fixture.check("h3", "10.0.1.3", "_tcp", "critical");
    for name in ["a.b", "b"] {
        let service = if name == "b" { "nosuch" } else { "web" };
        fixture.add_prepared_query(name, service, |_| ());
    }
    for (above, below) in [
        ("v2.t.service.consul", "a.v2.t.service.consul"),
        ("_tcp.service.consul", "_web._tcp.service.consul"),
        ("b.query.consul", "a.b.query.consul"),
        ("addr.dc9.consul", "0a000001.addr.dc9.consul"),
        ("eu.service.consul", "eu.service.consul"),
    ] {
        let parent_response = summary(&fixture, &format!("{above} A"));
        assert!(
            parent_response.starts_with("NoError aa ") && !parent_response.contains("answered"),
            "{above}: {parent_response}"
        );
        let qtype = if above == below { "SOA" } else { "A" };
        assert!(summary(&fixture, &format!("{below} {qtype}")).contains("answered"), "{below}");
    }
    assert_eq!(summary(&fixture, "v3.t.service.consul A"), "NXDomain aa consul.");
}

#[test]
fn resolver_arpa_has_no_records() {
    let cases = [
        ("_dns.resolver.arpa SVCB", "NoError aa resolver.arpa."),
        ("_DNS.Resolver.arpa A", "NoError aa resolver.arpa."),
        ("resolver.arpa A", "NoError aa resolver.arpa."),
        ("x.resolver.arpa A", "NXDomain aa resolver.arpa."),
    ];
    for fixture in [fixture(DnsPolicy::default()), with_recursors(CompatMode::Rfc)] {
        for (query_text, want) in cases {
            assert_eq!(summary(&fixture, query_text), want, "{query_text}");
            assert_eq!(summary(&fixture, &format!("{query_text} nord")), want, "{query_text}");
        }
    }
    assert_eq!(summary(&with_recursors(CompatMode::Rfc), "resolver.arpa DS"), "passed on");
}

#[test]
fn answers_for_class_any_are_not_authoritative() {
    for (compat, want) in [(CompatMode::Rfc, false), (CompatMode::Consul, true)] {
        let fixture = fixture(DnsPolicy { compat, ..DnsPolicy::default() });
        for query_text in ["web.service.consul A", "x.service.consul A", "consul SOA", "1.0.0.10.in-addr.arpa PTR"] {
            let (mut packet, _) = query(query_text);
            let class = packet.len() - 1;
            packet[class] = 255;
            let (_, reply) = fixture.packet(1, &packet, DnsTransport::Udp);
            assert_eq!(Message::from_vec(&reply).unwrap().metadata.authoritative, want, "{query_text} {compat:?}");
        }
    }
}
