//! Every form of a name, at an agent whose data is partial, old or gone. It may ask the servers or fail, but it never denies
//! what exists, and never gives a part of a list that has to be complete.

use std::{sync::Arc, time::Duration};

use hickory_proto::op::{Message, ResponseCode};
use usher_catalog::{
    CatalogState, ChangeSet, KnownCatalog, NodeEntry, SubscriptionKey,
    knowledge::{HostKnowledge, HostView},
    unreported::{HostRecord, InstanceHealth, InstanceState, NameChecksum},
    virtual_node::VirtualNode,
};
use usher_dns_core::{
    answer::{AnswerContext, DatacenterDiscovery, DatacenterView, DatacenterViews, RemoteContext},
    client::DnsClient,
    policy::DnsPolicy,
    responder::{Responder, ResponderOutcome},
};
use usher_model::{NamedPort, Service};

use crate::common::{DnsFixture, instance, query, tagged};

/// Names, without the domain, that have an instance of the agent's own host n1, and one of n2.
const OF_BOTH: [&str; 9] = [
    "db.service A",
    "db.service SRV",
    "all.db.service A",
    "_db._tcp.service SRV",
    "_db._all.service SRV",
    "_db._tcp.service PTR",
    "db.service.peer.port SRV",
    "main.query A",
    "_main._tcp.query SRV",
];
/// The same for names whose answer has to be complete.
const LISTS: [&str; 5] = [
    "db.instance A",
    "db.instance SRV",
    "_peer._tcp.db.instance SRV",
    "_all._tcp.db.instance SRV",
    "_all._udp.db.instance SRV",
];
/// Names that only n2 has.
const OF_OTHER: [&str; 12] = [
    "second.db.service A",
    "all.second._and.db.service A",
    "_db._second.service SRV",
    "_second._sub._db._tcp.service PTR",
    "d2._db._tcp.service SRV",
    "standby.query A",
    "d2.db.instance A",
    "d2.db.instance SRV",
    "_second._tcp.db.instance SRV",
    "cache.service A",
    "cache.instance A",
    "c2.cache.instance A",
];
const OTHER_NODE: &str = "n2.node A";

fn all_names() -> impl Iterator<Item = &'static str> {
    OF_BOTH.into_iter().chain(LISTS).chain(OF_OTHER).chain([OTHER_NODE])
}

/// A catalog with the host n1, and with n2 if `has_other_host`.
fn fixture(datacenter: &str, has_other_host: bool) -> DnsFixture {
    let hour = Duration::from_secs(3600);
    let mut fixture = DnsFixture::new(DnsPolicy {
        datacenter: datacenter.to_owned(),
        service_ttl: vec![("*".into(), hour)],
        node_ttl: hour,
        max_stale: hour,
        ..DnsPolicy::default()
    });
    let member = |id, tags| {
        let ports = vec![NamedPort { name: "peer".to_owned(), port: 5432, default: true }];
        Service { ports, ..tagged(instance(id, "db", 5432), tags) }
    };
    fixture.add("n1", "10.0.0.1", member("d1", &["all"]));
    if has_other_host {
        fixture.add("n2", "10.0.0.2", member("d2", &["all", "second"]));
        fixture.add("n2", "10.0.0.2", instance("c2", "cache", 6379));
    }
    fixture.add_prepared_query("main", "db", |_| {});
    fixture.add_prepared_query("standby", "db", |query| query.service.tags = vec!["second".to_owned()]);
    fixture
}

/// A client agent's copy with these parts of a catalog.
fn copy_of(whole: &CatalogState, keys: impl IntoIterator<Item = SubscriptionKey>) -> CatalogState {
    let mut copy = CatalogState::new_subscribed();
    for key in keys.into_iter().chain([SubscriptionKey::node(VirtualNode::DNS_TXT.name())]) {
        copy.apply_subscription(&key, 1, whole.subscription_snapshot(&key), true, &mut ChangeSet::default());
    }
    copy
}

fn queries() -> [SubscriptionKey; 2] {
    ["main", "standby"].map(SubscriptionKey::query)
}

fn own_node(fixture: &DnsFixture) -> Option<Arc<NodeEntry>> {
    fixture.state.stored_node("n1").cloned()
}

/// The response for a name in a domain; `None` if it needs a server.
fn respond(context: &AnswerContext<'_>, name: &str, domain: &str) -> Option<Message> {
    let (packet, transport) = query(&format!("{} tcp", name.replacen(' ', &format!(".{domain} "), 1)));
    let mut reply = Vec::new();
    let outcome = Responder::new(1).respond(&packet, &DnsClient::by(transport), context, &mut reply);
    (outcome == ResponderOutcome::Replied).then(|| Message::from_vec(&reply).unwrap())
}

/// The names that are answered or denied without a server.
fn answered<'n>(fixture: &DnsFixture, names: impl IntoIterator<Item = &'n str>) -> Vec<&'n str> {
    let code = |name| respond(&fixture.context(), name, "consul").map(|reply| reply.metadata.response_code);
    names.into_iter().filter(|name| code(name).is_some_and(|code| code != ResponseCode::ServFail)).collect()
}

#[track_caller]
fn assert_records(fixture: &DnsFixture, names: impl IntoIterator<Item = &'static str>, count: usize) {
    for name in names {
        let reply = respond(&fixture.context(), name, "consul");
        assert_eq!(reply.map(|reply| reply.answers.len()), Some(count), "{name}");
    }
}

#[test]
fn the_whole_catalog_answers_every_form() {
    let fixture = fixture("dc1", true);
    assert_records(&fixture, OF_BOTH.into_iter().chain(LISTS), 2);
    assert_records(&fixture, OF_OTHER.into_iter().chain([OTHER_NODE]), 1);
}

