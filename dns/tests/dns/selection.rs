//! The instances that answers have: by weight, draining, traffic rule and zone, and as a service changes.

use std::{
    assert_matches,
    collections::{BTreeMap, BTreeSet},
};

use hickory_proto::{op::Message, rr::RData};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use usher_catalog::{
    command::Command,
    fail_open::FailOpenRule,
    service_rules::RuleChange,
    traffic::{TrafficRule, TrafficShare},
};
use usher_dns_core::{
    client::{DnsClient, DnsTransport},
    explain::ExplainQuery,
    instance_query::InstanceQuery,
    policy::{DnsPolicy, TcPolicy},
    responder::{Responder, ResponderOutcome},
};
use usher_model::{
    Locality, Service,
    permission::{AccessLevel, AclRule, Resource},
};
use usher_tests::size::small_or_full;

use crate::common::{DnsFixture, query, render, service, tagged, weighted};

fn ask(responder: &mut Responder, fixture: &DnsFixture, query_text: &str) -> Message {
    let (packet, transport) = query(query_text);
    let mut reply = Vec::new();
    let outcome = responder.respond(&packet, &DnsClient::by(transport), &fixture.context(), &mut reply);
    assert_eq!(outcome, ResponderOutcome::Replied, "{query_text}");
    Message::from_vec(&reply).unwrap()
}

fn values(fixture: &DnsFixture, query_text: &str) -> Vec<String> {
    let mut values: Vec<_> = fixture.message(query_text).1.answers.iter().map(|it| it.data.to_string()).collect();
    values.sort();
    values
}

/// For each second byte of an IPv4 address, the percentage of answers that have such an address at `position`.
fn percent_by_network(fixture: &DnsFixture, query_text: &str, position: usize) -> BTreeMap<u8, usize> {
    let mut responder = Responder::new(1);
    let mut counts = BTreeMap::<u8, usize>::new();
    let draws = small_or_full(800, 4000);
    for _ in 0..draws {
        let RData::A(address) = ask(&mut responder, fixture, query_text).answers[position].data else { panic!() };
        *counts.entry(address.octets()[1]).or_default() += 1;
    }
    counts.into_iter().map(|(network, count)| (network, (100 * count + draws / 2) / draws)).collect()
}

#[track_caller]
fn assert_about(found: &BTreeMap<u8, usize>, expected: &[(u8, usize)]) {
    let is_near = |((network, found), expected): ((&u8, &usize), &(u8, usize))| {
        *network == expected.0 && found.abs_diff(expected.1) <= small_or_full(4, 2)
    };
    assert!(found.len() == expected.len() && found.iter().zip(expected).all(is_near), "{found:?}, not {expected:?}");
}

/// An agent in the zone `a` of `eu`.
fn zone_fixture(policy: DnsPolicy) -> DnsFixture {
    DnsFixture::new(DnsPolicy { region: "eu".into(), zone: "a".into(), prefer_zone: vec!["w*".into()], ..policy })
}

fn located(service: Service, region: &str, zone: &str) -> Service {
    let locality = Locality { region: region.into(), zone: zone.into(), ..Locality::default() };
    Service { locality: locality.non_empty(), ..service }
}

/// Adds ten instances in 10.`network`.0.0/16, of which the first ones are healthy.
fn add_zone(fixture: &mut DnsFixture, network: u8, (region, zone): (&str, &str), healthy: u8) {
    for number in 0..10 {
        let node = format!("n{network}-{number}");
        let address = format!("10.{network}.0.{number}");
        fixture.add(&node, &address, located(service("web", "", 80), region, zone));
        fixture.check(&node, &address, "web", if number < healthy { "passing" } else { "critical" });
    }
}

/// The priority and the total weight of the instances that a forward gets, by the second byte of their addresses.
fn srv_ranks(fixture: &DnsFixture) -> BTreeMap<u8, (u16, usize)> {
    let instances = InstanceQuery::new("web", &fixture.config).unwrap();
    let list = instances.list(1, &DnsClient::internal(DnsTransport::Tcp), &fixture.context()).1.unwrap();
    let mut ranks = BTreeMap::new();
    for instance in list.instances {
        let std::net::IpAddr::V4(address) = instance.addresses[0] else { panic!() };
        let (priority, weight) = ranks.entry(address.octets()[1]).or_insert((instance.priority, 0));
        assert_eq!(*priority, instance.priority);
        *weight += usize::from(instance.weight);
    }
    ranks
}

