//! A node with its instances and checks.
//!
//! A node may have thousands of instances, so its lists are persistent too: changing one item copies little.

use std::{
    fmt,
    sync::{Arc, OnceLock},
};

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use usher_model::{Check, Node, SERF_HEALTH, Service, limits::NodeSize};

use super::{
    HostAddress, ReaderCache, SortedList,
    instance_checks::NodeChecks,
    sorted_list::{ByInstance, SortKey, SortOrder},
};

/// A node with its instances and checks.
#[derive(Clone, Default)]
pub struct NodeEntry {
    pub node: Arc<Node>,
    pub address: HostAddress,
    /// Its instances, ordered by id.
    pub services: SortedList<Service>,
    /// Its checks and those of its instances, ordered by id.
    pub checks: SortedList<Check>,
    /// Index of the last change to the node itself or to its instances, without their checks.
    pub index: u64,
    /// Index of the last change to `checks`.
    pub checks_index: u64,
    /// Holds a value that one reader computed from this entry; cleared when the entry changes.
    pub reader_cache: ReaderCache,
    /// All checks again, ordered by instance and check id. Those of the node itself come first.
    checks_by_instance: SortedList<Check, ByInstance>,
    /// Checks of the node itself, shared with its instances. Collected on first use.
    node_checks: OnceLock<Arc<NodeChecks>>,
}

impl NodeEntry {
    /// A node with these instances and checks.
    pub fn new(
        node: Arc<Node>,
        services: impl IntoIterator<Item = Arc<Service>>,
        checks: impl IntoIterator<Item = Arc<Check>>,
    ) -> Self {
        let checks: Vec<_> = checks.into_iter().collect();
        Self {
            address: HostAddress::parse(&node.address),
            node,
            services: services.into_iter().collect(),
            checks_by_instance: checks.iter().cloned().collect(),
            checks: checks.into_iter().collect(),
            ..Self::default()
        }
    }

    /// A copy with other indexes, and without the reader cache.
    pub(crate) fn with_indexes(&self, index: u64, checks_index: u64) -> Self {
        Self { index, checks_index, reader_cache: ReaderCache::new(), ..self.clone() }
    }

    /// Replaces the node itself, and keeps what is on it.
    pub(crate) fn set_node(&mut self, node: Arc<Node>) {
        (self.address, self.node) = (HostAddress::parse(&node.address), node);
    }

    pub(crate) fn make_mut(this: &mut Arc<Self>) -> &mut Self {
        let entry = Arc::make_mut(this);
        entry.reader_cache = ReaderCache::new();
        entry
    }

    /// The instance with that id.
    pub fn service(&self, id: &str) -> Option<&Arc<Service>> {
        self.services.get(SortKey::by_id(id))
    }

    /// The check with that id.
    pub fn check(&self, id: &str) -> Option<&Arc<Check>> {
        self.checks.get(SortKey::by_id(id))
    }

    /// The check with the leader's verdict on its host; `None` on a node without an agent.
    pub fn host_check(&self) -> Option<&Arc<Check>> {
        self.check(SERF_HEALTH)
    }

    pub fn has_agent(&self) -> bool {
        self.host_check().is_some()
    }

    pub fn has_failed_host(&self) -> bool {
        self.host_check().is_some_and(|check| check.is_critical())
    }

    pub fn has_live_host(&self) -> bool {
        self.has_agent() && !self.has_failed_host()
    }

    /// Checks of the instance with that id, ordered by check id. An empty id stands for the node itself.
    pub fn checks_of(&self, service_id: &str) -> impl Iterator<Item = &Arc<Check>> {
        self.checks_by_instance
            .range_from(SortKey::by_id(service_id))
            .take_while(move |check| check.service_id == service_id)
    }

    /// Adds the instance, or replaces the one with the same id.
    pub(crate) fn put_service(&mut self, service: Arc<Service>) {
        self.services.put(service);
    }

    /// Removes the instance with that id.
    pub(crate) fn remove_service(&mut self, id: &str) {
        self.services.remove(SortKey::by_id(id));
    }

    /// Removes the check `old`, if any, and adds `new`, if any.
    pub(crate) fn replace_check(&mut self, old: Option<&Check>, new: Option<&Arc<Check>>) {
        let keeps_key = |old: &&Check| new.is_some_and(|new| old.service_id == new.service_id);
        if let Some(old) = old.filter(|old| !keeps_key(old)) {
            self.checks_by_instance.remove(ByInstance::sort_key(old));
            self.checks.remove(SortKey::by_id(&old.id));
        }
        if let Some(new) = new {
            self.checks.put(new.clone());
            self.checks_by_instance.put(new.clone());
        }
        if [old, new.map(|new| &**new)].into_iter().flatten().any(|check| check.service_id.is_empty()) {
            self.node_checks.take();
        }
    }

    pub(super) fn node_checks(&self) -> &Arc<NodeChecks> {
        self.node_checks.get_or_init(|| NodeChecks::new(self.checks_of("").cloned().collect()))
    }

    /// Its size, as the limits count it.
    pub fn size(&self) -> NodeSize {
        let checks: usize = self.checks_of("").map(|it| NodeSize::check_bytes(&self.node.name, it)).sum();
        NodeSize { instances: self.services.len(), bytes: self.node_bytes() + checks }
    }

    pub(crate) fn node_bytes(&self) -> usize {
        let Node { name, address, tagged_addresses, meta, .. } = &*self.node;
        NodeSize::node_bytes(name, address, [tagged_addresses, meta])
    }
}

/// Omits what is cached.
impl fmt::Debug for NodeEntry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, address, services, checks, index, checks_index, checks_by_instance, .. } = self;
        let mut entry = formatter.debug_struct("NodeEntry");
        entry.field("node", node).field("address", address).field("services", services).field("checks", checks);
        entry.field("index", index).field("checks_index", checks_index).field("checks_by_instance", checks_by_instance);
        entry.finish_non_exhaustive()
    }
}

/// Ignores what is cached.
impl PartialEq for NodeEntry {
    fn eq(&self, other: &Self) -> bool {
        self.index == other.index
            && self.checks_index == other.checks_index
            && self.node == other.node
            && self.address == other.address
            && self.services == other.services
            && self.checks == other.checks
            && self.checks_by_instance == other.checks_by_instance
    }
}

/// The node, its instances, and the checks of all of them; not the indexes.
impl Serialize for NodeEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (&self.node, Vec::from_iter(&self.services), Vec::from_iter(&self.checks)).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for NodeEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (node, services, checks) = <(Arc<Node>, Vec<Arc<Service>>, Vec<Arc<Check>>)>::deserialize(deserializer)?;
        Ok(Self::new(node, services, checks))
    }
}
