//! Compares the catalog with the reference catalog on random commands. Both give the same results; each index moves,
//! and each topic wakes, exactly when its result changes; unchanged entries are not even copied; older versions stay
//! intact; a restored state equals its original.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use proptest::{collection::vec, prelude::*, sample::select};
use usher_model::coordinate::Coordinate;
use usher_tests::size::small_or_full;

use super::{
    reference_catalog::{ReferenceCatalog, debug_text},
    *,
};
use crate::{CoordinateEntry, ServiceInstance, Topic};

pub(super) const NODES: [&str; 7] = ["n1", "N1", "n2", "n3", "N3", "a.N1", "b.a.n1"];
const NODE_IDS: [&str; 6] = ["", "", "aa-1", "AA-1", "ab-2", "bb-3"];
pub(super) const ADDRESSES: [&str; 4] = ["10.0.0.1", "10.0.0.2", "fd00::1", "host.example"];
const SERVICE_IDS: [&str; 4] = ["i1", "I1", "i2", "i3"];
pub(super) const SERVICES: [&str; 5] = ["web", "Web", "db", "a.DB", "consul"];
const CHECKS: [&str; 4] = ["serfHealth", "c1", "C1", "c2"];
const STATUSES: [&str; 6] = ["passing", "passing", "warning", "critical", "", "odd"];

fn service() -> impl Strategy<Value = Service> {
    let meta = prop_oneof![9 => Just(vec![]), 1 => Just(vec![("", "")]), 2 => Just(vec![("k", "v")])];
    let address = prop_oneof![2 => Just(""), 1 => select(&ADDRESSES[..])];
    (select(&SERVICE_IDS[..]), select(&SERVICES[..]), vec(select(&["a", "b", "c"][..]), 0..3), address, meta).prop_map(
        |(id, name, tags, address, meta)| Service {
            id: id.into(),
            name: name.into(),
            tags: tags.into_iter().map(Into::into).collect(),
            address: address.into(),
            meta: pairs(&meta).into_iter().collect(),
            ..Service::default()
        },
    )
}

fn check() -> impl Strategy<Value = Check> {
    let service_id = prop_oneof![1 => Just(""), 2 => select(&SERVICE_IDS[..])];
    (select(&CHECKS[..]), service_id, select(&STATUSES[..]), 0..2).prop_map(|(id, service_id, status, output)| Check {
        id: id.into(),
        service_id: service_id.into(),
        status: if status.is_empty() { HealthStatus::default() } else { HealthStatus::from(status) },
        output: format!("{output}"),
        ..Check::default()
    })
}

fn coordinate_entry() -> impl Strategy<Value = CoordinateEntry> {
    (select(&NODES[..]), select(&["", "", "s"][..]), 0..3u8).prop_map(|(node, segment, height)| {
        let coordinate = Coordinate { height: f64::from(height), ..Coordinate::default() };
        CoordinateEntry { node: node.into(), segment: segment.into(), coordinate }
    })
}

pub(super) fn command() -> impl Strategy<Value = Command> {
    let meta = select(vec![vec![], vec![("rack", "1")], vec![("rack", "2")]]);
    let register = (
        (select(&NODES[..]), select(&NODE_IDS[..]), select(&ADDRESSES[..]), meta, prop::bool::weighted(0.1)),
        prop::option::weighted(0.6, service()),
        vec(check(), 0..3),
    )
        .prop_map(|((name, id, address, meta, skip), service, checks)| {
            let base = Registration { skip_node_update: skip, service, checks, ..node(name, address) };
            Command::Register(base.id(id).meta(&meta))
        });
    let service_id = prop_oneof![1 => Just(""), 1 => select(&SERVICE_IDS[..])];
    let check_id = prop_oneof![1 => Just(""), 1 => select(&CHECKS[..])];
    let deregister = (select(&NODES[..]), service_id, check_id).prop_map(|(node, service_id, check_id)| {
        let (node, service_id, check_id) = (node.into(), service_id.into(), check_id.into());
        Command::Deregister(Deregistration { node, service_id, check_id, ..Deregistration::default() })
    });
    prop_oneof![8 => register, 2 => deregister, 1 => vec(coordinate_entry(), 1..3).prop_map(Command::UpdateCoordinates)]
}

fn topics() -> Vec<Topic> {
    let mut topics =
        vec![Topic::Catalog, Topic::Nodes, Topic::Services, Topic::Instances, Topic::Checks, Topic::Coordinates];
    for name in ["n1", "N2", "n3", "never"] {
        topics.extend([Topic::Node(name.into()), Topic::NodeServices(name.into()), Topic::NodeChecks(name.into())]);
    }
    for name in ["Web", "db", "consul", "never"] {
        topics.extend([Topic::Service(name.into()), Topic::ServiceChecks(name.into())]);
    }
    topics.extend(
        ["passing", "warning", "critical", "odd"].map(|status| Topic::ChecksInState(HealthStatus::from(status))),
    );
    topics
}

