//! Applies one command to one node: writes the tables, moves the indexes of changed data and collects the touched topics.
//!
//! Changes of services and checks are collected, and [`NodeWriter::finish`] rebuilds each affected instance once.
//! Nothing here can fail: validation comes first.

use std::{collections::BTreeSet, sync::Arc};

use usher_model::{Check, FoldedName, HealthStatus, Node, Service, ServiceId, ServiceName, node_name::ResolvedNames};

use super::{node_coordinates, session};
use crate::{
    entry::{HostAddress, NodeEntry},
    registration::{Registration, StopNotice},
    state::CatalogState,
    watch::{ChangeSet, Topic},
};

pub(super) struct NodeWriter<'a> {
    pub(super) state: &'a mut CatalogState,
    pub(super) index: u64,
    pub(super) changes: &'a mut ChangeSet,
    pub(super) node: FoldedName,
    /// See [`Registration::keeps_sessions`].
    pub(super) keeps_sessions: bool,
    rebuild: RebuildSet,
    /// Services whose instances' own checks changed.
    services_to_touch: BTreeSet<FoldedName>,
}

/// Instances of the node to rebuild.
enum RebuildSet {
    /// Those with these ids.
    Some(BTreeSet<ServiceId>),
    All,
}

impl RebuildSet {
    fn add(&mut self, id: &str) {
        if let Self::Some(ids) = self {
            ids.insert(id.into());
        }
    }
}

impl<'a> NodeWriter<'a> {
    pub(super) fn new(state: &'a mut CatalogState, index: u64, changes: &'a mut ChangeSet, node: FoldedName) -> Self {
        Self {
            state,
            index,
            changes,
            node,
            keeps_sessions: false,
            rebuild: RebuildSet::Some(BTreeSet::new()),
            services_to_touch: BTreeSet::new(),
        }
    }

    /// Adds or replaces the node. Its instances and checks stay.
    pub(super) fn put_node(&mut self, registration: Registration, create_index: Option<u64>) {
        let old = self.state.nodes.get(&self.node).map(|entry| entry.node.clone());
        let unmoved = old.as_ref().filter(|old| old.address == registration.address);
        let mut node = Node {
            resolved_names: unmoved.and_then(|old| old.resolved_names.clone()),
            id: registration.node_id,
            name: registration.node,
            address: registration.address,
            datacenter: registration.datacenter,
            tagged_addresses: registration.tagged_addresses,
            meta: registration.node_meta,
            create_index: create_index.or(old.as_ref().map(|old| old.create_index)).unwrap_or(self.index),
            modify_index: self.index,
        };
        if let (true, Some(old)) = (node.id.is_empty(), &old) {
            node.id.clone_from(&old.id);
        }
        if let Some(old) = &old {
            self.remove_node_lookups(old);
        }
        if !node.id.is_empty() {
            self.state.node_ids.insert(node.id.folded(), self.node.clone());
        }
        let address = HostAddress::parse(&node.address);
        if let Some(ip) = address.ip() {
            self.state.node_addresses.insert((ip, self.node.clone()));
            self.changes.add(Topic::Address(ip));
        }
        let mut new = Arc::default();
        let slot = self.state.nodes.get_mut(&self.node);
        let known = slot.is_some();
        let entry = NodeEntry::make_mut(slot.unwrap_or(&mut new));
        entry.node = Arc::new(node);
        entry.address = address;
        entry.index = self.index;
        if !known {
            Arc::make_mut(&mut new).checks_index = self.index;
            self.state.nodes.insert(self.node.clone(), new);
            let ancestors = self.state.node_ancestors.add(&self.node);
            ancestors.into_iter().for_each(|name| self.changes.add(Topic::NodesBelow(name)));
            self.state.node_tombstones.remove(&self.node);
            self.changes.add(Topic::NodeChecks(self.node.clone()));
        }
        self.touch_node_list();
        self.touch_node();
        self.rebuild = RebuildSet::All;
    }

    /// Replaces the addresses that DNS has for the node's name. The node keeps its modify index, so that a check-and-set has
    /// the same outcome at a downgraded server, which ignores this change.
    pub(super) fn put_resolved_names(&mut self, names: ResolvedNames) {
        let Some(entry) = self.state.nodes.get_mut(&self.node) else { return };
        let entry = NodeEntry::make_mut(entry);
        let resolved_names = (names != ResolvedNames::default()).then(|| Box::new(names));
        entry.node = Arc::new(Node { resolved_names, ..Node::clone(&entry.node) });
        entry.index = self.index;
        self.touch_node_list();
        self.touch_node();
        self.rebuild = RebuildSet::All;
    }