/// The percentages of the weight among the SRV records with priority 1.
fn srv_percent_by_network(fixture: &DnsFixture) -> BTreeMap<u8, usize> {
    let mut ranks = srv_ranks(fixture);
    ranks.retain(|_, (priority, weight)| *priority == 1 && *weight > 0);
    let total: usize = ranks.values().map(|(_, weight)| weight).sum();
    ranks.into_iter().map(|(network, (_, weight))| (network, weight * 100 / total)).collect()
}

fn set_traffic(fixture: &mut DnsFixture, shares: &[(&str, u8)], addresses: u16) {
    let shares = shares.iter().map(|&(tag, percent)| TrafficShare { tag: tag.into(), percent }).collect();
    fixture.apply(Command::Traffic(RuleChange::Set(TrafficRule {
        pattern: "w*".into(),
        shares,
        addresses,
        until: None,
    })));
}

/// Adds equal instances in 10.`network`.0.0/16.
fn add_instances(fixture: &mut DnsFixture, network: u8, count: u8, service: &Service) {
    for number in 0..count {
        fixture.add(&format!("n{network}-{number}"), &format!("10.{network}.0.{number}"), service.clone());
    }
}

#[test]
fn each_instance_comes_next_by_its_weight() {
    // The weights 4 and 6 are in one class.
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    for (network, weight) in [(1, 4), (2, 6), (3, 10)] {
        let address = format!("10.{network}.0.1");
        fixture.add(&format!("n{network}"), &address, weighted(service("few", "", 80), weight, 1));
        for number in 0..100 {
            let address = format!("10.{network}.1.{number}");
            fixture.add(&format!("m{number}-{network}"), &address, weighted(service("many", "", 80), weight, 1));
        }
    }
    assert_about(&percent_by_network(&fixture, "few.service.consul A", 0), &[(1, 20), (2, 30), (3, 50)]);
    assert_about(&percent_by_network(&fixture, "few.service.consul A tcp", 1), &[(1, 29), (2, 38), (3, 34)]);
    assert_about(&percent_by_network(&fixture, "many.service.consul A tcp", 2), &[(1, 20), (2, 30), (3, 50)]);
    assert_eq!(BTreeSet::from_iter(values(&fixture, "many.service.consul A tcp")).len(), 300);
}

#[test]
fn a_draining_instance_has_no_record_while_another_one_is_healthy() {
    for policy in [DnsPolicy::default(), DnsPolicy::consul_defaults()] {
        let mut fixture = DnsFixture::new(policy);
        fixture.add("old", "10.0.0.1", Service { draining: true, ..service("web", "", 80) });
        fixture.add("new", "10.0.0.2", Service { priority: Some(2), ..service("web", "", 80) });
        fixture.add_prepared_query("web", "web", |_| ());
        for name in ["web.service.consul", "web.query.consul"] {
            assert_eq!(values(&fixture, &format!("{name} A")), ["10.0.0.2"]);
            let listed = values(&fixture, &format!("{name} SRV"));
            assert_eq!(listed, ["2 1 80 new.node.dc1.consul."]);
        }
        fixture.check("new", "10.0.0.2", "web", "critical");
        assert_eq!(values(&fixture, "web.service.consul A"), ["10.0.0.1"]);
        assert_eq!(values(&fixture, "web.service.consul SRV"), ["1 0 80 old.node.dc1.consul."]);
    }
}

