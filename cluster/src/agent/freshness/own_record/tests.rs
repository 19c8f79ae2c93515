//! The record for each kind of change, and its limits.

use std::sync::Arc;

use usher_catalog::unreported::InstanceHealth::{Critical, Gone, Passing};
use usher_model::{Check, HealthStatus, SERF_HEALTH};

use super::*;

const MAX_RECORD_BYTES: usize = 760;
const MAX_LOSSES: usize = MAX_RECORD_BYTES / ChecksumList::ITEM_BYTES;

/// A node with instances of `db`, each with its ID, port, tag and health.
fn node(instances: &[(&str, i64, &str, InstanceHealth)]) -> NodeEntry {
    let services = instances.iter().map(|(id, port, tag, _)| {
        let tags = vec![(*tag).to_owned()];
        Arc::new(Service { id: (*id).into(), name: "db".into(), port: *port, tags, ..Service::default() })
    });
    let checks = instances.iter().filter(|(.., health)| *health != Passing).map(|(id, ..)| {
        let check = Check { id: (*id).into(), service_id: (*id).into(), ..Check::default() };
        Arc::new(Check { status: HealthStatus::Critical, ..check })
    });
    NodeEntry::new(Arc::default(), services, checks)
}

fn copied(entry: NodeEntry) -> ReportedNode {
    ReportedNode { copied: Some(Arc::new(entry)), ..ReportedNode::default() }
}

fn record_after(published: &HostRecord, own: &NodeEntry, reported: &ReportedNode) -> HostRecord {
    InstanceComparisons::new(own, reported).into_record(published, MAX_RECORD_BYTES)
}

fn record(own: &NodeEntry, reported: &ReportedNode) -> HostRecord {
    record_after(&HostRecord::default(), own, reported)
}

fn health_in(record: &HostRecord, id: &str) -> Option<InstanceHealth> {
    record.states.get(&NameChecksum::of(id)).map(|state| state.health)
}

#[test]
fn every_instance_that_differs_has_a_state() {
    let unchanged = [("same", 1, "a", Passing), ("failed", 1, "a", Critical)];
    let before = ["gone", "moved", "retagged", "failing"].map(|id| (id, 1, "a", Passing));
    let reported = copied(node(&[&before[..], &unchanged, &[("recovered", 1, "a", Critical)]].concat()));
    let after = [
        ("moved", 2, "a", Passing),
        ("retagged", 1, "b", Passing),
        ("failing", 1, "a", Critical),
        ("recovered", 1, "a", Passing),
        ("new", 1, "a", Passing),
    ];
    let record = record(&node(&[&after[..], &unchanged].concat()), &reported);
    for (id, health) in [
        ("same", None),
        ("failed", None),
        ("gone", Some(Gone)),
        ("moved", Some(Passing)),
        ("retagged", Some(Passing)),
        ("failing", Some(Critical)),
        ("recovered", Some(Passing)),
        ("new", Some(Passing)),
    ] {
        assert_eq!(health_in(&record, id), health, "{id}");
    }
    assert_eq!(record.unusable, ChecksumList::default());
}

#[test]
fn an_instance_stays_in_the_record_when_the_catalog_agrees_again() {
    let passing = node(&[("a", 1, "", Passing), ("b", 1, "", Passing)]);
    let first = record(&node(&[("a", 1, "", Critical)]), &copied(passing));
    let own = node(&[("a", 1, "", Passing)]);
    let reported = copied(own.clone());
    assert!(!InstanceComparisons::new(&own, &reported).has_differences());
    let second = record_after(&first, &own, &reported);
    assert_eq!(["a", "b"].map(|id| health_in(&second, id)), [Some(Passing), Some(Gone)]);
}

#[test]
fn draining_is_a_difference_and_tags_that_the_catalog_decides_are_none() {
    let with = |service| NodeEntry::new(Arc::default(), [Arc::new(service)], []);
    let known = Service { id: "a".into(), enable_tag_override: true, ..Service::default() };
    let reported = copied(with(known.clone()));
    let differs = |service| InstanceComparisons::new(&with(service), &reported).has_differences();
    assert!(differs(Service { draining: true, ..known.clone() }));
    assert!(!differs(Service { tags: vec!["own".to_owned()], ..known }));
}

