//! Builds a state from records, and checks that they belong together. Nodes and services come last, with all that follows
//! from them.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use usher_model::{Check, FoldedName, HealthStatus, Node, Service};

use super::error::RestoreError;
use crate::{
    entry::{NodeEntry, ServiceEntry, ServiceInstance},
    kv::KvPair,
    node_coordinates::{self, CoordinateEntry},
    prepared_query::PreparedQuery,
    state::CatalogState,
};

/// A node under construction, with its instances and checks by id.
struct NodeBuilder {
    node: Arc<Node>,
    services: BTreeMap<FoldedName, Arc<Service>>,
    checks: BTreeMap<FoldedName, Arc<Check>>,
    /// The tags that the checks of each instance share.
    tags: HashMap<FoldedName, Arc<[String]>>,
    index: u64,
    checks_index: u64,
}

/// Builds a state from records.
#[derive(Default)]
pub(super) struct StateBuilder {
    /// The state without nodes and services, which are added last.
    pub(super) state: CatalogState,
    nodes: BTreeMap<FoldedName, NodeBuilder>,
    pub(super) service_indexes: HashMap<FoldedName, (u64, u64)>,
    /// Whether the last record was added.
    pub(super) is_complete: bool,
}

/// Refuses a record of which there can be only one.
pub(super) fn refuse_second(is_recorded: bool, what: &str) -> Result<(), RestoreError> {
    if is_recorded { Err(RestoreError::Duplicate(what.to_owned())) } else { Ok(()) }
}

impl StateBuilder {
    pub(super) fn add_node(&mut self, node: Arc<Node>, index: u64, checks_index: u64) -> Result<(), RestoreError> {
        let name = node.name.folded();
        let duplicate = format!("node {:?}", node.name);
        let entry = NodeBuilder {
            node,
            services: BTreeMap::new(),
            checks: BTreeMap::new(),
            tags: HashMap::new(),
            index,
            checks_index,
        };
        refuse_second(self.nodes.insert(name, entry).is_some(), &duplicate)
    }

    pub(super) fn add_service(&mut self, node: &str, service: Arc<Service>) -> Result<(), RestoreError> {
        let Some(entry) = self.nodes.get_mut(&FoldedName::new(node)) else {
            let what = format!("service {:?}", service.id);
            return Err(RestoreError::UnknownNode { what, node: node.to_owned() });
        };
        match entry.services.insert(service.id.folded(), service) {
            None => Ok(()),
            Some(old) => Err(RestoreError::Duplicate(format!("service {:?} on node {node:?}", old.id))),
        }
    }

    pub(super) fn add_check(&mut self, mut check: Arc<Check>) -> Result<(), RestoreError> {
        let Some(entry) = self.nodes.get_mut(&check.node.folded()) else {
            let what = format!("check {:?}", check.id);
            return Err(RestoreError::UnknownNode { what, node: check.node.to_string() });
        };
        if !check.service_id.is_empty() && !entry.services.contains_key(&check.service_id.folded()) {
            let (check, node, service) = (check.id.clone(), check.node.clone(), check.service_id.clone());
            return Err(RestoreError::UnknownService {
                check: check.to_string(),
                node: node.to_string(),
                service: service.to_string(),
            });
        }
        if !check.service_tags.is_empty() {
            let shared = entry.tags.entry(check.service_id.folded()).or_insert_with(|| check.service_tags.clone());
            if !Arc::ptr_eq(shared, &check.service_tags) && *shared == check.service_tags {
                Arc::make_mut(&mut check).service_tags = shared.clone();
            }
        }
        match entry.checks.insert(check.id.folded(), check) {
            None => Ok(()),
            Some(old) => Err(RestoreError::Duplicate(format!("check {:?} on node {:?}", old.id, old.node))),
        }
    }