#[test]
fn an_instance_whose_address_does_not_resolve_gives_way_to_any_other() {
    let usual = || located(service("web", "", 80), "eu", "a");
    for other in [
        located(service("web", "db.service.consul", 80), "eu", "b"),
        Service { priority: Some(2), ..usual() },
        Service { draining: true, ..usual() },
    ] {
        let mut fixture = zone_fixture(DnsPolicy::default());
        for node in (0..40).map(|number| format!("dead{number}")) {
            fixture.add(&node, "10.1.0.1", Service { address: format!("{node}.service.consul"), port: 81, ..usual() });
        }
        assert!(fixture.ask("web.service.consul A").starts_with("NON-EXISTENT"));
        assert_eq!(values(&fixture, "web.service.consul SRV tcp").len(), 40, "the last ones stay");
        fixture.add("other", "10.2.0.1", other);
        fixture.add("other", "10.2.0.1", service("db", "", 80));
        assert_eq!(values(&fixture, "web.service.consul A"), ["10.2.0.1"]);
        let listed = values(&fixture, "web.service.consul SRV tcp");
        assert_matches!(&*listed, [only] if only.contains(" 80 "));
    }
}

#[test]
fn answers_spill_over_to_the_region_and_then_to_all() {
    for (healthy, expected) in [
        ([10, 10, 10], &[(1, 100)][..]),
        ([7, 10, 10], &[(1, 100)]),
        ([5, 10, 10], &[(1, 86), (2, 14)]),
        ([1, 10, 10], &[(1, 20), (2, 80)]),
        ([0, 10, 10], &[(2, 100)]),
        ([0, 1, 10], &[(2, 26), (3, 74)]),
        ([1, 0, 10], &[(1, 39), (3, 61)]),
        ([0, 0, 1], &[(3, 100)]),
    ] {
        let mut fixture = zone_fixture(DnsPolicy::default());
        for ((network, place), healthy) in (1..).zip([("eu", "a"), ("eu", "b"), ("us", "a")]).zip(healthy) {
            add_zone(&mut fixture, network, place, healthy);
        }
        fixture.add_prepared_query("any", "web", |_| ());
        assert_about(&percent_by_network(&fixture, "web.service.consul A", 0), expected);
        assert_about(&percent_by_network(&fixture, "any.query.consul A", 0), expected);

        // A client that follows the SRV records gets the same shares.
        assert_eq!(srv_ranks(&fixture).len(), healthy.iter().filter(|healthy| **healthy > 0).count());
        assert_about(&srv_percent_by_network(&fixture), expected);
    }
}

#[test]
fn zones_are_preferred_within_the_best_priority() {
    let mut fixture = zone_fixture(DnsPolicy::default());
    add_zone(&mut fixture, 2, ("eu", "b"), 10);
    add_zone(&mut fixture, 3, ("us", "a"), 10);
    fixture.add("standby", "10.4.0.1", located(Service { priority: Some(2), ..service("web", "", 80) }, "eu", "a"));
    assert_about(&percent_by_network(&fixture, "web.service.consul A", 0), &[(2, 100)]);
    add_zone(&mut fixture, 1, ("eu", "a"), 10);
    assert_eq!(srv_ranks(&fixture), BTreeMap::from([(1, (1, 10)), (2, (2, 10)), (3, (3, 10)), (4, (4, 1))]));
}

#[test]
fn a_preference_never_empties_an_answer() {
    for policy in [DnsPolicy::default(), DnsPolicy::consul_defaults()] {
        let mut fixture = zone_fixture(policy);
        fixture.add("near", "10.1.0.1", located(service("web", "", 80), "eu", "a"));
        fixture.add("far", "2001:db8::2", located(tagged(service("web", "", 80), &["far"]), "eu", "b"));
        fixture.add("unknown", "10.3.0.1", tagged(service("web", "", 80), &["old"]));
        assert_eq!(values(&fixture, "web.service.consul A"), ["10.1.0.1"]);
        assert_eq!(values(&fixture, "web.service.consul AAAA"), ["2001:db8::2"]);
        assert_eq!(values(&fixture, "old.web.service.consul A"), ["10.3.0.1"]);
    }
}

#[test]
fn no_zone_is_preferred_while_a_name_fails_open() {
    let mut fixture = zone_fixture(DnsPolicy::default());
    add_zone(&mut fixture, 1, ("eu", "a"), 1);
    add_zone(&mut fixture, 2, ("eu", "b"), 1);
    assert_eq!(values(&fixture, "web.service.consul A tcp"), ["10.1.0.0"]);
    fixture.apply(Command::FailOpen(RuleChange::Set(FailOpenRule { pattern: "web".into(), below: 50, until: None })));
    assert_eq!(values(&fixture, "web.service.consul A tcp").len(), 20);
}

