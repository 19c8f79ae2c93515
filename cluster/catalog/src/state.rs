//! The value of the state machine: the tables, which versions share.
//!
//! Every table is a persistent map: a clone of the state shares all of it, and a change copies only the path to the
//! changed entry. `apply` writes the tables, `query` reads them.

use std::{net::IpAddr, sync::Arc, time::Duration};

use imbl::{HashMap, OrdMap, OrdSet};
use usher_model::{AnyCase, Check, FoldedName};

use super::{
    acl::AclTables,
    autopilot::StoredAutopilotConfig,
    entry::{NodeEntry, ServiceEntry},
    fail_open::FailOpenRule,
    index_offset::IndexOffset,
    kv::KvTable,
    name_ancestors::NameAncestors,
    node_coordinates::SegmentCoordinates,
    prepared_query::PreparedQueryTable,
    rotation::RotationTable,
    service_names::ServiceNames,
    service_rules::RuleTable,
    session::SessionTable,
    signing_keys::SigningKeys,
    staged_restore::{RestoreProgress, StagedRestore},
    subscription::SubscribedTables,
    table_indexes::TableIndexes,
    tombstones::Tombstones,
    traffic::TrafficRule,
};

/// One version of the catalog. A clone shares all tables.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CatalogState {
    pub(super) nodes: HashMap<FoldedName, Arc<NodeEntry>>,
    pub(super) services: HashMap<FoldedName, Arc<ServiceEntry>>,
    /// The names of `services`, for subscribers. Empty in a partial state.
    pub(super) service_names: ServiceNames,
    pub(super) node_ids: OrdMap<FoldedName, FoldedName>,
    /// The names above those of nodes.
    pub(super) node_ancestors: NameAncestors,
    /// The names above those of services.
    pub(super) service_ancestors: NameAncestors,
    pub(super) node_addresses: OrdSet<(IpAddr, FoldedName)>,
    /// Addresses that instances registered themselves: address, service, node, service id.
    pub(super) instance_addresses: OrdSet<(IpAddr, FoldedName, FoldedName, FoldedName)>,
    /// Checks that do not pass, by node and check id. They are few and queried most.
    pub(super) failing_checks: OrdMap<(FoldedName, FoldedName), Arc<Check>>,
    /// Lease checks, by [`super::lease::instance_key`].
    pub(super) leases: OrdMap<FoldedName, Arc<Check>>,
    pub(super) coordinates: HashMap<FoldedName, SegmentCoordinates>,
    /// The restart graces of the nodes whose agents have announced their stop. No query or subscription has them.
    pub(super) announced_stops: HashMap<FoldedName, Duration>,
    pub(super) node_tombstones: Tombstones<FoldedName>,
    pub(super) service_tombstones: Tombstones<FoldedName>,
    pub(super) table_indexes: TableIndexes,
    pub(super) autopilot: StoredAutopilotConfig,
    pub(super) kv: KvTable,
    pub(super) sessions: SessionTable,
    /// Maps log indexes to the indexes clients see.
    pub(super) index_offset: IndexOffset,
    /// The catalog that a restore is building, which will replace this one.
    pub(super) staged_restore: Option<StagedRestore>,
    pub(super) prepared_queries: PreparedQueryTable,
    pub(super) acl: Arc<AclTables>,
    pub(super) signing_keys: Arc<SigningKeys>,
    pub(super) fail_open: RuleTable<FailOpenRule>,
    pub(super) traffic: RuleTable<TrafficRule>,
    pub(super) rotations: Arc<RotationTable>,
    /// Data of a partial state; `None` for a complete one. A server's state is partial, and empty, until it knows the
    /// catalog.
    pub(super) subscribed: Option<Arc<SubscribedTables>>,
    pub(super) applied_index: AppliedIndex,
}

/// Index of the last log entry applied to a state. Comparisons ignore it: states with the same content are equal.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AppliedIndex(u64);

impl PartialEq for AppliedIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl CatalogState {
    /// Progress of the staged restore, if there is one.
    pub fn restore_progress(&self) -> Option<RestoreProgress> {
        self.staged_restore.as_ref().map(StagedRestore::progress)
    }

    /// Lower bound for the index of every read. After a restore all data counts as new, whatever clients read before.
    pub fn min_client_index(&self) -> u64 {
        self.index_offset.last_restore_index
    }

    /// Index of the last applied log entry, as clients see it.
    pub fn client_index(&self) -> u64 {
        self.index_offset.client_index(self.applied_index())
    }

    /// The catalog without data that is tied to this cluster and its log.
    #[must_use]
    pub fn portable(&self) -> Self {
        Self {
            index_offset: IndexOffset::default(),
            staged_restore: None,
            rotations: Arc::default(),
            announced_stops: HashMap::new(),
            ..self.clone()
        }
    }
}

impl CatalogState {
    /// The catalog without network coordinates, which drift in an idle cluster, too.
    #[must_use]
    pub fn without_coordinates(self) -> Self {
        Self {
            coordinates: HashMap::new(),
            table_indexes: TableIndexes { coordinates: 0, ..self.table_indexes },
            ..self
        }
    }

    /// Index of the last log entry applied; 0 for none.
    pub fn applied_index(&self) -> u64 {
        self.applied_index.0
    }

    /// Sets the index of the last log entry applied, whether or not that changed anything.
    pub fn set_applied_index(&mut self, index: u64) {
        self.applied_index = AppliedIndex(index);
    }

    /// The restart grace of a node whose agent has announced its stop, and has not returned.
    pub fn announced_stop(&self, node: &str) -> Option<Duration> {
        self.announced_stops.get(&AnyCase(node)).copied()
    }

    /// All of them, for comparison with a later version.
    pub fn announced_stops(&self) -> &HashMap<FoldedName, Duration> {
        &self.announced_stops
    }

    /// The settings of autopilot.
    pub fn autopilot(&self) -> &StoredAutopilotConfig {
        &self.autopilot
    }

    /// The replacements of the cluster's secrets. Pairs with `Topic::Rotation`.
    pub fn rotations(&self) -> &Arc<RotationTable> {
        &self.rotations
    }

    /// All nodes, ordered by name.
    pub(super) fn sorted_nodes(&self) -> impl Iterator<Item = &Arc<NodeEntry>> {
        sorted_by_name(&self.nodes).into_iter().map(|(_, entry)| entry)
    }

    /// All services with their folded names, ordered by these.
    pub(super) fn sorted_services(&self) -> impl Iterator<Item = (&FoldedName, &Arc<ServiceEntry>)> {
        sorted_by_name(&self.services).into_iter()
    }
}

/// A table's entries, ordered by name. Lookups are far more frequent than lists, so the tables are hash maps and lists
/// are sorted on demand.
pub(super) fn sorted_by_name<T>(table: &HashMap<FoldedName, T>) -> Vec<(&FoldedName, &T)> {
    let mut entries: Vec<_> = table.iter().collect();
    entries.sort_unstable_by_key(|(key, _)| *key);
    entries
}