#[test]
fn writes_count_before_the_copy_has_them() {
    let written = node(&[("gone", 1, "a", Passing), ("same", 1, "a", Passing)]).services.iter().cloned().collect();
    let record = record(&node(&[("same", 1, "a", Passing)]), &ReportedNode { written, ..copied(node(&[])) });
    assert_eq!(["gone", "same"].map(|id| health_in(&record, id)), [Some(Gone), None]);
}

#[test]
fn after_a_start_without_servers_every_instance_has_a_state() {
    let own = node(&[("a", 1, "", Passing)]);
    let before_start = own.services.iter().cloned().collect();
    let record = record(&own, &ReportedNode { before_start, ..ReportedNode::default() });
    assert_eq!(health_in(&record, "a"), Some(Passing));
}

#[test]
fn a_host_that_the_catalog_has_as_failed_gives_every_state() {
    let own = node(&[("a", 1, "", Passing)]);
    let failed = Arc::new(Check { id: SERF_HEALTH.into(), status: HealthStatus::Critical, ..Check::default() });
    let reported = copied(NodeEntry::new(Arc::default(), own.services.iter().cloned(), [failed]));
    assert_eq!(health_in(&record(&own, &reported), "a"), Some(Passing));
}

#[test]
fn only_the_id_of_the_servers_own_service_is_left_out() {
    let listed = |id| health_in(&record(&node(&[]), &copied(node(&[(id, 1, "a", Passing)]))), id);
    assert_eq!(["consul", "Consul"].map(listed), [None, Some(Gone)]);
}

#[test]
fn past_the_limit_removals_come_first() {
    for failures in [0, 20, MAX_LOSSES, 300] {
        let ids: Vec<String> = (0..failures + 300).map(|number| format!("i{number}")).collect();
        let with = |first, others| {
            let health = |rank| if rank < failures { first } else { others };
            node(&Vec::from_iter(ids.iter().enumerate().map(|(rank, id)| (id.as_str(), 1, "a", health(rank)))))
        };
        let reported = copied(with(Passing, Critical));
        let record = record(&with(Critical, Passing), &reported);
        assert!(record.to_tags().iter().flatten().map(String::len).sum::<usize>() <= MAX_RECORD_BYTES);
        let services = &reported.copied.as_ref().unwrap().services;
        let removals = services.iter().filter(|service| record.loss(service).is_some()).count();
        let has_returns = record.states.values().any(|state| state.health == Passing);
        assert!(removals >= failures.min(MAX_LOSSES), "{removals} of {failures}");
        assert_eq!(has_returns, failures < MAX_LOSSES);
    }
}

#[test]
fn a_record_fits_any_room() {
    let ids: Vec<String> = (0..100).map(|number| format!("i{number}")).collect();
    let all = |health| node(&Vec::from_iter(ids.iter().map(|id| (id.as_str(), 1, "a", health))));
    let (own, reported) = (all(Critical), copied(all(Passing)));
    for room in (0..MAX_RECORD_BYTES).step_by(7) {
        let record = InstanceComparisons::new(&own, &reported).into_record(&HostRecord::default(), room);
        assert!(record.to_tags().iter().flatten().map(String::len).sum::<usize>() <= room, "{room}");
    }
}

#[test]
fn a_flapping_check_causes_one_update_a_second() {
    let records = [Critical, Passing].map(|health| record(&node(&[("a", 1, "", health)]), &ReportedNode::default()));
    let (mut own, start) = (OwnRecord::default(), Instant::now());
    let mut flap = |step: u8, is_urgent| {
        let now = start + Duration::from_millis(200) * step.into();
        own.update(records[usize::from(step % 2)].clone(), is_urgent, now)
    };
    let updates: Vec<u8> = (0..=10).filter(|step| flap(*step, false)).collect();
    assert_eq!(updates, [0, 5, 10]);
    assert!(flap(11, true));
}
