//! Tests that invalid sequences of records are refused, and that removed names keep their indexes.

use usher_model::msgpack;

use super::*;
use crate::{RestoreError, SnapshotRecord};

fn records() -> Vec<SnapshotRecord> {
    let mut log = TestLog::default();
    log.register(node("gone", "10.0.0.9").service("g", "gone", &[]));
    log.deregister("gone", "", "");
    log.register(node("n1", "10.0.0.1").service("w", "web", &["a"]).check("c", "w", "critical"));
    log.state.records().collect()
}

fn position(records: &[SnapshotRecord], is: fn(&SnapshotRecord) -> bool) -> usize {
    records.iter().position(is).expect("recorded")
}

fn without(is: fn(&SnapshotRecord) -> bool) -> Result<CatalogState, RestoreError> {
    let mut records = records();
    records.remove(position(&records, is));
    CatalogState::from_records(records)
}

fn with_duplicate(is: fn(&SnapshotRecord) -> bool) -> Result<CatalogState, RestoreError> {
    let mut records = records();
    let at = position(&records, is);
    records.insert(at, records[at].clone());
    CatalogState::from_records(records)
}

const NODE: fn(&SnapshotRecord) -> bool = |record| matches!(record, SnapshotRecord::Node { .. });
const SERVICE: fn(&SnapshotRecord) -> bool = |record| matches!(record, SnapshotRecord::Service { .. });
const CHECK: fn(&SnapshotRecord) -> bool = |record| matches!(record, SnapshotRecord::Check(_));
const INDEXES: fn(&SnapshotRecord) -> bool = |record| matches!(record, SnapshotRecord::ServiceIndexes { .. });
const LAST: fn(&SnapshotRecord) -> bool = |record| matches!(record, SnapshotRecord::Indexes { .. });

#[test]
fn invalid_records_are_refused() {
    let error_text = |outcome: Result<CatalogState, RestoreError>| outcome.expect_err("refused").to_string();
    let table = [
        (without(NODE), r#"service "w" is on node "n1", which has no earlier record"#),
        (without(SERVICE), r#"check "c" on node "n1" is of service "w", which has no earlier record"#),
        (without(INDEXES), r#"instances and indexes of service "web" do not match"#),
        (without(LAST), "the records end before their last one"),
        (with_duplicate(NODE), r#"recorded twice: node "n1""#),
        (with_duplicate(SERVICE), r#"recorded twice: service "w" on node "n1""#),
        (with_duplicate(CHECK), r#"recorded twice: check "c" on node "n1""#),
        (with_duplicate(INDEXES), r#"recorded twice: indexes of service "web""#),
        (with_duplicate(LAST), "there are records after the last one"),
    ];
    for (outcome, text) in table {
        assert_eq!(error_text(outcome), text);
    }
    let mut indexes_alone = records();
    indexes_alone.retain(|record| !SERVICE(record) && !CHECK(record));
    assert_eq!(CatalogState::from_records(indexes_alone), Err(RestoreError::ServiceIndexes("web".into())));
}

#[test]
fn removed_names_keep_their_index() {
    let state = CatalogState::from_records(records()).expect("its own records");
    assert_eq!((state.service("gone").index, state.node("gone").index), (2, 2));
    assert_eq!((state.service("never").index, state.node("never").index), (1, 1));
}

#[test]
fn the_floor_of_forgotten_names_is_recorded() {
    let mut log = TestLog::default();
    for number in 0..5000 {
        let name = format!("s{number}");
        log.register(node("n1", "10.0.0.1").service(&name, &name, &[]));
        log.deregister("n1", &name, "");
    }
    let restored = CatalogState::from_records(log.state.records()).expect("its own records");
    assert!(restored == log.state);
    assert!(restored.service("s0").index > 1);
}

/// Records as snapshots encode them.
#[test]
fn records_survive_their_encoding() {
    let decoded = records().into_iter().map(|record| {
        let mut bytes = Vec::new();
        msgpack::encode(&mut bytes, &record).expect("encoded");
        for length in 0..bytes.len() {
            assert!(msgpack::decode::<SnapshotRecord>(&bytes[..length]).is_err(), "{length} bytes of {record:?}");
        }
        msgpack::decode(&bytes).expect("decoded")
    });
    assert_eq!(decoded.collect::<Vec<SnapshotRecord>>(), records());
}
