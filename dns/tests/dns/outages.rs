//! Answers that rest on more than the catalog's verdict: names that fail open, and copies that an agent overrules.

use std::{collections::BTreeMap, sync::Arc};

use hickory_proto::op::ResponseCode;
use usher_catalog::{
    CatalogState, ChangeSet, NodeEntry, SubscriptionKey,
    command::{Command, Registration},
    fail_open::FailOpenRule,
    knowledge::{HostKnowledge, HostPresence, HostView},
    service_rules::RuleChange,
    unreported::{InstanceHealth, InstanceLoss, InstanceState, NameChecksum, loss_check},
};
use usher_dns_core::{policy::DnsPolicy, responder::ResponderOutcome};
use usher_model::{
    Check, DISPLACED_PREFIX, HealthStatus, NODE_MAINTENANCE_ID, Node, SERF_HEALTH, Service,
    permission::{AccessLevel, AclRule, Resource},
};

use crate::common::{DnsFixture, NOW, query, service, tagged};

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
fn fail_open_omits_what_hosts_without_a_server_have_withdrawn_or_put_into_maintenance() {
    use InstanceLoss::*;
    let mut fixture = fixture();
    set_rule(&mut fixture, "web", 50, None);
    for (number, loss) in (1..).zip([Withdrawn, InMaintenance, Unusable, Failed]) {
        let (node, address) = (format!("n{number}"), format!("10.0.0.{number}"));
        let checks = vec![loss_check(&node, "web", loss)];
        fixture.register(Registration { node: node.into(), address, checks, ..Registration::default() });
    }
    assert_eq!(nodes(&fixture, WEB), "4", "a failed check counts as it does in gossip, and not as a dead host");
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
fn no_weight_omits_an_address_of_a_name_that_fails_open() {
    let mut fixture = fixture();
    fixture.add("n1", "10.0.0.1", Service { draining: true, ..service("web", "", 80) });
    (2..=4).for_each(|number| fail(&mut fixture, number));
    set_rule(&mut fixture, "web", 100, None);
    let addresses = |fixture: &DnsFixture| fixture.message(&format!("{WEB} A edns=1232")).1.answers.len();
    assert_eq!(addresses(&fixture), 4);
    let mut heavy = service("web", "", 80);
    heavy.weights.warning = 60_000;
    fixture.add("n1", "10.0.0.1", heavy);
    fail(&mut fixture, 1);
    assert_eq!(addresses(&fixture), 4);
}

fn present(presence: HostPresence) -> HostView {
    HostView { presence, ..HostView::default() }
}

fn silent_host() -> HostView {
    HostView { is_silent: true, ..present(HostPresence::Failed) }
}

/// Knowledge with one view of the nodes with these digits.
fn with_hosts(digits: &str, view: &HostView) -> HostKnowledge {
    let hosts = digits.chars().map(|digit| (format!("n{digit}").into(), view.clone()));
    HostKnowledge { hosts: Arc::new(hosts.collect()), ..HostKnowledge::default() }
}

#[test]
fn silence_omits_an_instance_only_for_one_that_responds_and_has_its_tags_and_priority() {
    let mut fixture = fixture();
    fixture.add("n3", "10.0.0.3", Service { priority: Some(2), ..service("web", "", 80) });
    let copy = fixture.state.clone();
    // The silent hosts, and the nodes in the answers without and with the tag.
    for (silent, all, even) in
        [("1", "24", "24"), ("2", "14", "4"), ("24", "1", "24"), ("124", "124", "24"), ("1234", "124", "24")]
    {
        fixture.state = copy.overruled_by(&Arc::new(with_hosts(silent, &silent_host())), false);
        assert_eq!([WEB, "even.web.service.consul"].map(|name| nodes(&fixture, name)), [all, even], "{silent}");
    }
}

#[test]
fn a_node_without_an_agent_neither_displaces_silent_hosts_nor_gives_way() {
    let mut fixture = fixture();
    fixture.add("n5", "10.0.0.5", service("web", "", 80));
    let copy = fixture.state.clone();
    for (silent, expected) in [("1234", "12345"), ("123", "45")] {
        fixture.state = copy.overruled_by(&Arc::new(with_hosts(silent, &silent_host())), false);
        assert_eq!(nodes(&fixture, WEB), expected);
    }
}

#[test]
fn a_failing_instance_does_not_displace_a_healthy_one_on_a_silent_host() {
    let mut fixture = fixture();
    set_rule(&mut fixture, "web", 50, None);
    for number in 2..=4 {
        fixture.check(&format!("n{number}"), &format!("10.0.0.{number}"), "web", "critical");
    }
    fixture.state = fixture.state.overruled_by(&Arc::new(with_hosts("1", &silent_host())), false);
    assert_eq!(nodes(&fixture, WEB), "1234");
}

#[test]
fn an_agent_that_is_left_out_resolves_the_last_instance_of_a_pool() {
    let mut fixture = fixture();
    for number in 1..=3 {
        fixture.add(&format!("n{number}"), &format!("10.0.0.{number}"), service("pool", "", 80));
    }
    let dead = HostView { death: Some("dead".to_owned()), ..HostView::default() };
    let mut knowledge = HostKnowledge { is_left_out: true, ..with_hosts("23", &dead) };
    Arc::make_mut(&mut knowledge.hosts).insert("n1".into(), present(HostPresence::Alive));
    fixture.state = fixture.state.overruled_by(&Arc::new(knowledge), false);
    assert_eq!(nodes(&fixture, "pool.service.consul"), "1");
}

#[test]
fn an_agent_that_is_left_out_refuses_only_a_name_that_selects_one_of_several_instances() {
    let mut fixture = fixture();
    for (number, tag, priority) in [(1, "primary", 1), (2, "standby", 2), (3, "standby", 2)] {
        let (node, address) = (format!("n{number}"), format!("10.0.0.{number}"));
        fixture.add(&node, &address, tagged(service("db", "", 80), &[tag]));
        fixture.add(&node, &address, Service { priority: Some(priority), ..service("ranked", "", 80) });
        fixture.add(&node, &address, service("checked", "", 80));
        fixture.add(&node, &address, Service { draining: number > 1, ..service("draining", "", 80) });
        fixture.check(&node, &address, "checked", if number == 1 { "passing" } else { "critical" });
    }
    fixture.add("n1", "10.0.0.1", service("single", "", 80));
    for (protocol, port) in [("http", 80), ("grpc", 81)] {
        fixture.add(
            "n1",
            "10.0.0.1",
            tagged(Service { id: protocol.into(), ..service("ports", "", port) }, &[protocol]),
        );
    }
    // This agent hears of all that happens on n4.
    for (number, status) in [(1, "passing"), (4, "critical")] {
        let (node, address) = (format!("n{number}"), format!("10.0.0.{number}"));
        fixture.add(&node, &address, service("pair", "", 80));
        fixture.check(&node, &address, "pair", status);
    }
    // These nodes have no agent.
    for (number, tag) in [(7, "primary"), (8, "standby")] {
        fixture.add(&format!("n{number}"), &format!("10.0.0.{number}"), tagged(service("external", "", 80), &[tag]));
    }
    let copy = fixture.state.clone();
    let selective = ["primary.db", "ranked", "checked", "pair"].map(|name| format!("{name}.service.consul"));
    let others = [
        ("db.service", "123"),
        ("standby.db.service", "23"),
        ("single.service", "1"),
        ("http.ports.service", "1"),
        ("external.service", "78"),
        ("draining.service", "1"),
        ("n1.db.instance", "1"),
    ];
    for (presence, is_left_out, expected) in
        [(HostPresence::Alive, true, ""), (HostPresence::Alive, false, "1"), (HostPresence::CutOff, true, "1")]
    {
        let mut knowledge = HostKnowledge { is_left_out, ..with_hosts("123", &present(presence)) };
        Arc::make_mut(&mut knowledge.hosts).insert("n4".into(), present(HostPresence::CutOff));
        fixture.state = copy.overruled_by(&Arc::new(knowledge), false);
        for name in &selective {
            assert_eq!(nodes(&fixture, name), expected, "{name} {presence:?}");
            assert_eq!(
                fixture.message(&format!("{name} A")).1.response_code == ResponseCode::ServFail,
                expected.is_empty()
            );
        }
        assert_eq!(nodes(&fixture, "primary.external.service.consul"), if is_left_out { "" } else { "7" });
        for (name, expected) in others {
            assert_eq!(nodes(&fixture, &format!("{name}.consul")), expected, "{name} {presence:?}");
        }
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
        (with_hosts("2", &HostView { death: Some(String::new()), ..HostView::default() }), false, "13"),
        (with_hosts("4", &HostView { was_healthy: true, ..present(HostPresence::Alive) }), false, "1234"),
    ] {
        let knowledge = Arc::new(knowledge);
        fixture.state = copy.overruled_by(&knowledge, is_too_old);
        assert_eq!(nodes(&fixture, WEB), expected, "{knowledge:?}");
        assert_eq!(fixture.state.is_overruled("web"), expected != "123", "{knowledge:?}");
    }
}

/// Like [`nodes`], or `?` if only a server can tell.
fn known_nodes(fixture: &DnsFixture, name: &str) -> String {
    let (packet, transport) = query(&format!("{name} A tcp"));
    let (outcome, _) = fixture.packet(1, &packet, transport);
    if outcome == ResponderOutcome::Replied { nodes(fixture, name) } else { "?".to_owned() }
}

/// Lays the states of instances over the copy, each with the number of its node.
fn lay_over(fixture: &mut DnsFixture, copy: &CatalogState, states: &[(u8, &Service, InstanceHealth)]) {
    let mut hosts = BTreeMap::new();
    for (number, service, health) in states {
        let host = hosts.entry(format!("n{number}").into()).or_insert_with(|| present(HostPresence::Alive));
        Arc::make_mut(&mut host.record)
            .states
            .insert(NameChecksum::of(&service.id), InstanceState::new(service, *health));
    }
    let knowledge = HostKnowledge { hosts: Arc::new(hosts), ..HostKnowledge::default() };
    fixture.state = copy.overruled_by(&Arc::new(knowledge), false);
}

/// The instance of `web` on the node with this number.
fn web_on(copy: &CatalogState, number: u8) -> Service {
    let entry = copy.node_entry(&format!("n{number}")).loaded().unwrap().unwrap().clone();
    Service::clone(entry.service("web").unwrap())
}

#[test]
fn gossip_does_not_disclose_a_service_that_the_client_may_not_read() {
    let mut fixture = fixture();
    let copy = CatalogState::clone(&fixture.state);
    lay_over(&mut fixture, &copy, &[(1, &crate::common::instance("s1", "secret", 80), InstanceHealth::Passing)]);
    let names = ["secret.service.consul", "secret.instance.consul"];
    assert_eq!(names.map(|name| known_nodes(&fixture, name)), ["?"; 2]);
    fixture.restrict_to(&[AclRule {
        resource: Resource::Service,
        name: "secret".into(),
        prefix: false,
        access: AccessLevel::Deny,
    }]);
    assert_eq!(names.map(|name| known_nodes(&fixture, name)), [""; 2]);
}

#[test]
fn the_tags_of_all_copies_in_an_outage_are_collected() {
    let mut fixture = fixture();
    let mut view = present(HostPresence::Alive);
    let state = InstanceState::new(&web_on(&fixture.state, 1), InstanceHealth::Passing);
    Arc::make_mut(&mut view.record).states.insert(NameChecksum::of("web"), state);
    let (hosts, mut tags) = (with_hosts("1", &view).hosts, Arc::default());
    for tag in ["first", "second"] {
        for name in ["web", "other"] {
            fixture.add("n3", "10.0.0.3", tagged(service(name, "", 80), &[tag]));
        }
        fixture.state.collect_tags(&hosts, &mut tags);
    }
    assert_eq!(Vec::from_iter(tags.values().flatten()), ["even", "first", "second"]);
}

#[test]
fn the_selection_runs_on_the_states_that_hosts_gossip() {
    use InstanceHealth::*;
    let mut fixture = fixture();
    fail(&mut fixture, 3);
    set_node_check(&mut fixture, 4, NODE_MAINTENANCE_ID, HealthStatus::Critical);
    let copy = CatalogState::clone(&fixture.state);
    let [odd, even] = [1, 2].map(|number| web_on(&copy, number));
    let draining = Service { draining: true, ..odd.clone() };
    let moved = Service { port: 81, ..even.clone() };
    let new = Service { id: "new".into(), ..odd.clone() };
    // The states, and the nodes in the answers without and with the tag.
    for (states, all, tagged) in [
        (vec![], "12", "2"),
        (vec![(3, &odd, Passing), (4, &even, Warning)], "1234", "24"),
        (vec![(1, &odd, Critical), (2, &even, InMaintenance)], "?", "?"),
        (vec![(1, &even, Passing), (2, &odd, Passing)], "12", "1"),
        (vec![(1, &draining, Passing)], "2", "2"),
        (vec![(1, &draining, Passing), (2, &even, Gone)], "1", "?"),
        (vec![(2, &moved, Passing)], "1", "?"),
        (vec![(3, &new, Passing)], "12", "2"),
    ] {
        lay_over(&mut fixture, &copy, &states);
        assert_eq!(
            [WEB, "even.web.service.consul"].map(|name| known_nodes(&fixture, name)),
            [all, tagged],
            "{states:?}"
        );
    }
}

#[test]
fn a_host_that_had_failed_brings_back_only_the_instances_in_its_record() {
    let mut fixture = fixture();
    set_node_check(&mut fixture, 1, SERF_HEALTH, HealthStatus::Critical);
    let copy = CatalogState::clone(&fixture.state);
    let web = web_on(&copy, 1);
    for (service, expected) in [(&web, "1234"), (&Service { id: "other".into(), ..web.clone() }, "234")] {
        lay_over(&mut fixture, &copy, &[(1, service, InstanceHealth::Passing)]);
        assert_eq!(known_nodes(&fixture, WEB), expected);
    }
}

#[test]
fn a_member_that_has_moved_away_from_a_dead_host_is_not_at_its_former_address() {
    let mut fixture = fixture();
    let member = crate::common::instance("d1", "db", 5432);
    fixture.add("n1", "10.0.0.1", member.clone());
    let alive = CatalogState::clone(&fixture.state);
    set_node_check(&mut fixture, 1, SERF_HEALTH, HealthStatus::Critical);
    let dead = CatalogState::clone(&fixture.state);
    let other = Service { id: "d2".into(), ..member.clone() };
    for (copy, newcomer, expected) in [(&dead, &member, "?"), (&dead, &other, "1"), (&alive, &member, "1")] {
        lay_over(&mut fixture, copy, &[(2, newcomer, InstanceHealth::Critical)]);
        assert_eq!(["d1.db.instance.consul", "db.instance.consul"].map(|it| known_nodes(&fixture, it)), [expected; 2]);
    }
}

#[test]
fn fail_open_counts_gossiped_states_as_it_does_with_a_leader() {
    use InstanceHealth::*;
    let mut fixture = fixture();
    set_rule(&mut fixture, "web", 50, None);
    let copy = CatalogState::clone(&fixture.state);
    let services = [1, 2, 3].map(|number| (number, web_on(&copy, number)));
    for (healths, expected) in [
        ([Critical, Critical, Passing], "34"),
        ([Critical, Critical, Critical], "1234"),
        ([Critical, Critical, InMaintenance], "124"),
        ([Critical, Critical, Gone], "124"),
        ([Critical, Gone, Gone], "4"),
    ] {
        let states = services.iter().zip(healths).map(|((number, service), health)| (*number, service, health));
        lay_over(&mut fixture, &copy, &Vec::from_iter(states));
        assert_eq!(known_nodes(&fixture, WEB), expected, "{healths:?}");
    }
}

#[test]
fn a_new_instance_with_the_default_id_is_no_move() {
    let mut fixture = fixture();
    set_node_check(&mut fixture, 1, SERF_HEALTH, HealthStatus::Critical);
    let copy = CatalogState::clone(&fixture.state);
    lay_over(&mut fixture, &copy, &[(5, &web_on(&copy, 1), InstanceHealth::Passing)]);
    assert_eq!(known_nodes(&fixture, "n1.web.instance.consul"), "1");
}

#[test]
fn an_own_instance_has_its_stable_name_since_its_host_lives() {
    let mut fixture = fixture();
    let checks = vec![Check {
        id: format!("{DISPLACED_PREFIX}web").into(),
        service_id: "web".into(),
        status: HealthStatus::Passing,
        ..Check::default()
    }];
    let address = "10.0.0.1".to_owned();
    fixture.register(Registration { node: "n1".into(), address, checks, ..Registration::default() });
    let copy = CatalogState::clone(&fixture.state);
    let node = copy.node_entry("n1").loaded().unwrap().unwrap().node.clone();
    assert_eq!(nodes(&fixture, "web.instance.consul"), "234");
    let own = NodeEntry::new(node, [Arc::new(web_on(&copy, 1))], []);
    let knowledge = HostKnowledge { own_node: Some(Arc::new(own)), ..HostKnowledge::default() };
    fixture.state = copy.overruled_by(&Arc::new(knowledge), false);
    assert_eq!(nodes(&fixture, "web.instance.consul"), "1234");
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
