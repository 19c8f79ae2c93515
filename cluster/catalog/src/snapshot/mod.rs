//! Snapshots: all that a state holds, as a sequence of records, and the state of such a sequence. Raft and users keep them,
//! and a restore sends them through the log.
//!
//! ```text
//!   CatalogState::records ─► SnapshotRecord, … ─► StateBuilder::add, … ─► finish ─► CatalogState
//!                                └─ piece: compressed, for a restore ─► staging ─┘
//! ```
//!
//! A node comes before its instances, and these before their checks. The tables' own indexes come last, so that a
//! truncated sequence is detected. Derived data (instances with aggregated health, tables of addresses and ids) is not
//! recorded but rebuilt.

mod builder;
mod error;
mod piece;
mod staging;

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use usher_model::{Check, FoldedName, Node, NodeName, Service};
use uuid::Uuid;

use self::builder::{StateBuilder, refuse_second};
pub use self::{
    error::RestoreError,
    piece::{PIECE_BYTES, SnapshotPiece, SnapshotPieceError},
};
use super::{
    acl::AclRecord,
    autopilot::StoredAutopilotConfig,
    entry::NodeEntry,
    fail_open::FailOpenRule,
    index_offset::IndexOffset,
    kv::KvPair,
    node_coordinates::CoordinateEntry,
    prepared_query::PreparedQuery,
    rotation::RotationTable,
    session::{LockDelay, Session},
    signing_keys::SigningKeys,
    staged_restore::StagedRestore,
    state::{CatalogState, sorted_by_name},
    table_indexes::TableIndexes,
    tombstones::Tombstone,
    traffic::TrafficRule,
};

/// One record of a snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SnapshotRecord {
    Node {
        node: Arc<Node>,
        /// Index of the last change to the node or its instances, without their checks.
        index: u64,
        /// Index of the last change to its checks.
        checks_index: u64,
    },
    Service {
        node: NodeName,
        service: Arc<Service>,
    },
    Check(Arc<Check>),
    ServiceIndexes {
        name: FoldedName,
        /// Index of the last change to any instance, its node or its health.
        index: u64,
        /// Index of the last change to the instances' own checks.
        checks_index: u64,
    },
    GoneNode {
        name: FoldedName,
        index: u64,
        /// Highest index of the forgotten removals between this name and the next.
        #[serde(default, skip_serializing_if = "is_default")]
        gap: u64,
    },
    /// The restart grace of a node whose agent has announced its stop.
    AnnouncedStop {
        node: FoldedName,
        grace: Duration,
    },
    /// A service without instances, whose last one was removed.
    GoneService {
        name: FoldedName,
        index: u64,
        #[serde(default, skip_serializing_if = "is_default")]
        gap: u64,
    },
    Autopilot(StoredAutopilotConfig),
    Key(Arc<KvPair>),
    GoneKey {
        name: Arc<str>,
        index: u64,
        #[serde(default, skip_serializing_if = "is_default")]
        gap: u64,
    },
    Session(Arc<Session>),
    LockDelay {
        key: Arc<str>,
        delay: LockDelay,
    },
    /// Offset between log indexes and client indexes, if there is one.
    #[serde(rename = "Clock")]
    IndexOffset(IndexOffset),
    /// Id of a restore in progress.
    Restoring(Uuid),
    /// An encoded piece of that restore.
    Staged(#[serde(with = "usher_model::binary")] Arc<[u8]>),
    Query(Arc<PreparedQuery>),
    #[serde(rename = "Located")]
    Coordinate(Arc<CoordinateEntry>),
    /// An entry of access control.
    Access(AclRecord),
    Signing(Arc<SigningKeys>),
    FailOpen(FailOpenRule),
    Traffic(TrafficRule),
    Rotations(Arc<RotationTable>),
    /// The indexes of the tables. Always the last record.
    Indexes {
        /// Indexes of whole-table queries.
        lists: TableIndexes,
        /// These three are part of the format, which requires them, and are not read.
        unknown_node: u64,
        unknown_service: u64,
        #[serde(default)]
        unknown_key: u64,
        /// Index at which the last session ended.
        #[serde(default)]
        ended_session: u64,
        /// Index at which the last prepared query was removed.
        #[serde(default)]
        removed_query: u64,
        #[serde(default, skip_serializing_if = "is_default")]
        sweeps: Box<SweepCursors>,
    },
}

