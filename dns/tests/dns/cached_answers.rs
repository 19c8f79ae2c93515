//! A responder that has answered a query many times has the answer in its cache. Clients must not be able to tell.

use std::collections::BTreeMap;

use hickory_proto::op::Message;
use usher_catalog::{
    KnownCatalog,
    command::{Command, Registration},
    fail_open::FailOpenRule,
    service_rules::RuleChange,
};
use usher_dns_core::{
    answer::AnswerContext,
    answer_config::AnswerConfig,
    client::DnsClient,
    policy::{DnsPolicy, TcPolicy},
    responder::{Responder, ResponderOutcome},
};
use usher_model::{
    Service,
    permission::{AccessLevel, AclRule, Resource},
};

use crate::common::{DnsFixture, NOW, query, render, service, tagged, weighted, with_meta};

/// More repetitions than it takes to get an answer into the cache.
const OFTEN: usize = 20;

const QUERIES: [&str; 19] = [
    "web.service.consul A",
    "web.service.consul A edns=1232",
    "WeB.Service.CONSUL A edns=1232 ecs=10.0.0.0/24",
    "web.service.consul A tcp",
    "web.service.consul AAAA",
    "web.service.consul SRV",
    "web.service.consul SRV edns=1232",
    "wEb.service.DC1.consul SRV tcp nord",
    "web.service.dc1.consul SRV tcp",
    "web.service.alt.test SRV tcp",
    "_web._tcp.service.consul SRV edns=700",
    "_web._tcp.service.consul SRV edns=700 ecs=10.0.0.0/24",
    "odd.web.service.consul A edns=1232",
    "new.web.service.consul A edns=1232",
    "many.service.consul A",
    "many.service.consul A edns=600",
    "many.service.consul A edns=600 ecs=2001:db8::/128",
    "many.service.consul SRV edns=1232",
    "many.service.consul SRV tcp",
];

fn fixture(policy: DnsPolicy) -> DnsFixture {
    let mut fixture = DnsFixture::new(DnsPolicy { alt_domain: "alt.test".into(), ..policy });
    for (number, address) in (1..).zip(["", "10.1.0.2", "2001:db8::3", "", "10.1.0.5"]) {
        let web = tagged(service("Web", address, 80 + number), if number % 2 == 1 { &["odd"] } else { &[] });
        let node = with_meta(&format!("Host{number}"), &format!("10.0.0.{number}"), &[("rack", "a"), ("row", "b")]);
        fixture.register(Registration { service: Some(web), ..node });
    }
    (0..40).for_each(|number| fixture.add(&format!("m{number}"), &format!("10.2.0.{number}"), service("many", "", 80)));
    fixture.add("other", "10.3.0.1", service("new.web", "", 80));
    fixture
}

fn ask(responder: &mut Responder, fixture: &DnsFixture, catalog: &KnownCatalog, query_text: &str) -> Message {
    let ((packet, transport), mut reply) = (query(query_text), Vec::new());
    let context = AnswerContext { catalog, ..fixture.context() };
    let outcome = responder.respond(&packet, &DnsClient::by(transport), &context, &mut reply);
    assert_eq!(outcome, ResponderOutcome::Replied, "{query_text}");
    Message::from_vec(&reply).unwrap()
}

/// Compares the answers of the responder with those of a new one, from the first until they come from the cache.
fn compare(responder: &mut Responder, fixture: &DnsFixture, step: &str, is_followed: bool) {
    let catalog = KnownCatalog::uncorrected(fixture.state.clone());
    if is_followed {
        responder.follow(&catalog, NOW);
    }
    for query_text in QUERIES {
        let expected = fixture.message(query_text).1;
        let words: Vec<_> = query_text.split(' ').collect();
        let all = fixture.message(&format!("{} {} tcp", words[0], words[1])).1;
        for _ in 0..OFTEN {
            let got = ask(responder, fixture, &catalog, query_text);
            assert_eq!((got.metadata, &got.edns), (expected.metadata, &expected.edns), "{step}: {query_text}");
            if expected.answers.len() == all.answers.len() && expected.additionals.len() == all.additionals.len() {
                assert_eq!(render(&got), render(&expected), "{step}: {query_text}");
            } else if words[1] != "SRV" {
                assert_eq!(got.answers.len(), expected.answers.len(), "{step}: {query_text}");
                assert!(got.answers.iter().all(|record| all.answers.contains(record)), "{step}: {query_text}");
            }
        }
    }
}

