//! Tests of partial states. If each subscription is updated whenever one of its topics is touched, a partial state
//! gives the same results as the complete one. Subscriptions do not affect each other, and only changes wake watches.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use proptest::{collection::vec, prelude::*};
use usher_model::permission::{Permission, Resource};
use usher_tests::size::small_or_full;

use super::{
    random_commands::{ADDRESSES, NODES, SERVICES, command},
    *,
};
use crate::{
    Catalog, FilteredItems, SubscriptionKey, SubscriptionSnapshot, Topic,
    acl::Secret,
    command::CommandRefusal,
    signing_keys::{SigningChange, SigningKey},
};

fn keys() -> Vec<SubscriptionKey> {
    let nodes = NODES.iter().chain(&["never"]).map(|name| SubscriptionKey::node(name));
    let services = SERVICES.iter().chain(&["never"]).map(|name| SubscriptionKey::service(name));
    let addresses = ADDRESSES.iter().filter_map(|address| Some(SubscriptionKey::Address(address.parse().ok()?)));
    let mut all: Vec<_> = nodes.chain(services).chain(addresses).collect();
    all.sort();
    all.dedup();
    all
}

/// Applies the data that `complete` has for `key`, as changes where that is possible, and returns the touched topics.
fn push_snapshot(
    subscribed: &mut CatalogState,
    complete: &CatalogState,
    applied_index: u64,
    key: &SubscriptionKey,
) -> ChangeSet {
    let (mut changes, mut snapshot) = (ChangeSet::default(), complete.subscription_snapshot(key));
    if let Some(held) = subscribed.held_snapshot(key)
        && let Some((changed, removed)) = snapshot.changes_since(&held)
    {
        let completed = changed.completed_by(held, &removed).expect("they fit");
        assert_eq!(completed, snapshot);
        snapshot = completed;
    }
    assert!(subscribed.apply_subscription(key, applied_index, snapshot, false, &mut changes));
    changes
}

/// Results of all reads of a subscription's data, as text.
fn read(state: &CatalogState, key: &SubscriptionKey) -> String {
    match key {
        SubscriptionKey::Service(name) => {
            let (service, checks) = (state.service(name), state.service_checks(name));
            let healthy = state.service_entry(name).loaded().ok().flatten().map(|entry| entry.non_critical());
            format!("{service:?} {checks:?} {healthy:?} {}", state.has_services_below(name))
        }
        SubscriptionKey::Node(name) => {
            let (node, services, checks) = (state.node(name), state.node_services(name), state.node_checks(name));
            format!("{node:?} {services:?} {checks:?} {}", state.has_nodes_below(name))
        }
        SubscriptionKey::Address(address) => {
            let node = state.node_by_address(*address).loaded().ok().flatten().map(|entry| &entry.node.name);
            format!(
                "{node:?} {:?}",
                state.instance_by_address(*address).loaded().ok().flatten().map(|instance| &instance.service.name)
            )
        }
        _ => unreachable!("prepared queries have their own"),
    }
}

fn topics(key: &SubscriptionKey) -> Vec<Topic> {
    match key {
        SubscriptionKey::Service(name) => {
            let name = name.folded();
            vec![Topic::Service(name.clone()), Topic::ServiceChecks(name.clone()), Topic::ServicesBelow(name)]
        }
        SubscriptionKey::Node(name) => {
            let name = name.folded();
            let checks = Topic::NodeChecks(name.clone());
            vec![Topic::Node(name.clone()), Topic::NodeServices(name.clone()), checks, Topic::NodesBelow(name)]
        }
        SubscriptionKey::Address(address) => vec![Topic::Address(*address)],
        _ => unreachable!("prepared queries have their own"),
    }
}

/// Indexes of the blocking queries on a subscription's data, each with its topic.
fn indexes(state: &CatalogState, key: &SubscriptionKey) -> Vec<(Topic, u64)> {
    let indexes = match key {
        SubscriptionKey::Service(name) => vec![state.service(name).index, state.service_checks(name).index],
        SubscriptionKey::Node(name) => {
            vec![state.node(name).index, state.node_services(name).index, state.node_checks(name).index]
        }
        _ => Vec::new(),
    };
    topics(key).into_iter().zip(indexes).collect()
}

fn touches(changes: &ChangeSet, key: &SubscriptionKey) -> bool {
    key.topics().iter().any(|topic| changes.contains(topic))
}