    pub(super) fn add_key(&mut self, pair: Arc<KvPair>) -> Result<(), RestoreError> {
        let CatalogState { kv, sessions, .. } = &mut self.state;
        if kv.get(&pair.key).is_some() {
            return Err(RestoreError::Duplicate(format!("key {:?}", pair.key)));
        }
        if let Some(session) = pair.session {
            if sessions.get(&session).is_none() {
                return Err(RestoreError::UnknownSession { key: pair.key.to_string(), session });
            }
            sessions.change_lock_holder(&pair.key, None, Some(session));
        }
        kv.put(pair);
        Ok(())
    }

    pub(super) fn add_query(&mut self, query: Arc<PreparedQuery>) -> Result<(), RestoreError> {
        if let Some(session) = query.session.filter(|session| self.state.sessions.get(session).is_none()) {
            let text = format!("{} is bound to session {session}, which has no earlier record", query.id);
            return Err(RestoreError::Query(text));
        }
        self.state.prepared_queries.add_restored(query).map_err(RestoreError::Query)
    }

    pub(super) fn add_coordinate(&mut self, entry: Arc<CoordinateEntry>) -> Result<(), RestoreError> {
        let node = entry.node.folded();
        if !self.nodes.contains_key(&node) {
            return Err(RestoreError::UnknownNode { what: "a coordinate".to_owned(), node: entry.node.to_string() });
        }
        let known = self.state.coordinates.get(&node).map_or(&[][..], |coordinates| coordinates);
        if known.iter().any(|known| known.segment.eq_ignore_ascii_case(&entry.segment)) {
            return Err(RestoreError::Duplicate(format!("the coordinate of node {:?}", entry.node)));
        }
        let coordinates = node_coordinates::replace_segment(known, entry);
        self.state.coordinates.insert(node, coordinates);
        Ok(())
    }

    /// The whole state, if the last record was added and all belong together.
    pub(super) fn finish(self) -> Result<CatalogState, RestoreError> {
        let Self { mut state, nodes, mut service_indexes, is_complete } = self;
        if !is_complete {
            return Err(RestoreError::Incomplete);
        }
        let mut services: HashMap<FoldedName, ServiceEntry> = HashMap::new();
        for (name, restored) in nodes {
            let mut entry =
                NodeEntry::new(restored.node, restored.services.into_values(), restored.checks.into_values());
            (entry.index, entry.checks_index) = (restored.index, restored.checks_index);
            add_instances(&mut state, &mut services, &name, &entry);
            if !entry.node.id.is_empty() {
                state.node_ids.insert(entry.node.id.folded(), name.clone());
            }
            if let Some(ip) = entry.address.ip() {
                state.node_addresses.insert((ip, name.clone()));
            }
            for check in entry.checks.iter().filter(|check| check.status != HealthStatus::Passing) {
                state.failing_checks.insert((name.clone(), check.id.folded()), check.clone());
            }
            for check in &entry.checks {
                state.update_lease(&name, None, Some(check));
            }
            state.node_ancestors.add(&name);
            state.nodes.insert(name, Arc::new(entry));
        }
        for (name, mut entry) in services {
            let Some(indexes) = service_indexes.remove(&name) else {
                return Err(RestoreError::ServiceIndexes(name.to_string()));
            };
            (entry.index, entry.checks_index) = indexes;
            state.service_ancestors.add(&name);
            state.service_names.put(entry.name());
            state.services.insert(name, Arc::new(entry));
        }
        match service_indexes.into_keys().next() {
            None => Ok(state),
            Some(name) => Err(RestoreError::ServiceIndexes(name.to_string())),
        }
    }
}

fn add_instances(
    state: &mut CatalogState,
    services: &mut HashMap<FoldedName, ServiceEntry>,
    node: &FoldedName,
    entry: &NodeEntry,
) {
    for service in &entry.services {
        let instance = Arc::new(ServiceInstance::new(entry, service));
        let name = service.name.folded();
        if let Some(ip) = instance.own_ip() {
            state.instance_addresses.insert((ip, name.clone(), node.clone(), service.id.folded()));
        }
        services.entry(name).or_default().instances.put(instance);
    }
}