    /// Records the last word of the node's agent. It moves no index, so that a restart wakes nobody.
    pub(super) fn put_stop(&mut self, stop: StopNotice) {
        match stop {
            StopNotice::Announced(grace) => self.state.announced_stops.insert(self.node.clone(), grace),
            StopNotice::Ended => self.state.announced_stops.remove(&self.node),
        };
    }

    /// Removes a node with everything on it. Returns its create index.
    pub(super) fn remove_node(&mut self, name: &FoldedName) -> Option<u64> {
        let entry = self.state.nodes.remove(name)?;
        for service in &entry.services {
            self.remove_instance(name, service);
        }
        for check in &entry.checks {
            self.state.failing_checks.remove(&(name.clone(), check.id.folded()));
            self.update_lease(name, Some(check), None);
            self.touch_checks(&check.status);
        }
        self.remove_node_lookups_of(name, &entry.node);
        let ancestors = self.state.node_ancestors.remove(name);
        ancestors.into_iter().for_each(|name| self.changes.add(Topic::NodesBelow(name)));
        node_coordinates::remove_coordinates(self.state, self.index, name, self.changes);
        self.state.node_tombstones.insert(name.clone(), self.index);
        self.state.node_tombstones.sweep(|_| true);
        self.touch_node_list();
        self.changes.add(Topic::Node(name.clone()));
        self.changes.add(Topic::NodeServices(name.clone()));
        self.changes.add(Topic::NodeChecks(name.clone()));
        session::end_sessions_of_node(self.state, self.index, name, self.changes);
        self.state.announced_stops.remove(name);
        Some(entry.node.create_index)
    }

    /// Adds or replaces an instance.
    pub(super) fn put_service(&mut self, mut service: Service) {
        let Some(entry) = self.state.nodes.get(&self.node) else { return };
        service.id = service.effective_id();
        let old = entry.service(&service.id).cloned();
        service.create_index = old.as_ref().map_or(self.index, |old| old.create_index);
        if old.as_ref().is_some_and(|old| old.has_fields_of(&service)) {
            return;
        }
        service.modify_index = self.index;
        service.kept_endpoint_index = old.as_ref().and_then(|old| service.endpoint_index_after(old));
        let service = Arc::new(service);
        let Some(entry) = self.state.nodes.get_mut(&self.node) else { return };
        let entry = NodeEntry::make_mut(entry);
        entry.put_service(service.clone());
        entry.index = self.index;
        if old.is_none() {
            entry.checks_index = self.index;
            self.changes.add(Topic::NodeChecks(self.node.clone()));
        }
        self.touch_node();
        self.rebuild.add(&service.id);
        let Some(old) = old else { return };
        if old.name != service.name {
            let node = self.node.clone();
            self.remove_instance(&node, &old);
        }
        if !old.name.is_spelled(&service.name) || old.tags != service.tags {
            self.update_checks_of_service(&service);
        }
    }

    /// Removes an instance and its checks.
    pub(super) fn remove_service(&mut self, id: &str) {
        let Some(entry) = self.state.nodes.get(&self.node) else { return };
        let Some(service) = entry.service(id).cloned() else { return };
        let checks: Vec<_> = entry.checks_of(id).cloned().collect();
        for check in checks {
            self.replace_check(&check.id, None);
        }
        let Some(entry) = self.state.nodes.get_mut(&self.node) else { return };
        let entry = NodeEntry::make_mut(entry);
        entry.remove_service(id);
        (entry.index, entry.checks_index) = (self.index, self.index);
        self.touch_node();
        self.changes.add(Topic::NodeChecks(self.node.clone()));
        let node = self.node.clone();
        self.remove_instance(&node, &service);
    }

    /// Adds or replaces a check. Validation has found its instance.
    pub(super) fn put_check(&mut self, mut check: Check) {
        let Some(entry) = self.state.nodes.get(&self.node) else { return };
        check.node.clone_from(&entry.node.name);
        if check.status == HealthStatus::Other(String::new()) {
            check.status = HealthStatus::default();
        }
        match entry.service(&check.service_id) {
            Some(service) if !check.service_id.is_empty() => {
                let shared = entry.checks_of(&service.id).next().map(|other| &other.service_tags);
                let shared = shared.filter(|tags| ***tags == *service.tags).cloned();
                copy_service_into_check(&mut check, service, shared.unwrap_or_else(|| service.tags.as_slice().into()));
            }
            _ => {
                check.service_id = ServiceId::default();
                check.service_name = ServiceName::default();
                check.service_tags = Arc::default();
            }
        }
        let old = entry.check(&check.id);
        check.create_index = old.map_or(self.index, |old| old.create_index);
        check.modify_index = old.map_or(self.index, |old| old.modify_index);
        if old.is_some_and(|old| **old == check) {
            return;
        }
        check.modify_index = self.index;
        let id = check.id.clone();
        self.replace_check(&id, Some(check));
    }

