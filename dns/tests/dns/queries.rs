//! Prepared queries over DNS: selection, order, limit and client location.

use std::{collections::BTreeSet, time::Duration};

use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
use usher_catalog::{CatalogState, ChangeSet, KnownCatalog, command::Registration, prepared_query::QueryTemplate};
use usher_dns_core::{
    client::{DnsClient, DnsTransport},
    lookup::AsyncLookup,
    policy::DnsPolicy,
    responder::{Responder, ResponderOutcome},
};

use crate::common::{DnsFixture, instance, service, tagged, weighted, with_meta};

/// Four nodes in a row, one millisecond apart, each with an instance. The third one has a warning, the fourth is
/// critical.
fn fixture(policy: DnsPolicy) -> DnsFixture {
    let mut fixture = DnsFixture::new(DnsPolicy { node_name: "n1".into(), ..policy });
    for at in 1..=4 {
        let (node, address) = (format!("m{at}"), format!("10.0.0.{at}"));
        let web = weighted(tagged(service("web", "", 80), &[if at % 2 == 0 { "even" } else { "odd" }]), at, 1);
        fixture.register(Registration { service: Some(web), ..with_meta(&node, &address, &[("rack", "r1")]) });
    }
    fixture.check("m3", "10.0.0.3", "web", "warning");
    fixture.check("m4", "10.0.0.4", "web", "critical");
    fixture.set_distances(&[("m1", 1.0), ("m2", 2.0), ("m3", 3.0), ("m4", 4.0), ("n1", 0.0)]);
    fixture
}

/// The RDATA of all answers, in order.
fn in_order(fixture: &DnsFixture, query_text: &str) -> Vec<String> {
    let answers = fixture.message(query_text).1.answers;
    answers.iter().map(|record| format!("{}", record.data)).collect()
}

/// Over TCP, where an answer has the instances of all weights.
fn any_order(fixture: &DnsFixture, query_text: &str) -> String {
    let mut all = in_order(fixture, &format!("{query_text} tcp"));
    all.sort();
    all.join(" ")
}

#[test]
fn the_query_selects_instances() {
    for policy in [DnsPolicy::consul_defaults(), DnsPolicy::default()] {
        // The DNS setting applies to services. Prepared queries have their own.
        let mut fixture = fixture(DnsPolicy { only_passing: true, ..policy });
        fixture.add_prepared_query("plain", "WEB", |_| ());
        fixture.add_prepared_query("passing", "web", |query| query.service.only_passing = true);
        fixture.add_prepared_query("tagged", "web", |query| query.service.tags = vec!["!even".into()]);
        fixture.add_prepared_query("ignoring", "web", |query| query.service.ignore_checks = vec!["check-web".into()]);
        fixture.add_prepared_query("dotted.name", "web", |query| {
            query.service.node_meta = [("rack".into(), "r2".into())].into()
        });
        for (query_text, expected) in [
            ("Plain.Query.consul A", "10.0.0.1 10.0.0.2 10.0.0.3"),
            ("plain.query.dc1.consul A", "10.0.0.1 10.0.0.2 10.0.0.3"),
            ("passing.query.consul A", "10.0.0.1 10.0.0.2"),
            ("tagged.query.consul A", "10.0.0.1 10.0.0.3"),
            ("ignoring.query.consul A edns=1232", "10.0.0.1 10.0.0.2 10.0.0.3 10.0.0.4"),
            ("dotted.name.query.consul A", ""),
            ("plain.query.dc2.consul A", ""),
        ] {
            assert_eq!(any_order(&fixture, query_text), expected, "{query_text}");
        }
        let srv = any_order(&fixture, "ignoring.query.consul SRV edns=1232");
        assert!(srv.contains("1 0 80 m4.node.dc1.consul."), "it is answered last, if at all: {srv}");
    }
}