fn run(commands: Vec<Command>) {
    let (mut log, mut subscribed) = (TestLog { index: 10, ..TestLog::default() }, CatalogState::new_subscribed());
    let keys = keys();
    for key in &keys {
        push_snapshot(&mut subscribed, &log.state, 10, key);
    }
    for command in commands {
        let (_, changes) = log.apply(command.clone());
        for key in keys.iter().filter(|key| touches(&changes, key)) {
            let before = subscribed.clone();
            let woken = push_snapshot(&mut subscribed, &log.state, log.index, key);
            for (topic, index) in indexes(&subscribed, key) {
                let was = indexes(&before, key).into_iter().find(|(it, _)| *it == topic);
                let moved = was.is_none_or(|(_, was)| was != index);
                assert!(!moved || woken.contains(&topic), "missed {topic:?} {command:?}");
            }
            for other in keys.iter().filter(|other| *other != key) {
                assert_eq!(read(&subscribed, other), read(&before, other), "{key:?} touches {other:?}");
                assert!(topics(other).iter().all(|topic| !woken.contains(topic)), "{key:?} wakes {other:?}");
            }
        }
        for key in &keys {
            assert_eq!(read(&subscribed, key), read(&log.state, key), "{key:?} {command:?}");
        }
    }
}

#[test]
fn a_change_in_a_large_service_or_node_is_small() {
    let mut log = TestLog::default();
    let register = |log: &mut TestLog, number: u32, port| {
        let service = Service { id: format!("web{number}").into(), name: "web".into(), port, ..Service::default() };
        log.register(Registration {
            node: "a".into(),
            address: "10.0.0.1".into(),
            service: Some(service),
            ..Registration::default()
        });
    };
    (0..500).for_each(|number| register(&mut log, number, 80));
    let earlier = log.state.clone();
    register(&mut log, 250, 81);
    log.deregister("a", "web7", "");
    for key in [SubscriptionKey::service("web"), SubscriptionKey::node("a")] {
        let [old, new] = [&earlier, &log.state].map(|state| state.subscription_snapshot(&key));
        let mut bytes = Vec::new();
        usher_model::msgpack::encode(&mut bytes, &new.changes_since(&old).unwrap()).unwrap();
        assert!(bytes.len() < 1024, "{key:?}: {} bytes", bytes.len());
        let (changed, removed): (SubscriptionSnapshot, _) = usher_model::msgpack::decode(&bytes).unwrap();
        assert_eq!(changed.completed_by(old, &removed), Some(new));
    }
}

