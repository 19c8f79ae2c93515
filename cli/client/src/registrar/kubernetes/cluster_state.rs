//! The objects of a cluster, and the Services that a change of one of them affects. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{
    annotations::{ServiceSelection, ServiceSettings},
    catalog_instance::CatalogInstance,
    objects::{EndpointSlice, KubeNode, KubeService, ObjectMeta, SERVICE_LABEL},
    service_instances::{id_prefix, instances_of, needs_nodes},
};
use crate::registrar::instance::InstanceGroup;

/// The namespace and the name of an object.
type ObjectKey = (String, String);

fn key_of(metadata: &ObjectMeta) -> ObjectKey {
    (metadata.namespace.clone(), metadata.name.clone())
}

pub(super) enum ClusterObject {
    Service(KubeService),
    Slice(EndpointSlice),
    Node(KubeNode),
}

pub(super) struct ClusterState<'a> {
    selection: &'a ServiceSelection,
    /// The Services that are registered, or have an invalid annotation.
    services: BTreeMap<ObjectKey, (KubeService, Result<ServiceSettings, String>)>,
    /// Slices by their Service and their name.
    slices: HashMap<ObjectKey, BTreeMap<String, EndpointSlice>>,
    /// The Service of each slice.
    slice_owners: HashMap<ObjectKey, ObjectKey>,
    node_addresses: HashMap<String, Vec<String>>,
    /// The reason why the nodes could not be listed.
    nodes_error: Option<String>,
    /// Services whose instances may differ from those that were last taken.
    changed: BTreeSet<ObjectKey>,
}

impl<'a> ClusterState<'a> {
    pub(super) fn new(selection: &'a ServiceSelection) -> Self {
        Self {
            selection,
            services: BTreeMap::new(),
            slices: HashMap::new(),
            slice_owners: HashMap::new(),
            node_addresses: HashMap::new(),
            nodes_error: None,
            changed: BTreeSet::new(),
        }
    }

    /// Adds, replaces or deletes an object.
    pub(super) fn apply(&mut self, object: ClusterObject, is_deleted: bool) {
        match object {
            ClusterObject::Service(service) => self.apply_service(service, is_deleted),
            ClusterObject::Slice(slice) => self.apply_slice(slice, is_deleted),
            ClusterObject::Node(node) => self.apply_node(&node, is_deleted),
        }
    }

    fn apply_service(&mut self, service: KubeService, is_deleted: bool) {
        let key = key_of(&service.metadata);
        self.mark_changed(&key);
        self.services.remove(&key);
        if let Some(settings) = ServiceSettings::of(&service, self.selection).transpose().filter(|_| !is_deleted) {
            self.services.insert(key.clone(), (service, settings.map_err(|error| error.to_string())));
            self.mark_changed(&key);
        }
    }

    fn apply_slice(&mut self, slice: EndpointSlice, is_deleted: bool) {
        let key = key_of(&slice.metadata);
        if let Some(owner) = self.slice_owners.remove(&key) {
            let mut siblings = self.slices.remove(&owner).unwrap_or_default();
            siblings.remove(&slice.metadata.name);
            self.mark_changed(&owner);
            self.slices.extend((!siblings.is_empty()).then_some((owner, siblings)));
        }
        if let Some(service) = slice.metadata.labels.get(SERVICE_LABEL).filter(|_| !is_deleted) {
            let owner = (slice.metadata.namespace.clone(), service.clone());
            self.mark_changed(&owner);
            self.slice_owners.insert(key, owner.clone());
            self.slices.entry(owner).or_default().insert(slice.metadata.name.clone(), slice);
        }
    }

    fn apply_node(&mut self, node: &KubeNode, is_deleted: bool) {
        let name = &node.metadata.name;
        let before = match is_deleted {
            true => self.node_addresses.remove(name),
            false => self.node_addresses.insert(name.clone(), node.addresses()),
        };
        if before.as_ref() != self.node_addresses.get(name) {
            self.mark_node_ports_changed();
        }
    }

    /// Records the result of an attempt to list the nodes.
    pub(super) fn set_nodes_error(&mut self, error: Option<String>) {
        if error.is_some() {
            self.node_addresses.clear();
        }
        self.nodes_error = error;
        self.mark_node_ports_changed();
    }

    /// Whether a changed Service has the addresses of nodes.
    pub(super) fn changes_need_nodes(&self) -> bool {
        self.changed.iter().filter_map(|key| self.services.get(key)).any(|(service, _)| needs_nodes(service))
    }

    fn mark_changed(&mut self, key: &ObjectKey) {
        if self.services.contains_key(key) {
            self.changed.insert(key.clone());
        }
    }

    fn mark_node_ports_changed(&mut self) {
        let node_ports = self.services.iter().filter(|(_, (service, _))| needs_nodes(service));
        self.changed.extend(node_ports.map(|(key, _)| key.clone()));
    }

    /// The instances of all Services that have changed since the last call.
    pub(super) fn take_changes(&mut self) -> impl Iterator<Item = InstanceGroup<CatalogInstance>> {
        let changed = std::mem::take(&mut self.changed);
        changed.into_iter().map(|key| {
            let (namespace, name) = &key;
            let skip = |reason: &String| format!("Service {namespace}/{name} is skipped: {reason}");
            InstanceGroup { id_prefix: id_prefix(namespace, name), instances: self.instances(&key).map_err(skip) }
        })
    }

    fn instances(&self, key: &ObjectKey) -> Result<Vec<CatalogInstance>, &String> {
        let Some((service, settings)) = self.services.get(key) else { return Ok(Vec::new()) };
        if let Some(error) = self.nodes_error.as_ref().filter(|_| needs_nodes(service)) {
            return Err(error);
        }
        let slices: Vec<&EndpointSlice> = self.slices.get(key).into_iter().flat_map(BTreeMap::values).collect();
        Ok(instances_of(service, settings.as_ref()?, &slices, &self.node_addresses))
    }
}
