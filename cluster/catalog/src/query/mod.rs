//! Reads of the catalog.
//!
//! A blocking query starts a [`crate::TopicWatch`] on the topic that its read pairs with, reads, and waits while the
//! index is not above the client's. An index moves when the result of its read changes. Gateways read the instances again
//! when the list of services or a list of checks has a new index, so these also move when an instance comes or goes, and
//! the lists of the whole catalog when it changes:
//!
//! | endpoint | query | topic |
//! |---|---|---|
//! | `/v1/internal/ui/nodes`, `/v1/internal/ui/services` | [`CatalogState::node_dump`] | [`Topic::Catalog`] |
//! | `/v1/catalog/nodes` | [`CatalogState::nodes`] | [`Topic::Nodes`] |
//! | `/v1/catalog/node/:node` | [`CatalogState::node_services`] | [`Topic::NodeServices`] |
//! | `/v1/health/node/:node` | [`CatalogState::node_checks`] | [`Topic::NodeChecks`] |
//! | both node endpoints | [`CatalogState::node`] | [`Topic::Node`] |
//! | `/v1/catalog/services` | [`CatalogState::services`], [`CatalogState::services_where`] | [`Topic::Instances`] |
//! | `/v1/catalog/service/:service`, `/v1/health/service/:service` | [`CatalogState::service`] | [`Topic::Service`] |
//! | `/v1/health/checks/:service` | [`CatalogState::service_checks`] | [`Topic::ServiceChecks`] |
//! | `/v1/health/state/any` | [`CatalogState::checks_in_state`]`(None)` | [`Topic::Checks`] |
//! | `/v1/health/state/:state` | [`CatalogState::checks_in_state`]`(Some(_))` | [`Topic::ChecksInState`] |
//! | `/v1/kv/:key` | [`CatalogState::key`] | [`Topic::Key`] |
//! | `/v1/kv/:prefix?recurse`, `?keys` | [`CatalogState::keys_with_prefix`], [`CatalogState::key_names`] | [`Topic::KeyPrefix`] |
//! | `/v1/session/list` | [`CatalogState::sessions`] | [`Topic::Sessions`] |
//! | `/v1/session/node/:node` | [`CatalogState::sessions_of_node`] | [`Topic::SessionsOfNode`] |
//! | `/v1/session/info/:id` | [`CatalogState::session`] | [`Topic::Session`] |
//! | `/v1/query`, `/v1/query/:id` | [`CatalogState::prepared_queries`], [`CatalogState::prepared_query`] | [`Topic::Queries`] |
//! | `/v1/coordinate/nodes`, `/v1/coordinate/node/:node` | [`CatalogState::coordinates`], [`CatalogState::node_coordinates`] | [`Topic::Coordinates`] |
//!
//! [`Topic`]: crate::Topic
//! [`Topic::Catalog`]: crate::Topic::Catalog
//! [`Topic::Nodes`]: crate::Topic::Nodes
//! [`Topic::NodeServices`]: crate::Topic::NodeServices
//! [`Topic::NodeChecks`]: crate::Topic::NodeChecks
//! [`Topic::Node`]: crate::Topic::Node
//! [`Topic::Instances`]: crate::Topic::Instances
//! [`Topic::Service`]: crate::Topic::Service
//! [`Topic::ServiceChecks`]: crate::Topic::ServiceChecks
//! [`Topic::Checks`]: crate::Topic::Checks
//! [`Topic::ChecksInState`]: crate::Topic::ChecksInState
//! [`Topic::Key`]: crate::Topic::Key
//! [`Topic::KeyPrefix`]: crate::Topic::KeyPrefix
//! [`Topic::Sessions`]: crate::Topic::Sessions
//! [`Topic::SessionsOfNode`]: crate::Topic::SessionsOfNode
//! [`Topic::Session`]: crate::Topic::Session
//! [`Topic::Queries`]: crate::Topic::Queries
//! [`Topic::Coordinates`]: crate::Topic::Coordinates

mod acl;
mod distances;
mod kv;
mod lookup;
mod prepared_query;
mod service_rules;
mod session;
mod subscribed;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use usher_model::{AnyCase, Check, FoldedName, HealthStatus, Node, ServiceName};

pub use self::{acl::AclVersion, distances::NodeDistances, lookup::Lookup};
use crate::{
    entry::{NodeEntry, ServiceEntry, ServiceInstance},
    state::CatalogState,
};

/// Minimum length of a node id prefix, in characters.
const MIN_ID_PREFIX: usize = 2;

/// The result of a read, with the Raft index that a blocking query continues from (at least 1).
#[derive(Clone, Debug)]
pub struct Indexed<T> {
    /// Index of the last change to the result.
    pub index: u64,
    pub value: T,
}

impl<T> Indexed<T> {
    pub(crate) fn new(index: u64, value: T) -> Self {
        Self { index: index.max(1), value }
    }
}

/// Reads for blocking queries. Each returns the index to continue from, and pairs with one topic.
impl CatalogState {
    /// All nodes, ordered by name (`Topic::Nodes`).
    pub fn nodes(&self) -> Indexed<Vec<Arc<Node>>> {
        Indexed::new(self.table_indexes.nodes, self.sorted_nodes().map(|entry| entry.node.clone()).collect())
    }