/// The state's result for the read that pairs with a topic, and its index. The text has the format of the reference catalog.
fn answer(state: &CatalogState, reference: &ReferenceCatalog, topic: &Topic) -> (u64, String) {
    match topic {
        Topic::Catalog => {
            let found = state.node_dump();
            let parts = found.value.iter().map(|entry| (&entry.node, &entry.services, &entry.checks));
            (found.index, debug_text(&parts.collect::<Vec<_>>()))
        }
        Topic::Nodes => {
            let found = state.nodes();
            (found.index, debug_text(&found.value))
        }
        Topic::Node(name) => {
            let found = state.node(name);
            (found.index, debug_text(&found.value.as_ref().map(|entry| (&entry.node, &entry.services, &entry.checks))))
        }
        Topic::NodeServices(name) => {
            let found = state.node_services(name);
            (found.index, debug_text(&found.value.as_ref().map(|entry| (&entry.node, &entry.services))))
        }
        Topic::NodeChecks(name) => {
            let found = state.node_checks(name);
            (found.index, debug_text(&state.node(name).value.map(|_| (found.value, reference.ids_on(name)))))
        }
        Topic::Services => {
            assert_eq!(debug_text(&state.services(&[]).value), debug_text(&reference.list(&[])));
            // The names have no index of their own.
            (0, debug_text(&Vec::from_iter(state.service_names.iter())))
        }
        Topic::Instances => {
            for rack in ["1", "2", "3"] {
                let meta = pairs(&[("rack", rack)]);
                assert_eq!(debug_text(&state.services(&meta).value), debug_text(&reference.list(&meta)));
            }
            // The index moves with more than the result shows.
            (state.services(&[]).index, reference.answer(topic))
        }
        Topic::Service(name) => {
            let found = state.service(name);
            let instances = found.value.map(|entry| {
                let parts = |instance: &Arc<ServiceInstance>| {
                    (instance.node.clone(), instance.service.clone(), instance.checks.parts().concat())
                };
                entry.instances.iter().map(parts).collect::<Vec<_>>()
            });
            (found.index, debug_text(&instances))
        }
        Topic::ServiceChecks(name) => {
            let found = state.service_checks(name);
            (found.index, debug_text(&(reference.ids_of(name), found.value)))
        }
        Topic::Checks => {
            let found = state.checks_in_state(None);
            (found.index, debug_text(&(found.value, reference.answer(&Topic::Instances))))
        }
        Topic::Coordinates => {
            let found = state.coordinates();
            (found.index, debug_text(&found.value))
        }
        Topic::ChecksInState(status) => {
            let found = state.checks_in_state(Some(status));
            (found.index, debug_text(&(found.value, reference.answer(&Topic::Instances))))
        }
        _ => unreachable!("no query here is paired with it"),
    }
}

/// Compares the lookups that DNS uses.
fn assert_lookups(state: &CatalogState, reference: &ReferenceCatalog) {
    let mut nodes: Vec<_> = reference.nodes.iter().collect();
    nodes.sort_by_key(|node| node.name.to_ascii_lowercase());
    for address in ADDRESSES.iter().filter_map(|address| address.parse::<IpAddr>().ok()) {
        let expected = nodes.iter().find(|node| node.address.parse() == Ok(address));
        assert_eq!(
            state.node_by_address(address).loaded().unwrap().map(|entry| &*entry.node),
            expected.map(|node| &**node)
        );
        let expected = ["a.db", "consul", "db", "web"]
            .iter()
            .flat_map(|name| reference.instances(name))
            .find_map(|(node, service, _)| (service.address.parse() == Ok(address)).then_some((node, service)));
        assert_eq!(
            state.instance_by_address(address).loaded().unwrap().map(|found| (&*found.node, &*found.service)),
            expected
        );
    }
    for id in ["aa-1", "AB-2", "bb-3", "cc-4"] {
        let expected = nodes.iter().find(|node| node.id == id);
        assert_eq!(state.node_by_id(id).map(|entry| &*entry.node), expected.map(|node| &**node));
    }
    for name in ["a.db", "consul", "db", "web"] {
        let Some(entry) = state.stored_service(name) else { continue };
        let ids = |found: &Arc<ServiceInstance>| (found.node.name.clone(), found.service.id.clone());
        let expect = |keep: fn(&Check) -> bool| {
            let kept =
                reference.instances(name).into_iter().filter(|(_, _, checks)| checks.iter().all(|check| keep(check)));
            kept.map(|(node, service, _)| (node.name.clone(), service.id.clone())).collect::<Vec<_>>()
        };
        let non_critical = expect(|check| check.status != HealthStatus::Critical);
        assert_eq!(entry.non_critical().iter().map(ids).collect::<Vec<_>>(), non_critical);
        let passing = expect(|check| check.status == HealthStatus::Passing);
        assert_eq!(entry.passing().iter().map(ids).collect::<Vec<_>>(), passing);
        assert_eq!((entry.non_critical().len(), entry.passing().len()), (non_critical.len(), passing.len()));
        assert!(entry.passing().iter().all(|instance| instance.status == HealthStatus::Passing));
        for instance in &entry.instances {
            let own = Some(&*instance.service.address).filter(|address| !address.is_empty());
            let address = own.unwrap_or(&instance.node.address);
            assert_eq!(instance.address.ip(), address.parse().ok());
            assert_eq!(instance.node_address.ip(), instance.node.address.parse().ok());
        }
    }
}