#[test]
#[ignore = "needs time"]
fn repeated_queries_follow_every_change_at_once() {
    fn reload(fixture: &mut DnsFixture) {
        let ttl = [("*".to_owned(), std::time::Duration::from_secs(30))].into_iter().collect();
        let policy = DnsPolicy { service_ttl: ttl, truncation: TcPolicy::Always, ..fixture.config.policy.clone() };
        fixture.config = AnswerConfig::new(policy).unwrap();
    }
    fn hide(fixture: &mut DnsFixture, node: &str) {
        fixture.restrict_to(&[AclRule::exact(Resource::Node, node, AccessLevel::Deny)]);
    }
    fn fail_open(fixture: &mut DnsFixture) {
        let rule = FailOpenRule { pattern: "w*".into(), below: 100, until: None };
        fixture.apply(Command::FailOpen(RuleChange::Set(rule)));
    }
    type FixtureChange = fn(&mut DnsFixture);
    let steps: [(&str, FixtureChange); 11] = [
        ("at first", |_| {}),
        ("a failure", |it| it.check("Host4", "10.0.0.4", "Web", "critical")),
        ("a new address", |it| it.node("Host1", "10.0.9.1")),
        ("a tag", |it| it.add("Host6", "10.0.0.6", tagged(service("Web", "", 86), &["new"]))),
        ("a reload", reload),
        ("a hidden node", |it| hide(it, "Host2")),
        ("another one", |it| hide(it, "Host5")),
        ("an outage", |it| it.stale_seconds = Some(60)),
        ("its end", |it| it.stale_seconds = None),
        ("a rule", fail_open),
        ("a removal", |it| (1..=6).for_each(|number| it.remove(&format!("Host{number}")))),
    ];
    for (policy, is_followed) in [(DnsPolicy::default(), true), (DnsPolicy::consul_defaults(), false)] {
        let (mut fixture, mut responder) = (fixture(policy), Responder::new(1));
        for (step, change) in steps {
            change(&mut fixture);
            compare(&mut responder, &fixture, step, is_followed);
        }
    }
}

/// The catalog keeps the instances of such a service in several chunks. The twin is in another one than its original.
#[test]
#[ignore = "needs time"]
fn repeated_queries_for_a_large_service_have_each_address_once() {
    for policy in [DnsPolicy::default(), DnsPolicy::consul_defaults()] {
        let (mut fixture, mut responder) = (fixture(policy), Responder::new(1));
        for (from, size) in [(40, 90), (90, 200), (200, 300)] {
            for number in from..size {
                let address = format!("10.2.{}.{}", number / 256, number % 256);
                fixture.add(&format!("m{number}"), &address, service("many", "", 80));
            }
            compare(&mut responder, &fixture, &format!("{size} instances"), true);
            fixture.add("twin", "10.2.0.0", service("many", "", 80));
            for _ in 0..OFTEN {
                let reply = ask(&mut responder, &fixture, &fixture.state, "many.service.consul A tcp");
                assert_eq!(reply.answers.len(), size);
            }
            fixture.remove("twin");
        }
    }
}

#[test]
fn repeated_queries_keep_the_chance_of_each_instance() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    for number in 1..=5 {
        let (node, address) = (format!("n{number}"), format!("10.0.0.{number}"));
        fixture.add(&node, &address, service("even", "", 80));
        fixture.add(&node, &address, weighted(service("weighted", "", 80), if number == 1 { 6 } else { 1 }, 1));
        let shared = Service {
            id: format!("shared{number}").into(),
            ..service("shared", &format!("10.0.0.{}", number.max(3) - 2), 80)
        };
        fixture.add(&node, &address, shared);
    }
    let mut responder = Responder::new(1);
    for (name, percent) in [("even", &[20; 5][..]), ("weighted", &[60, 10, 10, 10, 10]), ("shared", &[60, 20, 20])] {
        let mut firsts = BTreeMap::<_, i32>::new();
        for _ in 0..2000 {
            let reply = ask(&mut responder, &fixture, &fixture.state, &format!("{name}.service.consul A"));
            *firsts.entry(reply.answers[0].data.to_string()).or_default() += 1;
        }
        assert_eq!(firsts.len(), percent.len());
        assert!(firsts.values().zip(percent).all(|(count, percent)| (count / 20 - percent).abs() <= 4), "{firsts:?}");
    }
}
