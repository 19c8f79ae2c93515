//! The objects of a cluster, and the Services that a change of one of them affects. Pure.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, HashMap},
    rc::Rc,
};

use usher_model::discoverability::are_host_labels;

use super::{
    annotations::{AnnotationError, ServiceSelection, ServiceSettings},
    catalog_instance::CatalogInstance,
    objects::{EndpointSlice, KubeNode, KubeService, ObjectMeta, SERVICE_LABEL},
    service_instances::{id_prefix, instances_of, needs_nodes},
};
use crate::instance::InstanceGroup;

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

/// A Service that is registered, or has an invalid annotation.
struct SelectedService {
    service: KubeService,
    /// The last valid ones.
    settings: Option<ServiceSettings>,
    error: Option<AnnotationError>,
}

/// The last valid settings of the Services that have an invalid annotation. They outlast a new list.
pub(super) type LastValidSettings = Rc<RefCell<BTreeMap<ObjectKey, ServiceSettings>>>;

/// Returns the registered instances whose IDs have a prefix.
pub(super) type RegisteredInstances<'f> = &'f dyn Fn(&str) -> Vec<Rc<CatalogInstance>>;

pub(super) struct ClusterState<'a> {
    selection: &'a ServiceSelection,
    /// Metadata of all instances.
    cluster_meta: BTreeMap<String, String>,
    services: BTreeMap<ObjectKey, SelectedService>,
    pub(super) last_valid: LastValidSettings,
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
    pub(super) fn new(selection: &'a ServiceSelection, cluster_meta: BTreeMap<String, String>) -> Self {
        Self {
            selection,
            cluster_meta,
            services: BTreeMap::new(),
            last_valid: Rc::default(),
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
        let before =
            self.services.remove(&key).and_then(|it| it.settings).or(self.last_valid.borrow_mut().remove(&key));
        let (settings, error) = match ServiceSettings::of(&service, self.selection) {
            _ if is_deleted => return,
            Ok(None) => return,
            Ok(settings) => (settings, None),
            Err(error) => {
                self.last_valid.borrow_mut().extend(before.clone().map(|settings| (key.clone(), settings)));
                (before, Some(error))
            }
        };
        self.services.insert(key.clone(), SelectedService { service, settings, error });
        self.mark_changed(&key);
    }

    pub(super) fn has_services_in(&self, namespace: &str) -> bool {
        let first = self.services.range((namespace.to_owned(), String::new())..).next();
        first.is_some_and(|((found, _), _)| found == namespace)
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
        self.changed.iter().filter_map(|key| self.services.get(key)).any(|it| needs_nodes(&it.service))
    }

    fn mark_changed(&mut self, key: &ObjectKey) {
        if self.services.contains_key(key) {
            self.changed.insert(key.clone());
        }
    }

    fn mark_node_ports_changed(&mut self) {
        let node_ports = self.services.iter().filter(|(_, it)| needs_nodes(&it.service));
        self.changed.extend(node_ports.map(|(key, _)| key.clone()));
    }

    /// The instances of all Services that have changed since the last call.
    pub(super) fn take_changes(
        &mut self,
        registered: RegisteredInstances<'_>,
    ) -> impl Iterator<Item = InstanceGroup<CatalogInstance>> + use<'_, 'a> {
        let changed = std::mem::take(&mut self.changed);
        for key in &changed {
            // The catalog has the last valid settings from before a restart.
            if let Some(SelectedService { service, settings: settings @ None, .. }) = self.services.get_mut(key) {
                let instances = registered(&id_prefix(&key.0, &key.1));
                *settings = instances.first().and_then(|it| ServiceSettings::of_instance(&it.service, service));
                self.last_valid.borrow_mut().extend(settings.clone().map(|settings| (key.clone(), settings)));
            }
        }
        changed.into_iter().map(|key| {
            let (namespace, name) = &key;
            let (instances, problem) = self.instances(&key);
            let problem = problem.map(|problem| format!("Service {namespace}/{name} {problem}"));
            InstanceGroup { id_prefix: id_prefix(namespace, name), instances, problem }
        })
    }

    /// The instances of a Service if they are known, and its problem.
    fn instances(&self, key: &ObjectKey) -> (Option<Vec<CatalogInstance>>, Option<String>) {
        let Some(SelectedService { service, settings, error }) = self.services.get(key) else {
            return (Some(Vec::new()), None);
        };
        if let (Some(error), true) = (&self.nodes_error, needs_nodes(service)) {
            return (None, Some(format!("is skipped: {error}")));
        }
        let Some(settings) = settings else {
            return (None, error.as_ref().map(|error| format!("is skipped: {error}")));
        };
        let slices: Vec<&EndpointSlice> = self.slices.get(key).into_iter().flat_map(BTreeMap::values).collect();
        let mut instances = instances_of(service, settings, &slices, &self.node_addresses);
        instances.iter_mut().for_each(|instance| instance.service.meta.extend(self.cluster_meta.clone()));
        let problem = match error {
            Some(error) => Some(format!("keeps its last valid settings: {error}")),
            None if are_host_labels(&settings.name) => None,
            None => Some(
                "is not in DNS, because its name exceeds 63 characters: set the annotation service-name".to_owned(),
            ),
        };
        (Some(instances), problem)
    }
}
