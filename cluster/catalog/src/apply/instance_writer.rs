//! Writes instances into their service's entry, and updates the indexes and topics that depend on them.

use std::{net::IpAddr, sync::Arc};

use usher_model::{FoldedName, HealthStatus, Service};

use super::node_writer::NodeWriter;
use crate::{
    entry::{NodeEntry, ServiceEntry, ServiceInstance},
    watch::Topic,
};

impl NodeWriter<'_> {
    /// Builds an instance and puts it into its service's entry.
    pub(super) fn put_instance(&mut self, node: &NodeEntry, service: &Arc<Service>) {
        let instance = Arc::new(ServiceInstance::new(node, service));
        let name = service.name.folded();
        let mut new = Arc::default();
        let slot = self.state.services.get_mut(&name);
        let known = slot.is_some();
        let entry = ServiceEntry::make_mut(slot.unwrap_or(&mut new));
        let change = entry.instances.put(instance.clone());
        entry.index = self.index;
        if change.old.is_none() {
            entry.checks_index = self.index;
            self.changes.add(Topic::ServiceChecks(name.clone()));
        }
        if !known {
            self.state.services.insert(name.clone(), new);
            self.state.service_tombstones.remove(&name);
            let ancestors = self.state.service_ancestors.add(&name);
            ancestors.into_iter().for_each(|name| self.changes.add(Topic::ServicesBelow(name)));
        }
        if !known || change.listing_changed {
            self.touch_service_list(&name);
        }
        let old = change.old.as_deref();
        if old.is_none_or(|old| old.service != *service || old.node != node.node) {
            self.touch_instances();
            old.into_iter().chain([&*instance]).for_each(|instance| self.touch_node_name(instance));
        }
        if old.is_some_and(|old| may_change_reverse_name(old, &instance))
            && let Some(ip) = instance.own_ip()
        {
            self.changes.add(Topic::Address(ip));
        }
        self.move_address(&name, service, old.and_then(ServiceInstance::own_ip), instance.own_ip());
        self.changes.add(Topic::Service(name));
    }

    /// Removes an instance from its service's entry, and the entry with its last instance.
    pub(super) fn remove_instance(&mut self, node: &FoldedName, service: &Service) {
        let name = service.name.folded();
        let Some(slot) = self.state.services.get_mut(&name) else { return };
        let entry = ServiceEntry::make_mut(slot);
        let change = entry.instances.remove(node, &service.id);
        let Some(old) = change.old else { return };
        entry.index = self.index;
        entry.checks_index = self.index;
        let was_last = entry.instances.is_empty();
        if was_last {
            self.state.services.remove(&name);
            self.state.service_tombstones.insert(name.clone(), self.index);
            self.state.service_tombstones.sweep(|_| true);
            let ancestors = self.state.service_ancestors.remove(&name);
            ancestors.into_iter().for_each(|name| self.changes.add(Topic::ServicesBelow(name)));
        }
        if was_last || change.listing_changed {
            self.touch_service_list(&name);
        }
        self.touch_instances();
        self.touch_node_name(&old);
        self.changes.add(Topic::ServiceChecks(name.clone()));
        if let Some(ip) = old.own_ip() {
            self.state.instance_addresses.remove(&(ip, name.clone(), node.clone(), service.id.folded()));
            self.changes.add(Topic::Address(ip));
        }
        self.changes.add(Topic::Service(name));
    }

    fn touch_node_name(&mut self, instance: &ServiceInstance) {
        if instance.node.name_form_of(&instance.service.address).is_some() {
            self.changes.add(Topic::InstancesAtNodeNames);
        }
    }

    fn move_address(&mut self, name: &FoldedName, service: &Service, old: Option<IpAddr>, new: Option<IpAddr>) {
        if old == new {
            return;
        }
        let id = service.id.folded();
        if let Some(ip) = old {
            self.state.instance_addresses.remove(&(ip, name.clone(), self.node.clone(), id.clone()));
            self.changes.add(Topic::Address(ip));
        }
        if let Some(ip) = new {
            self.state.instance_addresses.insert((ip, name.clone(), self.node.clone(), id));
            self.changes.add(Topic::Address(ip));
        }
    }

    pub(super) fn touch_service_checks(&mut self, name: FoldedName) {
        let Some(slot) = self.state.services.get_mut(&name) else { return };
        ServiceEntry::make_mut(slot).checks_index = self.index;
        self.changes.add(Topic::ServiceChecks(name));
    }

    pub(super) fn touch_node(&mut self) {
        self.changes.add(Topic::Node(self.node.clone()));
        self.changes.add(Topic::NodeServices(self.node.clone()));
    }

    pub(super) fn touch_node_list(&mut self) {
        self.state.table_indexes.nodes = self.index;
        self.changes.add(Topic::Nodes);
    }

    /// Updates the list of services after the service with that name has appeared, disappeared, or changed its
    /// spelling or its tags.
    fn touch_service_list(&mut self, name: &FoldedName) {
        self.state.table_indexes.services = self.index;
        let has_changed = match self.state.services.get(name) {
            Some(entry) => self.state.service_names.put(entry.name()),
            None => self.state.service_names.remove(name),
        };
        if has_changed {
            self.changes.add(Topic::Services);
        }
    }

    fn touch_instances(&mut self) {
        self.state.table_indexes.instances = self.index;
        self.changes.add(Topic::Instances);
    }

    /// Updates the indexes and topics of checks after one with that status was added, changed or removed.
    pub(super) fn touch_checks(&mut self, status: &HealthStatus) {
        self.state.table_indexes.checks = self.index;
        self.state.table_indexes.set_for_status(status, self.index);
        self.changes.add(Topic::Checks);
        self.changes.add_check_status(status);
    }
}

/// Whether the reverse name of an instance's address may differ after this change.
fn may_change_reverse_name(old: &ServiceInstance, new: &ServiceInstance) -> bool {
    let label = new.reverse_label();
    let is_registered_again = old.service.endpoint_index() != new.service.endpoint_index();
    !old.service.name.is_spelled(&new.service.name)
        || old.reverse_label() != label
        || label.is_some() && is_registered_again
}