    /// All nodes with their services and checks, ordered by name (`Topic::Catalog`).
    pub fn node_dump(&self) -> Indexed<Vec<Arc<NodeEntry>>> {
        Indexed::new(self.node_dump_index(), self.sorted_nodes().cloned().collect())
    }

    /// The index of [`CatalogState::node_dump`].
    pub fn node_dump_index(&self) -> u64 {
        let newest = self.nodes.values().map(|entry| entry.index.max(entry.checks_index)).max().unwrap_or_default();
        newest.max(self.table_indexes.nodes)
    }

    /// One node with its services and checks (`Topic::Node`).
    pub fn node(&self, name: &str) -> Indexed<Option<Arc<NodeEntry>>> {
        self.indexed_node(name, |entry| entry.index.max(entry.checks_index))
    }

    /// One node for its own data and its services; the index ignores its checks (`Topic::NodeServices`).
    pub fn node_services(&self, name: &str) -> Indexed<Option<Arc<NodeEntry>>> {
        self.indexed_node(name, |entry| entry.index)
    }

    /// Checks of a node and of its instances, ordered by id; empty for an unknown node (`Topic::NodeChecks`).
    pub fn node_checks(&self, name: &str) -> Indexed<Vec<Arc<Check>>> {
        let found = self.indexed_node(name, |entry| entry.checks_index);
        Indexed::new(found.index, found.value.map_or_else(Vec::new, |entry| entry.checks.iter().cloned().collect()))
    }

    /// All service names with the union of their instances' tags, both ordered. With `node_meta`, only instances on nodes
    /// with all these pairs count (`Topic::Instances`).
    pub fn services(&self, node_meta: &[(String, String)]) -> Indexed<Vec<(Arc<str>, Vec<String>)>> {
        if !node_meta.is_empty() {
            return Indexed::new(self.table_indexes.instances, self.services_by_node_meta(node_meta));
        }
        let services = self
            .sorted_services()
            .map(|(key, entry)| (display_name(key, entry.name()), entry.tags().map(str::to_owned).collect()))
            .collect();
        Indexed::new(self.table_indexes.instances, services)
    }

    /// All services with their instances, ordered by name.
    pub fn service_entries(&self) -> impl Iterator<Item = &ServiceEntry> {
        self.sorted_services().map(|(_, entry)| &**entry)
    }

    /// The services that `is_wanted` accepts, ordered by name.
    pub fn select_services(&self, is_wanted: impl Fn(&ServiceEntry) -> bool) -> Vec<&ServiceEntry> {
        let mut wanted: Vec<_> = self.services.iter().filter(|(_, entry)| is_wanted(entry)).collect();
        wanted.sort_unstable_by_key(|(name, _)| *name);
        wanted.into_iter().map(|(_, entry)| &**entry).collect()
    }

    /// The nodes whose name in lower case `is_wanted` accepts, in no particular order.
    pub fn select_nodes(&self, is_wanted: impl Fn(&str) -> bool) -> impl Iterator<Item = &Arc<NodeEntry>> {
        self.nodes.iter().filter(move |(name, _)| is_wanted(name)).map(|(_, entry)| entry)
    }

    /// Services with instances that `matches` accepts, and the tags of these instances. Pairs with `Topic::Instances`.
    pub fn services_where(&self, matches: impl Fn(&ServiceInstance) -> bool) -> Indexed<Vec<(Arc<str>, Vec<String>)>> {
        let services = self.sorted_services().filter_map(|(key, entry)| {
            let mut matching = entry.instances.iter().filter(|instance| matches(instance)).peekable();
            matching.peek()?;
            let tags: BTreeSet<&str> = matching.flat_map(|it| it.service.tags.iter().map(String::as_str)).collect();
            Some((display_name(key, entry.name()), tags.into_iter().map(str::to_owned).collect()))
        });
        Indexed::new(self.table_indexes.instances, services.collect())
    }

    /// One service: its instances with their nodes and health (`Topic::Service`).
    pub fn service(&self, name: &str) -> Indexed<Option<Arc<ServiceEntry>>> {
        let name = AnyCase(name);
        match self.services.get(&name) {
            Some(entry) => Indexed::new(entry.index, Some(entry.clone())),
            None => Indexed::new(self.service_tombstones.index(&name), None),
        }
    }

    /// Checks of a service's instances, without those of their nodes, ordered by node and id (`Topic::ServiceChecks`).
    pub fn service_checks(&self, name: &str) -> Indexed<Vec<Arc<Check>>> {
        let name = AnyCase(name);
        let Some(entry) = self.services.get(&name) else {
            return Indexed::new(self.service_tombstones.index(&name), Vec::new());
        };
        let mut checks: Vec<_> = entry.instances.iter().flat_map(|instance| instance.own_checks()).cloned().collect();
        checks.sort_by(|left, right| (&left.node, &left.id).cmp(&(&right.node, &right.id)));
        Indexed::new(entry.checks_index, checks)
    }