/// Filters every version of a service with the memory of the one before.
fn filter_in_turn(commands: Vec<Command>) {
    let may = |permission: &Permission<'_>| *permission != Permission::read(Resource::Node, NODES[0]);
    let (mut log, mut last) = (TestLog::default(), FilteredItems::default());
    for command in commands {
        _ = log.apply(command);
        let snapshot = log.state.subscription_snapshot(&SubscriptionKey::service(SERVICES[0]));
        let SubscriptionSnapshot::Service { instances: all, .. } = snapshot.clone() else { unreachable!() };
        let SubscriptionSnapshot::Service { instances, .. } = snapshot.filter_by_acl(&may, &mut last) else {
            unreachable!()
        };
        assert!(instances.iter().eq(all.iter().filter(|it| !it.node.name.is_spelled(NODES[0]))));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: small_or_full(25, 100), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn changes_are_filtered_as_the_whole_is(commands in vec(command(), 1..30)) {
        filter_in_turn(commands);
    }

    #[test]
    fn a_partial_state_gives_the_results_of_the_complete_one(commands in vec(command(), 1..30)) {
        run(commands);
    }
}

fn web(log: &mut TestLog) -> SubscriptionKey {
    log.register(node("n1", "10.0.0.1").service("w1", "Web", &["a"]).at("10.1.0.1").check("c", "w1", "passing"));
    SubscriptionKey::service("WEB")
}

#[test]
fn only_subscribed_data_is_loaded() {
    let (mut log, mut subscribed) = (TestLog::default(), CatalogState::new_subscribed());
    let address: IpAddr = "10.1.0.1".parse().unwrap();
    let key = web(&mut log);
    assert!(
        log.state.service_entry("web").is_loaded()
            && log.state.node_entry("x").is_loaded()
            && log.state.node_by_address(address).is_loaded()
    );
    assert!(
        !subscribed.service_entry("web").is_loaded()
            && !subscribed.node_entry("n1").is_loaded()
            && !subscribed.node_by_address(address).is_loaded()
    );
    push_snapshot(&mut subscribed, &log.state, 1, &key);
    assert!(
        subscribed.service_entry("web").is_loaded()
            && !subscribed.service_entry("webs").is_loaded()
            && !subscribed.node_entry("n1").is_loaded()
    );
    assert!(subscribed.node("n1").value.is_none(), "the node of an instance is not the node");
    push_snapshot(&mut subscribed, &log.state, 1, &SubscriptionKey::service("nosuch"));
    assert!(subscribed.service_entry("nosuch").is_absent(), "that there is none is known");
    push_snapshot(&mut subscribed, &log.state, 1, &SubscriptionKey::Address(address));
    assert!(subscribed.node_by_address(address).is_loaded());
    subscribed.remove_subscription(&key);
    subscribed.remove_subscription(&SubscriptionKey::Address(address));
    assert!(
        !subscribed.service_entry("web").is_loaded()
            && subscribed.service("web").value.is_none()
            && !subscribed.node_by_address(address).is_loaded()
    );
    assert!(subscribed.service_entry("nosuch").is_loaded(), "the others stay");
}

#[test]
fn older_data_never_replaces_newer() {
    let (mut log, mut subscribed) = (TestLog::default(), CatalogState::new_subscribed());
    let key = web(&mut log);
    let old = log.state.subscription_snapshot(&key);
    log.register(node("n2", "10.0.0.2").service("w2", "web", &[]));
    push_snapshot(&mut subscribed, &log.state, 2, &key);
    let mut changes = ChangeSet::default();
    assert!(!subscribed.apply_subscription(&key, 1, old.clone(), false, &mut changes));
    assert_eq!(subscribed.service_entry("web").loaded().ok().flatten().map(|entry| entry.instances.len()), Some(2));
    assert!(changes.is_empty());
    assert!(
        subscribed.apply_subscription(&key, 1, old, true, &mut changes),
        "unless the newer one is known to be wrong"
    );
    assert_eq!(subscribed.service_entry("web").loaded().ok().flatten().map(|entry| entry.instances.len()), Some(1));
    assert!(touches(&changes, &key));
}

#[test]
fn a_repeated_snapshot_changes_nothing() {
    let (mut log, mut subscribed) = (TestLog::default(), CatalogState::new_subscribed());
    let keys = [
        web(&mut log),
        SubscriptionKey::node("n1"),
        SubscriptionKey::service("nosuch"),
        SubscriptionKey::node("nosuch"),
    ];
    for key in &keys {
        push_snapshot(&mut subscribed, &log.state, 1, key);
    }
    let before = subscribed.clone();
    for key in &keys {
        assert!(push_snapshot(&mut subscribed, &log.state, 5, key).is_empty(), "{key:?}");
        assert_eq!(subscribed.subscription_index(key), Some(5), "but it is known to be so later");
    }
    let entry = |state: &CatalogState| state.service_entry("web").loaded().ok().flatten().cloned().unwrap();
    assert!(Arc::ptr_eq(&entry(&before), &entry(&subscribed)), "what readers computed stays");
}

#[test]
fn a_snapshot_for_another_key_is_refused() {
    let mut subscribed = CatalogState::new_subscribed();
    let content = SubscriptionSnapshot::Address { nodes: Vec::new(), services: Vec::new(), member: None };
    assert!(!subscribed.apply_subscription(
        &SubscriptionKey::service("web"),
        1,
        content,
        false,
        &mut ChangeSet::default()
    ));
    assert!(!subscribed.service_entry("web").is_loaded());
}

#[test]
fn reads_and_pins_count_as_usage() {
    let (mut log, mut subscribed) = (TestLog::default(), CatalogState::new_subscribed());
    let key = web(&mut log);
    push_snapshot(&mut subscribed, &log.state, 1, &key);
    let usage = subscribed.subscription_usage(&key).unwrap();
    assert!(!usage.take_used());
    assert!(subscribed.service_entry("web").is_loaded());
    assert!(usage.take_used() && !usage.take_used(), "once for many");
    let pin = subscribed.pin_subscription(&key);
    push_snapshot(&mut subscribed, &log.state, 2, &key);
    assert!(usage.take_used() && usage.take_used(), "as long as somebody reads, whatever is told meanwhile");
    drop(pin);
    assert!(!usage.take_used());
}

#[tokio::test]
async fn readers_can_wait_for_an_applied_index() {
    let catalog = Arc::new(Catalog::default());
    catalog.wait_for_index(0).await;
    let waiting = tokio::spawn({
        let catalog = catalog.clone();
        async move { catalog.wait_for_index(5).await }
    });
    for index in 1..=5 {
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        let mut state = CatalogState::default();
        state.set_applied_index(index);
        catalog.publish(state, ChangeSet::default());
    }
    let start = Instant::now();
    waiting.await.unwrap();
    assert!(start.elapsed() < Duration::from_secs(30));
}

#[test]
fn a_partial_catalog_is_ready_and_knows_what_it_lacks() {
    assert!(Catalog::default().load().service_entry("web").is_loaded());
    let catalog = Catalog::partial();
    assert!(catalog.is_ready() && !catalog.load().service_entry("web").is_loaded());
}

#[test]
fn the_names_of_all_services_are_a_subscription() {
    let (mut log, mut subscribed) = (TestLog::default(), CatalogState::new_subscribed());
    let names = |state: &CatalogState| state.sorted_service_names().map(|names| Vec::from_iter(names.iter()).join(" "));
    assert_eq!(names(&subscribed), Err(SubscriptionKey::Services));
    log.register(node("n1", "10.0.0.1").service("w1", "Web", &["a"]));
    log.register(node("n1", "10.0.0.1").service("b", "api", &[]));
    push_snapshot(&mut subscribed, &log.state, 1, &SubscriptionKey::Services);
    assert_eq!((names(&subscribed), names(&log.state)), (Ok("api Web".into()), Ok("api Web".into())));
    assert!(!subscribed.service_entry("web").is_loaded() && subscribed.service("web").value.is_none(), "names alone");
    let changes = log.register(node("n2", "10.0.0.2").service("w2", "web", &["a"]));
    assert!(!touches(&changes, &SubscriptionKey::Services), "another instance is no news");
    let changes = log.register(node("n2", "10.0.0.2").service("d", "db", &[]));
    assert!(touches(&changes, &SubscriptionKey::Services));
    let may = |permission: &Permission<'_>| *permission == Permission::read(Resource::Service, "db");
    assert_eq!(
        log.state.subscription_snapshot(&SubscriptionKey::Services).filter_by_acl(&may, &mut FilteredItems::default()),
        SubscriptionSnapshot::Services(["db"].into_iter().collect())
    );
    subscribed.remove_subscription(&SubscriptionKey::Services);
    assert_eq!(names(&subscribed), Err(SubscriptionKey::Services));
}

#[test]
fn dnssec_keys_need_permission_and_are_in_snapshots() {
    let mut log = TestLog::default();
    let keys = vec![SigningKey { algorithm: 15, secret: Secret::new("secret"), ..SigningKey::default() }];
    let change = |keys: &[SigningKey], cas| {
        Command::Signing(SigningChange { keys: keys.to_vec(), cas, ..SigningChange::default() })
    };
    log.apply(change(&keys, 0)).0.unwrap();
    assert_eq!(log.apply(change(&[], 0)).0, Err(CommandRefusal::Stale), "somebody else's are not replaced unseen");
    let snapshot = log.state.subscription_snapshot(&SubscriptionKey::Signing);
    assert_eq!(
        snapshot.clone().filter_by_acl(&|_| false, &mut FilteredItems::default()),
        SubscriptionSnapshot::Signing(None)
    );
    let mut subscribed = CatalogState::new_subscribed();
    assert_eq!(subscribed.signing_keys(), None);
    push_snapshot(&mut subscribed, &log.state, 1, &SubscriptionKey::Signing);
    assert_eq!(subscribed.signing_keys().unwrap().keys, keys);
    let restored = CatalogState::from_records(log.state.records()).unwrap();
    assert_eq!(restored.signing_keys().unwrap().keys, keys);
}

#[test]
fn the_member_at_an_address_needs_the_permissions_for_its_service_and_its_node() {
    let member = crate::subscription::LabelledMember { node: "a".into(), service: "db".into(), label: "d1".to_owned() };
    let snapshot = SubscriptionSnapshot::Address { nodes: Vec::new(), services: Vec::new(), member: Some(member) };
    for (denied, is_visible) in [("a", false), ("db", false), ("other", true)] {
        let may = |permission: &usher_model::permission::Permission<'_>| permission.name != denied;
        assert_eq!(snapshot.clone().filter_by_acl(&may, &mut Default::default()) == snapshot, is_visible, "{denied}");
    }
}

#[test]
fn a_partial_state_gives_back_the_data_of_each_kind_of_subscription() {
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
    let near = SubscriptionKey::NearNode { service: "web".into(), node: "b".into() };
    let address = SubscriptionKey::Address([10, 0, 0, 1].into());
    let mut state = CatalogState::new_subscribed();
    for (key, snapshot) in [
        (address, SubscriptionSnapshot::Address { nodes: names(&["a"]), services: names(&["web"]), member: None }),
        (near, SubscriptionSnapshot::Near(names(&["b", "c", "a"]))),
        (SubscriptionKey::Rights("secret".into()), SubscriptionSnapshot::Rights(Some(Default::default()))),
        (
            SubscriptionKey::query("q"),
            SubscriptionSnapshot::Query { query: Some(Default::default()), below: true, has_token: true },
        ),
        (SubscriptionKey::Services, SubscriptionSnapshot::Services(["db", "Web"].into_iter().collect())),
        (SubscriptionKey::Signing, SubscriptionSnapshot::Signing(Some(Default::default()))),
        (SubscriptionKey::node("a"), SubscriptionSnapshot::Node { node: None, index: 3, checks_index: 3, below: true }),
    ] {
        assert_eq!(state.held_snapshot(&key), None);
        assert!(state.apply_subscription(&key, 3, snapshot.clone(), false, &mut ChangeSet::default()));
        assert_eq!(state.held_snapshot(&key), Some(snapshot));
    }
}