/// The service has several chunks. A new responder has no selection that could be out of date.
#[test]
fn cached_selections_follow_every_change() {
    const QUERIES: [&str; 6] = [
        "web.service.consul A tcp",
        "web.service.consul SRV tcp",
        "blue.web.service.consul A tcp",
        "blue.query.consul A tcp",
        "blue.query.consul SRV tcp",
        "nearest.query.consul A tcp",
    ];
    let mut random = StdRng::seed_from_u64(7);
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    let mut responder = Responder::new(1);
    fixture.add_prepared_query("blue", "web", |query| query.service.tags = vec!["blue".into()]);
    fixture.add_prepared_query("nearest", "web", |query| (query.service.near, query.service.limit) = ("n1".into(), 1));
    fixture.add("close", "10.9.0.1", service("web", "", 80));
    fixture.add("distant", "10.9.0.2", service("web", "", 80));
    fixture.set_distances(&[("n1", 0.0), ("close", 1.0), ("distant", 2.0)]);
    for step in 0..small_or_full(290, 400) {
        let number = if step < 250 { step } else { random.random_range(0..250) };
        let node = format!("host{number}");
        let address = format!("10.0.0.{number}");
        match if step < 250 { 0 } else { random.random_range(0..9) } {
            0 | 1 => {
                let web = tagged(service("web", "", 80), &[["blue", "green"][random.random_range(0..2)]]);
                let web =
                    Service { draining: random.random_bool(0.1), priority: Some(random.random_range(1..=2)), ..web };
                fixture.add(&node, &address, weighted(web, random.random_range(1..10), 1));
            }
            2 | 3 => fixture.check(&node, &address, "", ["passing", "warning", "critical"][random.random_range(0..3)]),
            4 => fixture.remove(&node),
            5 => fixture.restrict_to(&[AclRule::exact(Resource::Node, &node, AccessLevel::Deny)]),
            6 => fixture.set_distances(&[("close", random.random_range(0.0..4.0))]),
            7 => set_traffic(&mut fixture, &[(["blue", "green"][random.random_range(0..2)], 0)], 0),
            _ => {
                let rule = FailOpenRule { pattern: "web".into(), below: random.random_range(90..=100), until: None };
                fixture.apply(Command::FailOpen(RuleChange::Set(rule)));
            }
        }
        for query_text in QUERIES.iter().filter(|_| step >= 250) {
            assert_eq!(
                render(&ask(&mut responder, &fixture, query_text)),
                fixture.ask(query_text),
                "{step}: {query_text}"
            );
        }
    }
}

#[test]
fn a_zone_without_addresses_of_the_family_gets_no_answers() {
    for near in ["2001:db8::1", "web.example.com"] {
        let mut fixture = zone_fixture(DnsPolicy::default());
        fixture.add("near", "10.1.0.1", located(service("web", near, 80), "eu", "a"));
        fixture.add("far", "10.2.0.1", located(service("web", "", 80), "eu", "b"));
        assert_about(&percent_by_network(&fixture, "web.service.consul A", 0), &[(2, 100)]);
    }
}

#[test]
fn each_instance_has_the_reason_of_its_selection() {
    let mut fixture = zone_fixture(DnsPolicy::default());
    let usual = || located(tagged(service("web", "", 80), &["v1"]), "eu", "a");
    let cases = [
        ("draining", Service { draining: true, ..usual() }, "draining:"),
        ("failing", usual(), "critical"),
        ("far", located(usual(), "eu", "b"), "nearer zones"),
        ("ipv6", Service { address: "2001:db8::1".into(), ..usual() }, "no IPv4 address"),
        ("named", Service { address: "web.example.com".into(), ..usual() }, "no IPv4 address"),
        ("reserve", Service { priority: Some(2), ..usual() }, "priority 2:"),
        ("returned", usual(), "weight 1"),
        ("untagged", tagged(usual(), &["v2"]), "its tags are"),
    ];
    cases.iter().for_each(|(node, service, _)| fixture.add(node, "10.1.0.1", service.clone()));
    fixture.check("failing", "10.1.0.1", "web", "critical");
    let query = ExplainQuery::new("v1.web.service.consul", "A").unwrap();
    let explained = query.explain(&DnsClient::by(DnsTransport::Udp), &fixture.context(), &[]).instances;
    for (node, _, reason) in cases {
        let found = explained.iter().find(|instance| instance.node == node).unwrap();
        assert!(found.why.contains(reason) && found.answerable == (node == "returned"), "{found:?}");
    }
}