#[test]
fn the_nearest_come_first_up_to_the_limit() {
    for policy in [DnsPolicy::consul_defaults(), DnsPolicy::default()] {
        let mut fixture = fixture(policy);
        fixture.add("m9", "10.0.0.9", weighted(service("web", "", 80), 5, 1));
        for (name, near, limit) in [("near", "m2", 0), ("two", "m3", 2), ("agent", "_agent", 1), ("some", "", 2)] {
            fixture.add_prepared_query(name, "web", |query| {
                (query.service.near, query.service.limit) = (near.into(), limit)
            });
        }
        // Two instances with the same address count once.
        fixture.add("m2", "10.0.0.2", instance("again", "web", 81));
        assert_eq!(in_order(&fixture, "near.query.consul A edns=1232")[0], "10.0.0.2");
        assert_eq!(in_order(&fixture, "near.query.consul A edns=1232")[3], "10.0.0.9", "it stands nowhere");
        assert_eq!(in_order(&fixture, "two.query.consul A edns=1232"), ["10.0.0.3", "10.0.0.2"]);
        assert_eq!(in_order(&fixture, "agent.query.consul A"), ["10.0.0.1"]);
        let srv = in_order(&fixture, "two.query.consul SRV edns=1232");
        assert!(srv.len() == 2 && srv[0].ends_with("m3.node.dc1.consul."), "{srv:?}");
        assert!(!fixture.message("two.query.consul A edns=1232").1.metadata.truncation, "nothing was cut");
        // Without `near`, any two instances may be returned.
        let mut returned = BTreeSet::new();
        for seed in 0..200 {
            let (packet, transport) = crate::common::query("some.query.consul A tcp");
            let mut reply = Vec::new();
            Responder::new(seed).respond(&packet, &DnsClient::by(transport), &fixture.context(), &mut reply);
            let reply = hickory_proto::op::Message::from_vec(&reply).unwrap();
            assert_eq!(reply.answers.len(), 2);
            returned.extend(reply.answers.iter().map(|record| record.data.to_string()));
        }
        assert_eq!(returned.len(), 4, "{returned:?}");
    }
}

/// The selection for a client has only the nearest instances at first.
#[test]
fn distant_instances_follow_if_the_nearest_are_too_few() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    let nodes: Vec<String> = (0..350).map(|number| format!("m{number}")).collect();
    let address = |number: usize| format!("10.0.{}.{}", 1 + number / 100, number % 100);
    for (number, node) in nodes.iter().enumerate() {
        fixture.add(node, &address(number), service("web", "", 80));
        fixture.add(node, &address(number), service("proxied", &address(number / 300), 80));
    }
    fixture.set_distances(&nodes.iter().zip(0..).map(|(node, at)| (node.as_str(), f64::from(at))).collect::<Vec<_>>());
    for (name, service, limit, expected) in [("few", "web", 3, 3), ("all", "web", 0, 350), ("two", "proxied", 2, 2)] {
        fixture.add_prepared_query(name, service, |query| {
            (query.service.near, query.service.limit) = ("m0".into(), limit)
        });
        let answer = in_order(&fixture, &format!("{name}.query.consul A tcp"));
        assert_eq!(answer, Vec::from_iter((0..expected).map(address)), "{name}");
    }
}

#[test]
fn near_ip_is_the_client() {
    let mut fixture = fixture(DnsPolicy::default());
    fixture.add_prepared_query("here", "web", |query| query.service.near = "_ip".into());
    fixture.add_prepared_query("plain", "web", |_| ());
    let scope = |query_text: &str| {
        let edns = fixture.message(query_text).1.edns.unwrap();
        match edns.option(EdnsCode::Subnet) {
            Some(EdnsOption::Subnet(subnet)) => (subnet.source_prefix(), subnet.scope_prefix()),
            other => panic!("{query_text}: {other:?}"),
        }
    };
    assert_eq!(in_order(&fixture, "here.query.consul A ecs=10.0.0.3/32")[0], "10.0.0.3");
    assert_eq!(scope("here.query.consul A ecs=10.0.0.3/32"), (32, 32), "for that client alone");
    assert_eq!(scope("plain.query.consul A ecs=10.0.0.3/32"), (32, 0), "for everybody");
    let nearest_to = |address: &str| {
        let (packet, transport) = crate::common::query("here.query.consul A edns=1232");
        let client = DnsClient { address: Some(address.parse().unwrap()), ..DnsClient::by(transport) };
        let mut reply = Vec::new();
        Responder::new(1).respond(&packet, &client, &fixture.context(), &mut reply);
        hickory_proto::op::Message::from_vec(&reply).unwrap().answers[0].data.to_string()
    };
    assert_eq!(nearest_to("10.0.0.2"), "10.0.0.2");
    assert_eq!(nearest_to("127.0.0.1"), "10.0.0.1", "who asks from this host is where the agent is");
}