#[test]
fn data_that_is_not_held_is_fetched() {
    let mut fixture = fixture("dc1", true);
    let whole = fixture.state.clone();
    for keys in [&[][..], &queries(), &[SubscriptionKey::Services]] {
        fixture.state = KnownCatalog::uncorrected(copy_of(&whole, keys.iter().cloned()));
        assert_eq!(answered(&fixture, all_names()), [""; 0], "{keys:?}");
    }
}

#[test]
fn an_agent_that_knows_only_its_own_instances_returns_them_but_no_list() {
    let mut fixture = fixture("dc1", true);
    let whole = fixture.state.clone();
    let own_node = own_node(&fixture);
    for (copy, is_cut_off, is_too_old) in [(copy_of(&whole, queries()), true, false), (whole.clone(), false, true)] {
        let knowledge = HostKnowledge { own_node: own_node.clone(), is_cut_off, ..HostKnowledge::default() };
        fixture.state = copy.overruled_by(&Arc::new(knowledge), is_too_old);
        assert_eq!(answered(&fixture, LISTS.into_iter().chain(OF_OTHER).chain([OTHER_NODE])), [""; 0]);
        // A copy that is too old has lost its prepared queries.
        let own = OF_BOTH.into_iter().filter(|name| !is_too_old || !name.contains(".query"));
        assert_records(&fixture, own.chain(["d1.db.instance A", "n1.node A"]), 1);
    }
}

#[test]
fn a_copy_from_before_a_long_downtime_denies_no_form() {
    let mut fixture = fixture("dc1", false);
    let services = ["db", "cache"].map(SubscriptionKey::service);
    let keys = queries().into_iter().chain(services).chain([SubscriptionKey::Services, SubscriptionKey::node("n2")]);
    let copy = copy_of(&fixture.state, keys);
    let absent = || OF_OTHER.into_iter().chain([OTHER_NODE]);
    fixture.state = KnownCatalog::uncorrected(copy.clone());
    assert_records(&fixture, absent(), 0);
    fixture.state = copy.overruled_by(&Arc::new(HostKnowledge { is_old_file: true, ..Default::default() }), false);
    assert_eq!(answered(&fixture, absent()), [""; 0]);
}

#[test]
fn no_tag_is_denied_while_gossip_reports_other_tags() {
    let mut fixture = fixture("dc1", true);
    let held = fixture.state.stored_node("n2").unwrap().service("d2").unwrap().clone();
    let untagged = Service { tags: Vec::new(), ..Service::clone(&held) };
    let states = [(NameChecksum::of("d2"), InstanceState::new(&untagged, InstanceHealth::Passing))].into();
    let record = Arc::new(HostRecord { states, ..HostRecord::default() });
    let hosts = Arc::new([("n2".into(), HostView { record, ..HostView::default() })].into());
    let knowledge = HostKnowledge { hosts, own_node: own_node(&fixture), ..HostKnowledge::default() };
    fixture.state = fixture.state.overruled_by(&Arc::new(knowledge), false);
    let by_tag = OF_OTHER.into_iter().filter(|name| name.contains("second") || name.contains("standby"));
    assert_eq!(answered(&fixture, by_tag), [""; 0]);
}

#[test]
fn every_answer_from_old_data_has_a_short_ttl() {
    let mut fixture = fixture("dc1", true);
    fixture.stale_seconds = Some(60);
    for name in all_names() {
        let reply = respond(&fixture.context(), name, "consul").unwrap();
        assert!(reply.answers.iter().chain(&reply.additionals).all(|record| record.ttl <= 5), "{name}");
    }
}

/// Two datacenters, of which the other one's data has this age.
struct TwoDatacenters {
    own: DnsFixture,
    other: DnsFixture,
    names: [String; 1],
    age: Duration,
}

fn view_of(fixture: &DnsFixture) -> DatacenterView<'_> {
    let read_scope = fixture.read_scope();
    DatacenterView { catalog: &fixture.state, config: &fixture.config, read_scope, stale_seconds: None }
}

impl DatacenterViews for TwoDatacenters {
    fn own(&self, _: Option<usize>) -> DatacenterView<'_> {
        view_of(&self.own)
    }

    fn other(&self, name: &str, _: Option<usize>) -> Option<DatacenterView<'_>> {
        (name == self.names[0]).then(|| view_of(&self.other))
    }

    fn other_names(&self) -> &[String] {
        &self.names
    }

    fn discovery(&self) -> DatacenterDiscovery {
        DatacenterDiscovery::Complete
    }

    fn age(&self, _: &str, _: &SubscriptionKey) -> Option<Duration> {
        Some(self.age)
    }

    fn is_unreachable(&self, _: &str) -> bool {
        false
    }
}

#[test]
fn the_age_of_another_datacenters_data_counts_for_every_form() {
    for (seconds, code, max_ttl) in [
        (0, ResponseCode::NoError, Some(3600)),
        (60, ResponseCode::NoError, Some(5)),
        (3601, ResponseCode::ServFail, None),
    ] {
        let (own, other) = (fixture("dc1", false), fixture("dc2", true));
        let both = TwoDatacenters { own, other, names: ["dc2".to_owned()], age: Duration::from_secs(seconds) };
        let context = AnswerContext { remote: RemoteContext::new(&both, None), ..both.own.context() };
        for name in all_names() {
            let reply = respond(&context, name, "dc2.consul").unwrap();
            let ttl = reply.answers.iter().map(|record| record.ttl).max();
            assert_eq!((reply.metadata.response_code, ttl), (code, max_ttl), "{name} at {seconds} s");
        }
    }
}