#[test]
fn each_answer_has_one_group_by_the_shares() {
    for policy in [DnsPolicy::default(), DnsPolicy::consul_defaults()] {
        let mut fixture = DnsFixture::new(policy);
        add_instances(&mut fixture, 1, 70, &service("web", "", 80));
        add_instances(&mut fixture, 2, 2, &tagged(service("web", "", 80), &["V2"]));
        add_instances(&mut fixture, 3, 2, &tagged(service("web", "", 80), &["v2", "v3"]));
        fixture.add_prepared_query("any", "web", |query| query.service.tags = vec!["!broken".into()]);
        fixture.add_prepared_query("v3", "web", |query| query.service.tags = vec!["v3".into()]);
        for (shares, expected) in [
            (&[("v3", 10), ("v2", 30)][..], &[(1, 60), (2, 30), (3, 10)][..]),
            (&[("v3", 0), ("v2", 100)], &[(2, 100)]),
            (&[("v3", 10), ("v2", 0), ("none", 60)], &[(1, 75), (3, 25)]),
        ] {
            set_traffic(&mut fixture, shares, 0);
            assert_about(&percent_by_network(&fixture, "web.service.consul A", 0), expected);
            assert_about(&percent_by_network(&fixture, "any.query.consul A", 1), expected);
            assert_about(&srv_percent_by_network(&fixture), expected);
            assert!([2, 70].contains(&values(&fixture, "web.service.consul A tcp").len()));
            assert!(values(&fixture, "web.service.consul SRV tcp").iter().any(|it| it.starts_with("1 65535 ")));
            let with_v2 = if shares.contains(&("v3", 0)) { 2 } else { 4 };
            assert_eq!(values(&fixture, "v2.web.service.consul A tcp").len(), with_v2);
            assert_eq!(values(&fixture, "v3.query.consul A").len(), 2);
        }
    }
}

#[test]
fn a_group_that_is_not_in_service_gets_no_share() {
    let v2 = || tagged(service("web", "", 80), &["v2"]);
    for (other, status) in [
        (v2(), "critical"),
        (Service { draining: true, ..v2() }, "passing"),
        (Service { address: "gone.service.consul".into(), ..v2() }, "passing"),
    ] {
        let mut fixture = DnsFixture::new(DnsPolicy::default());
        fixture.add("old", "10.1.0.1", service("web", "", 80));
        fixture.add("new", "10.2.0.1", other);
        fixture.check("new", "10.2.0.1", "web", status);
        set_traffic(&mut fixture, &[("v2", 100)], 0);
        assert_eq!(values(&fixture, "web.service.consul A"), ["10.1.0.1"]);
        fixture.apply(Command::FailOpen(RuleChange::Set(FailOpenRule {
            pattern: "web".into(),
            below: 100,
            until: None,
        })));
        assert_eq!(values(&fixture, "web.service.consul A"), ["10.1.0.1"]);
    }
}

#[test]
fn a_share_of_zero_goes_before_priorities_and_families_and_other_shares_after_them() {
    let old = || service("web", "", 80);
    for (old, expected) in [
        (Service { priority: Some(2), ..old() }, &["10.1.0.1"][..]),
        (Service { address: "2001:db8::1".into(), ..old() }, &[]),
    ] {
        let mut fixture = DnsFixture::new(DnsPolicy::default());
        fixture.add("old", "10.1.0.1", old);
        fixture.add("new", "10.2.0.1", tagged(service("web", "", 80), &["v2"]));
        set_traffic(&mut fixture, &[("v2", 0)], 0);
        assert_eq!(values(&fixture, "web.service.consul A"), expected);
        set_traffic(&mut fixture, &[("v2", 1)], 0);
        assert_about(&percent_by_network(&fixture, "web.service.consul A", 0), &[(2, 100)]);
    }
}