/// The names at which the tables of removals continue to forget.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SweepCursors {
    nodes: Option<FoldedName>,
    services: Option<FoldedName>,
    keys: Option<Arc<str>>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl CatalogState {
    /// The whole state as records.
    pub fn records(&self) -> impl Iterator<Item = SnapshotRecord> + '_ {
        let Self {
            nodes,
            services,
            node_tombstones,
            service_tombstones,
            autopilot,
            sessions,
            kv,
            index_offset,
            staged_restore,
            prepared_queries,
            coordinates,
            announced_stops,
            acl,
            signing_keys,
            fail_open,
            traffic,
            rotations,
            table_indexes,
            // These follow from nodes and services.
            service_names: _,
            node_ids: _,
            node_ancestors: _,
            service_ancestors: _,
            node_addresses: _,
            instance_addresses: _,
            failing_checks: _,
            leases: _,
            // A partial state is not recorded, and a snapshot has its index beside the records.
            subscribed: _,
            applied_index: _,
        } = self;
        let service_indexes = sorted_by_name(services).into_iter().map(|(name, entry)| {
            SnapshotRecord::ServiceIndexes { name: name.clone(), index: entry.index, checks_index: entry.checks_index }
        });
        let gone_nodes = node_tombstones.iter().map(|(name, Tombstone { index, gap })| SnapshotRecord::GoneNode {
            name,
            index,
            gap,
        });
        let gone_services = service_tombstones
            .iter()
            .map(|(name, Tombstone { index, gap })| SnapshotRecord::GoneService { name, index, gap });
        let delays = sessions
            .lock_delays()
            .iter()
            .map(|(key, delay)| SnapshotRecord::LockDelay { key: key.clone(), delay: *delay });
        let gone_keys =
            kv.tombstones.iter().map(|(name, Tombstone { index, gap })| SnapshotRecord::GoneKey { name, index, gap });
        let restoring = staged_restore.iter().flat_map(|staged| {
            let pieces = staged.packed_pieces().cloned().map(SnapshotRecord::Staged);
            [SnapshotRecord::Restoring(staged.id())].into_iter().chain(pieces)
        });
        let coordinates = sorted_by_name(coordinates).into_iter().flat_map(|(_, entries)| entries.iter().cloned());
        let stops = sorted_by_name(announced_stops)
            .into_iter()
            .map(|(node, grace)| SnapshotRecord::AnnouncedStop { node: node.clone(), grace: *grace });
        let last = SnapshotRecord::Indexes {
            lists: table_indexes.clone(),
            unknown_node: 0,
            unknown_service: 0,
            unknown_key: 0,
            ended_session: sessions.last_end_index,
            removed_query: prepared_queries.last_removal_index,
            sweeps: Box::new(SweepCursors {
                nodes: node_tombstones.cursor.clone(),
                services: service_tombstones.cursor.clone(),
                keys: kv.tombstones.cursor.clone(),
            }),
        };
        sorted_by_name(nodes)
            .into_iter()
            .flat_map(|(_, entry)| node_records(entry))
            .chain(service_indexes)
            .chain(stops)
            .chain(gone_nodes)
            .chain(gone_services)
            .chain((autopilot.modify_index > 0).then(|| SnapshotRecord::Autopilot(autopilot.clone())))
            .chain(sessions.all().values().cloned().map(SnapshotRecord::Session))
            .chain(delays)
            .chain(kv.with_prefix("").cloned().map(SnapshotRecord::Key))
            .chain(gone_keys)
            .chain((*index_offset != IndexOffset::default()).then(|| SnapshotRecord::IndexOffset(index_offset.clone())))
            .chain(restoring)
            .chain(prepared_queries.all().cloned().map(SnapshotRecord::Query))
            .chain(coordinates.map(SnapshotRecord::Coordinate))
            .chain(acl.records().into_iter().map(SnapshotRecord::Access))
            .chain((signing_keys.index > 0).then(|| SnapshotRecord::Signing(signing_keys.clone())))
            .chain(fail_open.rules().cloned().map(SnapshotRecord::FailOpen))
            .chain(traffic.rules().cloned().map(SnapshotRecord::Traffic))
            .chain((**rotations != RotationTable::default()).then(|| SnapshotRecord::Rotations(rotations.clone())))
            .chain([last])
    }

    /// The state that [`CatalogState::records`] recorded, with all indexes.
    pub fn from_records(records: impl IntoIterator<Item = SnapshotRecord>) -> Result<Self, RestoreError> {
        let mut builder = StateBuilder::default();
        for record in records {
            builder.add(record)?;
        }
        builder.finish()
    }
}

