//! Answers that rest on more than the catalog's verdict: names that fail open, and copies that an agent overrules.

use std::sync::Arc;

use usher_catalog::{
    CatalogState, ChangeSet, NodeEntry, SubscriptionKey,
    command::{Command, Registration},
    fail_open::FailOpenRule,
    knowledge::HostKnowledge,
    service_rules::RuleChange,
};
use usher_dns_core::policy::DnsPolicy;
use usher_model::{Check, HealthStatus, NODE_MAINTENANCE_ID, Node, SERF_HEALTH, Service};

use crate::common::{DnsFixture, NOW, service, tagged};

const WEB: &str = "web.service.consul";

/// `web` on the live nodes n1 to n4. Those with an even number have the tag `even`.
fn fixture() -> DnsFixture {
    let mut fixture = DnsFixture::new(DnsPolicy::default());
    for number in 1..=4 {
        let tags: &[&str] = if number % 2 == 0 { &["even"] } else { &[] };
        fixture.add(&format!("n{number}"), &format!("10.0.0.{number}"), tagged(service("web", "", 80), tags));
        set_node_check(&mut fixture, number, SERF_HEALTH, HealthStatus::Passing);
    }
    fixture
}

fn set_node_check(fixture: &mut DnsFixture, number: u8, id: &str, status: HealthStatus) {
    let (node, address) = (format!("n{number}"), format!("10.0.0.{number}"));
    let checks = vec![Check { id: id.into(), status, ..Check::default() }];
    fixture.register(Registration { node: node.into(), address, checks, ..Registration::default() });
}

fn fail(fixture: &mut DnsFixture, number: u8) {
    fixture.check(&format!("n{number}"), &format!("10.0.0.{number}"), "web", "critical");
}

fn set_rule(fixture: &mut DnsFixture, pattern: &str, below: u8, until: Option<u32>) {
    let rule = FailOpenRule { pattern: pattern.into(), below, until: until.map(u64::from) };
    fixture.apply(Command::FailOpen(RuleChange::Set(rule)));
}

/// The numbers of the nodes whose addresses answer a name.
fn nodes(fixture: &DnsFixture, name: &str) -> String {
    let answer = fixture.ask(&format!("{name} A tcp"));
    answer.lines().filter(|line| line.starts_with("an ")).filter_map(|line| line.chars().last()).collect()
}

#[test]
fn a_name_fails_open_below_its_percentage_only() {
    let mut fixture = fixture();
    set_rule(&mut fixture, "web", 50, None);
    fixture.add_prepared_query("site", "web", |_| {});
    for (failing, all, even) in [(2, "134", "4"), (4, "13", "24"), (1, "1234", "24"), (3, "1234", "24")] {
        fail(&mut fixture, failing);
        assert_eq!([WEB, "site.query.consul"].map(|name| nodes(&fixture, name)), [all; 2], "n{failing}");
        assert_eq!(nodes(&fixture, "even.web.service.consul"), even, "n{failing}");
    }
    assert!(fixture.ask("web.service.consul SRV tcp").contains("SRV 1 1 80 n1."), "clients skip the weight 0");
}

#[test]
fn instances_on_dead_hosts_come_last_and_those_in_maintenance_never() {
    let mut fixture = fixture();
    set_rule(&mut fixture, "*", 100, None);
    (1..=4).for_each(|number| fail(&mut fixture, number));
    for (number, check, expected) in [
        (1, NODE_MAINTENANCE_ID, "234"),
        (2, SERF_HEALTH, "34"),
        (3, SERF_HEALTH, "4"),
        (4, SERF_HEALTH, "234"),
        (2, NODE_MAINTENANCE_ID, "34"),
    ] {
        set_node_check(&mut fixture, number, check, HealthStatus::Critical);
        assert_eq!(nodes(&fixture, WEB), expected, "{check} of n{number}");
    }
}

#[test]
fn a_failing_instance_does_not_displace_a_healthy_standby() {
    let mut fixture = fixture();
    set_rule(&mut fixture, "web", 100, None);
    fixture.add("n4", "10.0.0.4", Service { priority: Some(2), ..service("web", "", 80) });
    (1..=3).for_each(|number| fail(&mut fixture, number));
    assert_eq!(nodes(&fixture, WEB), "4");
}