#[test]
fn fail_open_counts_only_instances_with_a_share_and_suspends_percentages() {
    // The healthy ones of nine old instances, the share and the status of nine new ones, and the size of an answer.
    for (healthy, share, status, expected) in [
        (8, 0, "critical", 8),
        (2, 0, "passing", 9),
        (0, 0, "critical", 9),
        (0, 10, "passing", 18),
        (8, 100, "critical", 8),
    ] {
        let mut fixture = DnsFixture::new(DnsPolicy::default());
        add_instances(&mut fixture, 1, 9, &service("web", "", 80));
        add_instances(&mut fixture, 2, 9, &tagged(service("web", "", 80), &["v2"]));
        (healthy..9).for_each(|at| fixture.check(&format!("n1-{at}"), &format!("10.1.0.{at}"), "web", "critical"));
        (0..9).for_each(|at| fixture.check(&format!("n2-{at}"), &format!("10.2.0.{at}"), "web", status));
        set_traffic(&mut fixture, &[("v2", share)], 0);
        let rule = FailOpenRule { pattern: "web".into(), below: 60, until: None };
        fixture.apply(Command::FailOpen(RuleChange::Set(rule)));
        let found = values(&fixture, "web.service.consul A tcp");
        assert!(found.len() == expected && found[0] == "10.1.0.0", "{healthy} {share} {status}: {found:?}");
    }
}

#[test]
fn a_standby_is_listed_unless_the_rule_gives_its_group_nothing() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    fixture.add("primary", "10.1.0.1", tagged(service("web", "", 80), &["v1"]));
    fixture.add("standby", "10.2.0.1", Service { priority: Some(2), ..service("web", "", 80) });
    for (percent, listed) in [(90, 2), (100, 1)] {
        set_traffic(&mut fixture, &[("v1", percent)], 0);
        assert_eq!(values(&fixture, "web.service.consul SRV").len(), listed);
    }
}

#[test]
fn zones_apply_within_a_group() {
    let mut fixture = zone_fixture(DnsPolicy::default());
    add_zone(&mut fixture, 1, ("eu", "a"), 1);
    add_zone(&mut fixture, 2, ("eu", "b"), 10);
    add_instances(&mut fixture, 3, 1, &located(tagged(service("web", "", 80), &["v2"]), "us", "c"));
    set_traffic(&mut fixture, &[("v2", 20)], 0);
    let expected = [(1, 21), (2, 59), (3, 20)];
    assert_about(&percent_by_network(&fixture, "web.service.consul A", 0), &expected);
    assert_about(&srv_percent_by_network(&fixture), &expected);
}

#[test]
fn a_rule_draws_its_number_of_addresses_by_weight() {
    for policy in [DnsPolicy::default(), DnsPolicy::consul_defaults()] {
        let mut fixture = DnsFixture::new(policy);
        add_instances(&mut fixture, 1, 1, &weighted(service("web", "", 80), 90, 1));
        add_instances(&mut fixture, 2, 1, &weighted(service("web", "", 80), 10, 1));
        fixture.add_prepared_query("any", "web", |query| query.service.limit = 2);
        let listed = values(&fixture, "web.service.consul SRV");
        set_traffic(&mut fixture, &[], 1);
        for query_text in ["web.service.consul A", "web.service.consul A tcp", "any.query.consul A"] {
            assert_eq!(values(&fixture, query_text).len(), 1);
            assert_about(&percent_by_network(&fixture, query_text, 0), &[(1, 90), (2, 10)]);
        }
        assert_eq!(values(&fixture, "web.service.consul SRV"), listed);
    }
}

#[test]
fn an_alias_has_as_many_addresses_as_its_target() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    add_instances(&mut fixture, 1, 50, &service("db", "", 80));
    fixture.add("alias", "10.2.0.1", service("web", "db.service.consul", 80));
    assert_eq!(values(&fixture, "web.service.consul A").len(), 3);
    assert_eq!(values(&fixture, "web.service.consul A tcp").len(), 50);
    set_traffic(&mut fixture, &[], 1);
    assert_eq!(values(&fixture, "web.service.consul A tcp").len(), 1);
}