impl StateBuilder {
    /// Adds a record of the state.
    fn add(&mut self, record: SnapshotRecord) -> Result<(), RestoreError> {
        if self.is_complete {
            return Err(RestoreError::AfterLast);
        }
        let state = &mut self.state;
        match record {
            SnapshotRecord::Node { node, index, checks_index } => self.add_node(node, index, checks_index)?,
            SnapshotRecord::Service { node, service } => self.add_service(&node, service)?,
            SnapshotRecord::Check(check) => self.add_check(check)?,
            SnapshotRecord::ServiceIndexes { name, index, checks_index } => {
                let known = self.service_indexes.insert(name.clone(), (index, checks_index));
                refuse_second(known.is_some(), &format!("indexes of service {name:?}"))?;
            }
            SnapshotRecord::GoneNode { name, index, gap } => state.node_tombstones.restore(name, index, gap),
            SnapshotRecord::AnnouncedStop { node, grace } => {
                let what = format!("the stop of node {node:?}");
                refuse_second(state.announced_stops.insert(node, grace).is_some(), &what)?;
            }
            SnapshotRecord::GoneService { name, index, gap } => state.service_tombstones.restore(name, index, gap),
            SnapshotRecord::Autopilot(autopilot) => {
                refuse_second(state.autopilot.modify_index > 0, "the settings of autopilot")?;
                state.autopilot = autopilot;
            }
            SnapshotRecord::Key(pair) => self.add_key(pair)?,
            SnapshotRecord::GoneKey { name, index, gap } => state.kv.tombstones.restore(name, index, gap),
            SnapshotRecord::Session(session) => {
                refuse_second(state.sessions.get(&session.id).is_some(), &format!("session {}", session.id))?;
                state.sessions.put(session);
            }
            SnapshotRecord::LockDelay { key, delay } => state.sessions.delay_lock(key, delay),
            SnapshotRecord::IndexOffset(offset) => {
                refuse_second(state.index_offset != IndexOffset::default(), "the clock")?;
                state.index_offset = offset;
            }
            SnapshotRecord::Restoring(restore) => {
                refuse_second(state.staged_restore.is_some(), "a snapshot that is being restored")?;
                state.staged_restore = Some(StagedRestore::new(restore));
            }
            SnapshotRecord::Staged(packed) => match &mut state.staged_restore {
                Some(staged) => staged.add_packed_piece(packed).map_err(RestoreError::Staged)?,
                None => return Err(RestoreError::Staged("unknown item".to_owned())),
            },
            SnapshotRecord::Query(query) => self.add_query(query)?,
            SnapshotRecord::Coordinate(entry) => self.add_coordinate(entry)?,
            SnapshotRecord::Access(record) => {
                Arc::make_mut(&mut state.acl).add_record(record).map_err(RestoreError::Duplicate)?;
            }
            SnapshotRecord::Signing(keys) => {
                refuse_second(state.signing_keys.index > 0, "the keys that DNS answers are signed with")?;
                state.signing_keys = keys;
            }
            SnapshotRecord::FailOpen(rule) => {
                let what = format!("the fail-open rule {:?}", rule.pattern);
                refuse_second(state.fail_open.put(rule).is_some(), &what)?;
            }
            SnapshotRecord::Traffic(rule) => {
                let what = format!("the traffic rule {:?}", rule.pattern);
                refuse_second(state.traffic.put(rule).is_some(), &what)?;
            }
            SnapshotRecord::Rotations(rotations) => state.rotations = rotations,
            SnapshotRecord::Indexes { lists, ended_session, removed_query, sweeps, .. } => {
                state.node_tombstones.cursor = sweeps.nodes;
                state.service_tombstones.cursor = sweeps.services;
                state.kv.tombstones.cursor = sweeps.keys;
                state.sessions.last_end_index = ended_session;
                state.prepared_queries.last_removal_index = removed_query;
                state.table_indexes = lists;
                self.is_complete = true;
            }
        }
        Ok(())
    }
}

fn node_records(entry: &NodeEntry) -> impl Iterator<Item = SnapshotRecord> + '_ {
    let node = SnapshotRecord::Node { node: entry.node.clone(), index: entry.index, checks_index: entry.checks_index };
    let services = entry
        .services
        .iter()
        .map(|service| SnapshotRecord::Service { node: entry.node.name.clone(), service: service.clone() });
    let checks = entry.checks.iter().map(|check| SnapshotRecord::Check(check.clone()));
    [node].into_iter().chain(services).chain(checks)
}

impl SnapshotRecord {
    /// Name of the record's type.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Node { .. } => "Node",
            Self::Service { .. } => "Service",
            Self::Check(_) => "Check",
            Self::ServiceIndexes { .. } => "ServiceIndexes",
            Self::GoneNode { .. } => "GoneNode",
            Self::AnnouncedStop { .. } => "AnnouncedStop",
            Self::GoneService { .. } => "GoneService",
            Self::Autopilot(_) => "Autopilot",
            Self::Key(_) => "Key",
            Self::GoneKey { .. } => "GoneKey",
            Self::Session(_) => "Session",
            Self::LockDelay { .. } => "LockDelay",
            Self::IndexOffset(_) => "Clock",
            Self::Restoring(_) => "Restoring",
            Self::Staged(_) => "Staged",
            Self::Query(_) => "Query",
            Self::Coordinate(_) => "Located",
            Self::Access(AclRecord::Policy(_)) => "Policy",
            Self::Access(AclRecord::Role(_)) => "Role",
            Self::Access(AclRecord::Token(_)) => "Token",
            Self::Access(AclRecord::Method(_)) => "AuthMethod",
            Self::Access(AclRecord::Binding(_)) => "BindingRule",
            Self::Access(AclRecord::Meta { .. }) => "Standing",
            Self::Signing(_) => "SigningKeys",
            Self::FailOpen(_) => "FailOpenRule",
            Self::Traffic(_) => "TrafficRule",
            Self::Rotations(_) => "Rotations",
            Self::Indexes { .. } => "Indexes",
        }
    }
}
