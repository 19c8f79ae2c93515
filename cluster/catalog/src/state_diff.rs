//! The difference between two states, and the names in one. States share equal entries, so the comparison reads none of them.

use std::{net::IpAddr, sync::Arc};

use imbl::HashMap;
use usher_model::FoldedName;

use super::{
    entry::{InstanceList, NodeEntry},
    state::CatalogState,
};

/// Folded names of entries that differ between two states: added, changed or removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateDiff {
    pub services: Vec<FoldedName>,
    pub nodes: Vec<FoldedName>,
}

impl CatalogState {
    /// The difference from an earlier state. An entry that was changed and changed back is included.
    pub fn diff_since(&self, earlier: &Self) -> StateDiff {
        StateDiff {
            services: changed_names(&self.services, &earlier.services),
            nodes: changed_names(&self.nodes, &earlier.nodes),
        }
    }

    /// The addresses of the nodes and instances that differ from those of an earlier state, possibly with duplicates.
    pub fn changed_addresses(&self, earlier: &Self) -> impl Iterator<Item = IpAddr> {
        let StateDiff { services, nodes } = self.diff_since(earlier);
        let nodes = nodes.iter().flat_map(|name| [self, earlier].map(|state| state.nodes.get(name))).flatten();
        let mut addresses: Vec<_> = nodes.filter_map(|entry| entry.address.ip()).collect();
        let none = InstanceList::default();
        for name in services {
            let [new, old] = [self, earlier].map(|state| state.services.get(&name).map_or(&none, |it| &it.instances));
            let changed = new.changes_since(old).flat_map(|change| change.before().into_iter().chain(change.after()));
            addresses.extend(changed.filter_map(|instance| instance.own_ip()));
        }
        addresses.into_iter()
    }
}

impl CatalogState {
    /// Folded names of all services.
    pub fn folded_service_names(&self) -> impl Iterator<Item = FoldedName> {
        self.services.keys().cloned()
    }

    /// Folded names of all nodes.
    pub fn folded_node_names(&self) -> impl Iterator<Item = FoldedName> {
        self.nodes.keys().cloned()
    }

    /// All nodes that it holds, in no particular order.
    pub fn node_entries(&self) -> impl Iterator<Item = &Arc<NodeEntry>> {
        self.nodes.values()
    }

    /// Addresses of all nodes and instances, possibly with duplicates.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let instances = self.instance_addresses.iter().map(|(address, ..)| *address);
        self.node_addresses.iter().map(|(address, _)| *address).chain(instances)
    }
}

fn changed_names<T>(current: &HashMap<FoldedName, Arc<T>>, earlier: &HashMap<FoldedName, Arc<T>>) -> Vec<FoldedName> {
    if current.ptr_eq(earlier) {
        return Vec::new();
    }
    let is_same =
        |(key, entry): &(&FoldedName, &Arc<T>)| earlier.get(*key).is_some_and(|known| Arc::ptr_eq(known, entry));
    let changed = current.iter().filter(|entry| !is_same(entry)).map(|(key, _)| key.clone());
    let removed = earlier.keys().filter(|key| !current.contains_key(*key)).cloned();
    let mut differing: Vec<FoldedName> = changed.chain(removed).collect();
    differing.sort_unstable();
    differing
}
