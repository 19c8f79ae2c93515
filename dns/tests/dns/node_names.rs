//! Instances that have registered the name of their node.

use std::sync::Arc;

use usher_catalog::{NodeEntry, command::Registration, knowledge::HostKnowledge};
use usher_dns_core::policy::{CompatMode, DnsPolicy};
use usher_model::{
    Node, Service,
    node_name::{ResolvedName, ResolvedNames},
};

use crate::common::{DnsFixture, service};

/// With a recursor, which no answer may need.
fn fixture() -> DnsFixture {
    DnsFixture::new(DnsPolicy { recursors: vec!["192.0.2.53:53".parse().unwrap()], ..DnsPolicy::default() })
}

/// Stores the addresses of a node's whole name.
fn resolve(fixture: &mut DnsFixture, node: &str, addresses: &[&str]) {
    let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
    let names = ResolvedNames { whole: Some(ResolvedName { addresses, ..ResolvedName::default() }), short: None };
    let resolved_names = Some(Box::new(names));
    fixture.register(Registration { node: node.into(), skip_node_update: true, resolved_names, ..Default::default() });
}

/// The sorted data of the answers.
fn data(fixture: &DnsFixture, query_text: &str) -> Vec<String> {
    let (_, reply) = fixture.message(&format!("{query_text} tcp"));
    let mut data: Vec<_> = reply.answers.iter().map(|record| record.data.to_string()).collect();
    data.sort();
    data
}

#[test]
fn they_have_the_stored_address_of_the_name_or_else_their_nodes() {
    let mut fixture = fixture();
    for (number, address) in [(1, "APP1.corp."), (2, "app2"), (3, "app3.corp"), (4, "10.0.0.4")] {
        fixture.add(&format!("app{number}.corp"), &format!("10.0.0.{number}"), service("web", address, 80));
    }
    resolve(&mut fixture, "app1.corp", &["10.88.0.1"]);
    resolve(&mut fixture, "app2.corp", &["10.88.0.2"]);
    for name in ["web.service.consul", "web.instance.consul"] {
        assert_eq!(data(&fixture, &format!("{name} A")), ["10.0.0.2", "10.0.0.3", "10.0.0.4", "10.88.0.1"]);
        assert!(data(&fixture, &format!("{name} AAAA")).is_empty());
    }
    let reply = fixture.ask("web.service.consul SRV tcp");
    for line in ["SRV 1 1 80 app2.\n", "app2. 0 A 10.0.0.2", "app3.corp. 0 A 10.0.0.3", "corp. 0 A 10.88.0.1"] {
        assert!(reply.contains(line), "{reply}");
    }
}

#[test]
fn one_answer_has_any_number_of_them() {
    let mut fixture = fixture();
    for number in 1..=200 {
        let name = format!("app{number}.corp");
        fixture.add(&name, &format!("10.0.0.{number}"), service("web", &name, 80));
    }
    assert_eq!(data(&fixture, "web.service.consul A").len(), 200);
    assert_eq!(data(&fixture, "web.instance.consul A").len(), 200);
}

#[test]
fn a_name_with_only_ipv6_lacks_the_nodes_address() {
    let mut fixture = fixture();
    fixture.add("app1", "10.0.0.7", service("web", "app1", 80));
    resolve(&mut fixture, "app1", &["2001:db8::7"]);
    assert!(data(&fixture, "web.service.consul A").is_empty());
    assert_eq!(data(&fixture, "web.service.consul AAAA"), ["2001:db8::7"]);
}

#[test]
fn the_stored_address_is_no_change_for_a_check_and_set() {
    let mut fixture = fixture();
    fixture.add("app1", "10.0.0.7", service("web", "app1", 80));
    let modify_index = |fixture: &DnsFixture| fixture.state.stored_node("app1").unwrap().node.modify_index;
    let before = modify_index(&fixture);
    resolve(&mut fixture, "app1", &["10.88.0.7"]);
    assert_eq!(modify_index(&fixture), before);
}

#[test]
fn the_stored_address_stays_until_the_node_moves() {
    let mut fixture = fixture();
    fixture.add("app1", "10.0.0.7", service("web", "app1", 80));
    resolve(&mut fixture, "app1", &["10.88.0.7"]);
    fixture.register(crate::common::with_meta("app1", "10.0.0.7", &[("rack", "1")]));
    assert_eq!(data(&fixture, "web.service.consul A"), ["10.88.0.7"]);
    fixture.node("app1", "10.0.0.8");
    assert_eq!(data(&fixture, "web.service.consul A"), ["10.0.0.8"]);
}

#[test]
fn an_instance_that_is_registered_during_an_outage_has_the_stored_address() {
    let mut fixture = fixture();
    fixture.node("app1", "10.0.0.7");
    resolve(&mut fixture, "app1", &["10.88.0.7"]);
    let copy = fixture.state.clone();
    for (own_address, is_too_old, expected) in
        [("10.0.0.7", false, "10.88.0.7"), ("10.0.0.7", true, "10.88.0.7"), ("10.0.0.8", false, "10.0.0.8")]
    {
        let node = Node { name: "app1".into(), address: own_address.to_owned(), ..Node::default() };
        let web = Service { id: "web".into(), ..service("web", "app1", 80) };
        let own_node = Some(Arc::new(NodeEntry::new(Arc::new(node), [Arc::new(web)], [])));
        fixture.state = copy.overruled_by(&Arc::new(HostKnowledge { own_node, ..Default::default() }), is_too_old);
        assert_eq!(data(&fixture, "web.service.consul A"), [expected]);
    }
}

#[test]
fn consul_mode_returns_an_alias() {
    let mut fixture = DnsFixture::new(DnsPolicy { compat: CompatMode::Consul, ..DnsPolicy::default() });
    fixture.add("app1", "10.0.0.1", service("web", "app1", 80));
    resolve(&mut fixture, "app1", &["10.88.0.1"]);
    assert_eq!(data(&fixture, "web.service.consul A"), ["app1."]);
}