    /// Checks with a status (`Topic::ChecksInState`), or all (`None`, `Topic::Checks`), ordered by node and id.
    pub fn checks_in_state(&self, status: Option<&HealthStatus>) -> Indexed<Vec<Arc<Check>>> {
        let all = || self.sorted_nodes().flat_map(|entry| entry.checks.iter());
        let checks = match status {
            None => all().cloned().collect(),
            Some(status @ HealthStatus::Passing) => all().filter(|check| check.status == *status).cloned().collect(),
            Some(status) => self.failing_checks.values().filter(|check| check.status == *status).cloned().collect(),
        };
        Indexed::new(self.checks_index(status), checks)
    }

    /// The index of [`Self::checks_in_state`], without reading the checks.
    pub fn checks_index(&self, status: Option<&HealthStatus>) -> u64 {
        let index = status.map_or(self.table_indexes.checks, |status| self.table_indexes.for_status(status));
        index.max(self.table_indexes.instances)
    }

    /// The index of [`Self::service_checks`].
    pub fn service_checks_index(&self, name: &str) -> u64 {
        let found = self.service(name);
        found.value.map_or(found.index, |entry| entry.checks_index)
    }

    /// The index of [`Self::nodes`].
    pub fn nodes_index(&self) -> u64 {
        self.table_indexes.nodes
    }

    /// The index of [`Self::services`].
    pub fn instances_index(&self) -> u64 {
        self.table_indexes.instances
    }

    pub fn service_count(&self) -> usize {
        self.services.len()
    }

    pub fn instance_count(&self) -> usize {
        self.services.values().map(|entry| entry.instances.len()).sum()
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    fn indexed_node(&self, name: &str, index: impl Fn(&NodeEntry) -> u64) -> Indexed<Option<Arc<NodeEntry>>> {
        let name = AnyCase(name);
        match self.nodes.get(&name) {
            Some(entry) => Indexed::new(index(entry), Some(entry.clone())),
            None => Indexed::new(self.node_tombstones.index(&name), None),
        }
    }

    fn services_by_node_meta(&self, wanted: &[(String, String)]) -> Vec<(Arc<str>, Vec<String>)> {
        let mut found: BTreeMap<&ServiceName, (&str, BTreeSet<&str>)> = BTreeMap::new();
        for entry in self.sorted_nodes() {
            if !wanted.iter().all(|(key, value)| entry.node.meta.get(key) == Some(value)) {
                continue;
            }
            for service in &entry.services {
                let (_, tags) = found.entry(&service.name).or_insert_with(|| (service.name.as_str(), BTreeSet::new()));
                tags.extend(service.tags.iter().map(String::as_str));
            }
        }
        found
            .into_values()
            .map(|(name, tags)| (Arc::from(name), tags.into_iter().map(str::to_owned).collect()))
            .collect()
    }
}

/// Reads without an index, of the data that the state holds.
impl CatalogState {
    /// The nodes of agents, which have the check that gossip updates. In no particular order.
    pub fn agent_nodes(&self) -> impl Iterator<Item = &Arc<NodeEntry>> {
        self.nodes.values().filter(|entry| entry.has_agent())
    }

    /// Whether names of nodes end in a dot and `name`, as `a.b` does for `b`.
    pub fn has_nodes_below(&self, name: &str) -> bool {
        self.node_ancestors.has_below(name)
    }

    /// Whether names of services end in a dot and `name`.
    pub fn has_services_below(&self, name: &str) -> bool {
        self.service_ancestors.has_below(name)
    }

    /// The nodes with that address, ordered by name.
    pub(crate) fn nodes_by_address(&self, address: IpAddr) -> impl Iterator<Item = &Arc<NodeEntry>> {
        let from = (address, FoldedName::default());
        let found = self.node_addresses.range(from..).take_while(move |(found, _)| *found == address);
        found.filter_map(|(_, name)| self.nodes.get(name))
    }

    /// The instances that registered that address themselves, ordered by service name, node and id.
    pub(crate) fn instances_by_address(&self, address: IpAddr) -> impl Iterator<Item = &Arc<ServiceInstance>> {
        let from = (address, FoldedName::default(), FoldedName::default(), FoldedName::default());
        let found = self.instance_addresses.range(from..).take_while(move |(found, ..)| *found == address);
        found.filter_map(|(_, service, node, id)| self.services.get(service)?.instance(node, id))
    }

    /// The node with that id, or the only one whose id has that prefix (at least two characters), ignoring case.
    pub fn node_by_id(&self, id: &str) -> Option<&Arc<NodeEntry>> {
        let id = FoldedName::new(id);
        if let Some(name) = self.node_ids.get(&id) {
            return self.nodes.get(name);
        }
        if id.len() < MIN_ID_PREFIX {
            return None;
        }
        let mut found = self.node_ids.range(id.clone()..).take_while(|(known, _)| known.starts_with(&*id));
        let (_, name) = found.next()?;
        if found.next().is_some() {
            return None;
        }
        self.nodes.get(name)
    }
}

fn display_name(key: &FoldedName, name: &str) -> Arc<str> {
    if **key == *name {
        return key.clone().into();
    }
    Arc::from(name)
}