#[test]
fn the_most_specific_rule_in_force_applies() {
    let mut fixture = fixture();
    fail(&mut fixture, 1);
    for (pattern, below, until, expected) in [
        ("db*", 100, None, "234"),
        ("*", 100, None, "1234"),
        ("W*", 10, None, "234"),
        ("web*", 100, None, "1234"),
        ("web", 10, Some(NOW + 1), "234"),
        ("web", 10, Some(NOW), "1234"),
    ] {
        set_rule(&mut fixture, pattern, below, until);
        assert_eq!(nodes(&fixture, WEB), expected, "{pattern}");
    }
}

#[test]
fn an_agent_corrects_an_old_copy_by_what_it_knows() {
    let mut fixture = fixture();
    set_node_check(&mut fixture, 4, SERF_HEALTH, HealthStatus::Critical);
    let copy = fixture.state.clone();
    let own = copy.node_entry("n1").loaded().unwrap().unwrap().clone();
    let failed =
        Check { id: "own".into(), service_id: "web".into(), status: HealthStatus::Critical, ..Check::default() };
    let own_with = |services: &[Arc<Service>], checks: Option<Check>| HostKnowledge {
        own_node: Some(Arc::new(NodeEntry::new(own.node.clone(), services.iter().cloned(), checks.map(Arc::new)))),
        ..HostKnowledge::default()
    };
    let services: Vec<_> = own.services.iter().cloned().collect();
    for (knowledge, is_too_old, expected) in [
        (own_with(&services, None), false, "123"),
        (own_with(&services, Some(failed)), false, "23"),
        (own_with(&[], None), false, "23"),
        (own_with(&services, None), true, "1"),
        (HostKnowledge { dead_nodes: [("n2".into(), String::new())].into(), ..HostKnowledge::default() }, false, "13"),
        (HostKnowledge { living_nodes: ["n4".into()].into(), ..HostKnowledge::default() }, false, "1234"),
    ] {
        let knowledge = Arc::new(knowledge);
        fixture.state = copy.overruled_by(&knowledge, is_too_old);
        assert_eq!(nodes(&fixture, WEB), expected, "{knowledge:?}");
        assert_eq!(fixture.state.is_overruled("web"), expected != "123", "{knowledge:?}");
    }
}

#[test]
fn a_copy_from_before_a_long_downtime_denies_nothing() {
    let mut copy = CatalogState::new_subscribed();
    let whole = fixture().state;
    for key in [SubscriptionKey::Services, SubscriptionKey::service("web"), SubscriptionKey::service("pay")] {
        copy.apply_subscription(&key, 1, whole.subscription_snapshot(&key), true, &mut ChangeSet::default());
    }
    for is_old_file in [false, true] {
        let state = copy.overruled_by(&Arc::new(HostKnowledge { is_old_file, ..HostKnowledge::default() }), false);
        assert_eq!(
            ["web", "pay", "other"].map(|name| state.service_entry(name).is_loaded()),
            [true, !is_old_file, !is_old_file]
        );
        assert_eq!(state.may_lack_instances("web"), is_old_file);
    }
}

/// A server's catalog lacks the server itself after a restore, until the leader registers it again.
#[test]
fn a_complete_catalog_without_the_own_node_stays_complete() {
    let mut fixture = fixture();
    let before = nodes(&fixture, WEB);
    let node = Node { name: "new".into(), address: "10.0.9.9".into(), ..Node::default() };
    let own_node = Some(Arc::new(NodeEntry::new(Arc::new(node), [], [])));
    fixture.state =
        fixture.state.overruled_by(&Arc::new(HostKnowledge { own_node, ..HostKnowledge::default() }), false);
    assert!(fixture.state.is_complete() && fixture.state.node_entry("new").is_found());
    assert_eq!(nodes(&fixture, WEB), before);
}

#[test]
fn only_the_servers_own_service_stays_without_a_local_registration() {
    for (id, stays) in [("consul", true), ("Consul", false)] {
        let mut fixture = fixture();
        fixture.add("n2", "10.0.0.2", Service { id: id.into(), ..service("gone", "", 80) });
        let node = fixture.state.node_entry("n2").loaded().unwrap().unwrap().node.clone();
        let own_node = Some(Arc::new(NodeEntry::new(node, [], [])));
        let known =
            fixture.state.overruled_by(&Arc::new(HostKnowledge { own_node, ..HostKnowledge::default() }), false);
        assert_eq!(known.service_entry("gone").is_found(), stays, "{id}");
    }
}
