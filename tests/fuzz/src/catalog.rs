//! Uses what was parsed: applies it to a catalog, which must remain one that a server can start from.

use std::sync::{Arc, LazyLock};

use serde::Serialize;
use usher_catalog::{
    CatalogState, ChangeSet, SnapshotRecord,
    command::{Command, Registration},
    restore::{RestoreStep, SnapshotPiece},
    virtual_node::VirtualNode,
};
use usher_model::{Check, HealthStatus, Service, msgpack};
use uuid::Uuid;

/// The nodes `n1` and `n2` with the service `web`, and the node of Eureka's instances.
pub(crate) static SMALL_CATALOG: LazyLock<CatalogState> = LazyLock::new(|| {
    let node = |name: &str, address: &str| Registration {
        node: name.into(),
        address: address.into(),
        datacenter: "dc1".into(),
        ..Registration::default()
    };
    let with_web = |registration, port, status| {
        let (tags, meta) = (vec!["v1".into()], [("env".into(), "prod".into())].into());
        let service = Service { id: "web".into(), name: "web".into(), port, tags, meta, ..Service::default() };
        let check = Check { id: "alive".into(), service_id: "web".into(), status, ..Check::default() };
        Registration { service: Some(service), checks: vec![check], ..registration }
    };
    let registrations = [
        with_web(node("n1", "10.0.0.1"), 80, HealthStatus::Passing),
        with_web(node("n2", "2001:db8::2"), 443, HealthStatus::Critical),
        node(VirtualNode::EUREKA.name(), VirtualNode::ADDRESS),
    ];
    let mut state = CatalogState::default();
    for (index, registration) in (1..).zip(registrations) {
        state.apply(index, Command::Register(registration), &mut ChangeSet::default()).unwrap();
        state.set_applied_index(index);
    }
    state
});

/// The small catalog after these commands.
pub(crate) fn apply(commands: impl IntoIterator<Item = Command>) -> CatalogState {
    let (mut state, mut has_changed) = (SMALL_CATALOG.clone(), false);
    for (index, command) in (state.applied_index() + 1..).zip(commands) {
        has_changed |= state.apply(index, command, &mut ChangeSet::default()).is_ok();
        state.set_applied_index(index);
    }
    if has_changed {
        check_snapshot(&state);
    }
    state
}

/// Restores a snapshot into the small catalog.
pub(crate) fn restore(pieces: Vec<Arc<SnapshotPiece>>, index: u64) {
    let restore = Uuid::max();
    let checksum = pieces.iter().fold(0, |checksum, piece| piece.extend_checksum(checksum));
    let count = pieces.len() as u64;
    let finish =
        RestoreStep::Finish { restore, pieces: count, checksum, index, keeps_members: true, wants_notes: true };
    let pieces = (0..).zip(pieces).map(|(number, piece)| RestoreStep::Piece { restore, number, piece });
    apply([RestoreStep::Begin { restore }].into_iter().chain(pieces).chain([finish]).map(Command::Restore));
}

/// Asserts that a snapshot of the state opens, and is written again as it was.
pub(crate) fn check_snapshot(state: &CatalogState) {
    let records: Vec<SnapshotRecord> = state.records().collect();
    let written = encoded(&records);
    let read: Vec<SnapshotRecord> = msgpack::decode(&written).expect("the records of a snapshot can be read");
    let opened = CatalogState::from_records(read).expect("a snapshot opens");
    let again: Vec<SnapshotRecord> = opened.records().collect();
    // By their bytes, since a coordinate that is not a number is not equal to itself.
    assert!(encoded(&again) == written, "{records:?} became {again:?}");
    state.resolve_stored_query("web");
}

/// A value in MessagePack.
pub(crate) fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    msgpack::encode(&mut bytes, value).unwrap();
    bytes
}