#[test]
fn prepared_queries_have_their_own_ttl() {
    let ttl = vec![("web".to_owned(), Duration::from_secs(7))];
    let mut fixture = fixture(DnsPolicy { service_ttl: ttl, ..DnsPolicy::default() });
    fixture.add_prepared_query("own", "web", |query| {
        (query.ttl, query.ttl_time) = ("21s".into(), Duration::from_secs(21))
    });
    fixture.add_prepared_query("none", "web", |query| query.ttl = "0s".into());
    fixture.add_prepared_query("as-the-service", "web", |_| ());
    for (name, expected) in [("own", 21), ("none", 0), ("as-the-service", 7)] {
        let reply = fixture.message(&format!("{name}.query.consul SRV")).1;
        let all = reply.answers.iter().chain(&reply.additionals).map(|record| record.ttl);
        assert_eq!(all.collect::<BTreeSet<_>>(), BTreeSet::from([expected]), "{name}");
    }
}

#[test]
fn templates_match_by_prefix() {
    let mut fixture = fixture(DnsPolicy::default());
    let kind = || QueryTemplate { kind: QueryTemplate::PREFIX.into(), ..QueryTemplate::default() };
    fixture.add_prepared_query("geo-", "${name.suffix}", |query| query.template = kind());
    assert_eq!(any_order(&fixture, "GEO-web.query.consul A"), "10.0.0.1 10.0.0.2 10.0.0.3");
    assert!(fixture.ask("geo-nosuch.query.consul A").starts_with("NON-EXISTENT DOMAIN"));
    assert!(fixture.ask("other.query.consul A").starts_with("NON-EXISTENT DOMAIN"));
}

#[test]
fn names_in_rfc_mode() {
    let mut fixture = fixture(DnsPolicy::default());
    fixture.add_prepared_query("a.b", "web", |_| ());
    assert_eq!(in_order(&fixture, "_a.b._tcp.query.consul SRV").len(), 3);
    for empty in ["b.query.consul A", "_tcp.query.consul A", "query.consul A"] {
        assert!(fixture.ask(empty).starts_with("NO ERROR"), "{empty}: names stand below it");
    }
    assert!(fixture.ask("a.query.consul A").starts_with("NON-EXISTENT DOMAIN"));
}

/// A client agent fetches what it needs step by step, and then answers like a server.
#[test]
fn a_client_agent_fetches_what_a_query_needs() {
    let mut complete = fixture(DnsPolicy::default());
    complete.add_prepared_query("here", "web", |query| (query.service.near, query.service.limit) = ("_ip".into(), 2));
    complete.add_prepared_query("a.b", "web", |_| ());
    let mut partial = DnsFixture {
        state: KnownCatalog::uncorrected(CatalogState::new_subscribed()),
        ..DnsFixture::new(DnsPolicy { node_name: "n1".into(), ..DnsPolicy::default() })
    };
    for query_text in
        ["here.query.consul A ecs=10.0.0.3/32", "here.query.consul SRV", "nosuch.query.consul A", "b.query.consul A"]
    {
        let (packet, _) = crate::common::query(query_text);
        let mut rounds = 0;
        while let (ResponderOutcome::NeedsLookup(AsyncLookup::Subscribe(missing)), _) =
            partial.packet(1, &packet, DnsTransport::Udp)
        {
            rounds += 1;
            assert!(rounds < 5, "{query_text}: {missing:?}");
            for subscription_key in missing.into_iter().map(|it| it.key) {
                let snapshot = complete.state.subscription_snapshot(&subscription_key);
                let mut next = CatalogState::clone(&partial.state);
                assert!(next.apply_subscription(&subscription_key, 1, snapshot, false, &mut ChangeSet::default()));
                partial.state = KnownCatalog::uncorrected(next);
            }
        }
        if query_text.contains("SRV") {
            assert_eq!(partial.message(query_text).1.answers.len(), 2);
        } else {
            assert_eq!(in_order(&partial, query_text), in_order(&complete, query_text), "{query_text}");
            assert_eq!(
                partial.message(query_text).1.metadata.response_code,
                complete.message(query_text).1.metadata.response_code
            );
        }
    }
}