#[test]
fn an_answer_over_udp_has_an_address_as_often_as_its_weight_is_a_part_of_the_highest() {
    const ANSWERS: u64 = 4_000;
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    for (number, weight, paired) in [(1, 100, 100), (2, 70, 100), (3, 25, 25)] {
        fixture.add(&format!("n{number}"), &format!("10.0.0.{number}"), weighted(service("web", "", 80), weight, 1));
        fixture.add(&format!("n{number}"), &format!("10.0.0.{number}"), weighted(service("even", "", 80), 7, 1));
        fixture.add(&format!("n{number}"), &format!("10.0.0.{number}"), weighted(service("pair", "", 80), paired, 1));
    }
    let percents = |question: &str| {
        let (packet, transport) = crate::common::query(question);
        let mut counts = [0_u64; 3];
        for seed in 0..ANSWERS {
            let (_, response) = fixture.packet(seed, &packet, transport);
            for (number, count) in (1..).zip(&mut counts) {
                *count += u64::from(response.windows(6).any(|data| data == [0, 4, 10, 0, 0, number]));
            }
        }
        counts.map(|count| count * 100 / ANSWERS)
    };
    for question in ["web.service.consul A", "web.service.consul A edns=1232"] {
        let [heavy, middle, light] = percents(question);
        assert!(heavy == 100 && middle.abs_diff(70) <= 3 && light.abs_diff(25) <= 3, "{heavy} {middle} {light}");
    }
    assert!(matches!(percents("pair.service.consul A"), [100, 100, 22..=28]));
    for question in ["even.service.consul A", "web.service.consul A tcp", "web.service.consul SRV edns=1232"] {
        assert_eq!(percents(question), [100; 3], "{question}");
    }
}

/// gRPC reads only addresses, and repeats a query over TCP only after TC.
#[test]
fn with_enable_truncate_no_weight_omits_an_address() {
    for (truncation, expected) in [(TcPolicy::Always, 3), (TcPolicy::Never, 1)] {
        let mut fixture = DnsFixture::new(DnsPolicy { truncation, ..DnsPolicy::default() });
        for (number, weight) in [(1, 60_000), (2, 1), (3, 1)] {
            fixture.add(
                &format!("n{number}"),
                &format!("10.0.0.{number}"),
                weighted(service("web", "", 80), weight, 1),
            );
        }
        for question in ["web.service.consul A", "web.service.consul A edns=1232"] {
            assert_eq!(values(&fixture, question).len(), expected, "{question}");
        }
    }
}

#[test]
fn the_weight_of_a_host_name_has_no_effect_on_addresses() {
    const MIXED: [&str; 3] = ["web.example", "", ""];
    // Instances at the name of their own service have the addresses of their nodes.
    const OWN: [&str; 3] = ["web.service.consul"; 3];
    for (addresses, weights, expected) in
        [(MIXED, [60_000, 1, 1], 2), (MIXED, [60_000, 30_000, 1], 1), (OWN, [60_000, 1, 1], 1)]
    {
        let mut fixture = DnsFixture::new(DnsPolicy::default());
        for ((number, address), weight) in (1..).zip(addresses).zip(weights) {
            let instance = weighted(service("web", address, 80), weight, 1);
            fixture.add(&format!("n{number}"), &format!("10.0.0.{number}"), instance);
        }
        assert_eq!(values(&fixture, "web.service.consul A").len(), expected, "{weights:?}");
    }
}

#[test]
fn an_endpoint_that_several_nodes_register_has_one_srv_record() {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    for (number, port) in [(1, 80), (2, 80), (3, 81)] {
        for (name, address) in [("ip", "10.9.0.1"), ("named", "db.example"), ("own", "own.service.consul")] {
            fixture.add(&format!("n{number}"), &format!("10.0.0.{number}"), service(name, address, port));
        }
    }
    for (name, expected) in [("ip", 2), ("named", 2), ("own", 3)] {
        assert_eq!(fixture.message(&format!("{name}.service.consul SRV tcp")).1.answers.len(), expected, "{name}");
    }
}