    /// Removes a check.
    pub(super) fn remove_check(&mut self, id: &str) {
        self.replace_check(id, None);
    }

    /// Rebuilds the affected instances.
    pub(super) fn finish(mut self) {
        self.rebuild_instances();
        for name in std::mem::take(&mut self.services_to_touch) {
            self.touch_service_checks(name);
        }
    }

    fn rebuild_instances(&mut self) {
        let Some(entry) = self.state.nodes.get(&self.node).cloned() else { return };
        match std::mem::replace(&mut self.rebuild, RebuildSet::Some(BTreeSet::new())) {
            RebuildSet::Some(ids) => {
                ids.iter().filter_map(|id| entry.service(id)).for_each(|service| self.put_instance(&entry, service));
            }
            RebuildSet::All => entry.services.iter().for_each(|service| self.put_instance(&entry, service)),
        }
    }

    /// Updates an instance's checks, which carry its name and tags, after these changed.
    fn update_checks_of_service(&mut self, service: &Service) {
        let Some(entry) = self.state.nodes.get(&self.node) else { return };
        let checks: Vec<_> = entry.checks_of(&service.id).cloned().collect();
        let tags: Arc<[String]> = service.tags.as_slice().into();
        for check in checks {
            let mut check = Check { modify_index: self.index, ..Check::clone(&check) };
            copy_service_into_check(&mut check, service, tags.clone());
            let id = check.id.clone();
            self.replace_check(&id, Some(check));
        }
    }

    /// Replaces the check `id` by `new`, or removes it.
    fn replace_check(&mut self, id: &str, new: Option<Check>) {
        let Some(entry) = self.state.nodes.get(&self.node) else { return };
        let old = entry.check(id).cloned();
        let new = new.map(Arc::new);
        if old.is_none() && new.is_none() {
            return;
        }
        let Some(entry) = self.state.nodes.get_mut(&self.node) else { return };
        let entry = NodeEntry::make_mut(entry);
        entry.replace_check(old.as_deref(), new.as_ref());
        entry.checks_index = self.index;
        self.changes.add(Topic::Node(self.node.clone()));
        self.changes.add(Topic::NodeChecks(self.node.clone()));
        if let Some(check) = new.as_ref().filter(|check| check.status != HealthStatus::Passing) {
            self.state.failing_checks.insert((self.node.clone(), FoldedName::new(id)), check.clone());
        } else if old.as_ref().is_some_and(|check| check.status != HealthStatus::Passing) {
            self.state.failing_checks.remove(&(self.node.clone(), FoldedName::new(id)));
        }
        let node = self.node.clone();
        self.update_lease(&node, old.as_deref(), new.as_ref());
        let keeps_sessions = self.keeps_sessions && id == usher_model::SERF_HEALTH;
        if new.as_ref().is_none_or(|check| check.status == HealthStatus::Critical && !keeps_sessions) {
            session::end_sessions_of_check(self.state, self.index, &self.node, id, self.changes);
        }
        for check in [&old, &new].into_iter().flatten() {
            self.touch_checks(&check.status);
            if check.service_id.is_empty() {
                self.rebuild = RebuildSet::All;
            } else {
                self.rebuild.add(&check.service_id);
                self.services_to_touch.insert(check.service_name.folded());
            }
        }
    }

    fn update_lease(&mut self, node: &FoldedName, old: Option<&Check>, new: Option<&Arc<Check>>) {
        if self.state.update_lease(node, old, new) {
            self.changes.add(Topic::Leases);
        }
    }

    fn remove_node_lookups(&mut self, node: &Node) {
        let name = self.node.clone();
        self.remove_node_lookups_of(&name, node);
    }

    fn remove_node_lookups_of(&mut self, name: &FoldedName, node: &Node) {
        let id = node.id.folded();
        if self.state.node_ids.get(&id) == Some(name) {
            self.state.node_ids.remove(&id);
        }
        if let Some(ip) = HostAddress::parse(&node.address).ip() {
            self.state.node_addresses.remove(&(ip, name.clone()));
            self.changes.add(Topic::Address(ip));
        }
    }
}

fn copy_service_into_check(check: &mut Check, service: &Service, tags: Arc<[String]>) {
    check.service_id.clone_from(&service.id);
    check.service_name.clone_from(&service.name);
    check.service_tags = tags;
}