/// Entries of untouched topics are shared with the previous version; those of touched ones have an empty reader cache.
fn assert_entries(before: &CatalogState, after: &CatalogState, changes: &ChangeSet) {
    for name in ["web", "db", "a.db", "consul"] {
        let (Some(old), Some(new)) = (before.stored_service(name), after.stored_service(name)) else {
            continue;
        };
        let touched =
            changes.contains(&Topic::Service(name.into())) || changes.contains(&Topic::ServiceChecks(name.into()));
        assert_eq!(!touched, Arc::ptr_eq(old, new), "service {name}");
        assert_eq!(touched, new.reader_cache.get().is_none(), "memo of service {name}");
    }
    for name in ["n1", "n2", "n3"] {
        let (Some(old), Some(new)) = (before.stored_node(name), after.stored_node(name)) else {
            continue;
        };
        let touched = changes.contains(&Topic::Node(name.into()));
        assert_eq!(!touched, Arc::ptr_eq(old, new), "node {name}");
        assert_eq!(touched, new.reader_cache.get().is_none(), "memo of node {name}");
    }
}

fn fill_reader_caches(state: &CatalogState) {
    for name in ["web", "db", "a.db", "consul"] {
        state.stored_service(name).into_iter().for_each(|entry| _ = entry.reader_cache.set(Arc::new(1)));
    }
    for name in ["n1", "n2", "n3"] {
        state.stored_node(name).into_iter().for_each(|entry| _ = entry.reader_cache.set(Arc::new(1)));
    }
}

fn run(commands: Vec<Command>) {
    let (mut log, mut reference) = (TestLog::default(), ReferenceCatalog::default());
    let topics = topics();
    let mut indexes: HashMap<&Topic, u64> = topics.iter().map(|topic| (topic, 1)).collect();
    // Starts above 1, the index that reads return before any change.
    log.index = 10;
    for command in commands {
        fill_reader_caches(&log.state);
        let (before, reference_before) = (log.state.clone(), reference.clone());
        let (outcome, changes) = log.apply(command.clone());
        let expected = reference.apply(log.index, &command);
        assert_eq!(outcome.as_ref().err(), expected.as_ref().err(), "{command:?}");
        let steps = expected.unwrap_or_default();
        for topic in &topics {
            let (was, is) = (reference_before.answer(topic), reference.answer(topic));
            let woken = changes.contains(topic);
            assert!(woken || was == is, "missed: {topic:?} {command:?}\nwas {was}\nis {is}");
            // A command that changes something and changes it back (a node renamed to another's name) may wake all the same.
            let touched = steps.iter().any(|step| step.answer(topic) != was);
            assert!(touched || !woken, "woken for nothing: {topic:?} {command:?}\nis {is}");
            if woken {
                indexes.insert(topic, log.index);
            }
            let index = if *topic == Topic::Services { 0 } else { indexes[topic] };
            assert_eq!(answer(&log.state, &reference, topic), (index, is), "{topic:?} {command:?}");
            assert_eq!(answer(&before, &reference_before, topic).1, was, "older versions stay: {topic:?} {command:?}");
        }
        assert_lookups(&log.state, &reference);
        assert_entries(&before, &log.state, &changes);
    }
    let restored = CatalogState::from_records(log.state.records()).expect("its own records");
    assert!(restored == log.state, "restored: {restored:#?}\noriginal: {:#?}", log.state);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: small_or_full(30, 150), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn results_and_wakes_match_the_reference_catalog(commands in vec(command(), 1..40)) {
        run(commands);
    }
}
