//! Attributes of this agent's own node, as the catalog has them.

use std::collections::BTreeMap;

use usher_catalog::command::Registration;
use usher_model::{Node, NodeId, NodeName, Service};

/// Metadata key of the network segment. Every agent sets it on its own node, always to the only segment there is, and
/// no other node has it.
pub const SEGMENT: &str = "consul-network-segment";

/// Attributes of this agent's node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnNode {
    pub name: NodeName,
    pub id: NodeId,
    pub address: String,
    pub datacenter: String,
    pub tagged_addresses: BTreeMap<String, String>,
    pub meta: BTreeMap<String, String>,
    /// Default region of this node's instances; stored on each instance.
    pub region: String,
    pub zone: String,
}

impl OwnNode {
    #[cfg(test)]
    pub(crate) fn named(name: &str) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    /// Replaces the metadata that the user sets.
    pub fn set_meta(&mut self, meta: BTreeMap<String, String>) {
        self.meta = with_segment(meta);
    }

    /// Gives an instance the region and the zone of this node, unless it has its own.
    pub(crate) fn locate(&self, service: &mut Service) {
        let mut locality = service.locality.take().unwrap_or_default();
        if locality.region.is_empty() && locality.zone.is_empty() {
            locality.region.clone_from(&self.region);
            locality.zone.clone_from(&self.zone);
        }
        service.locality = locality.non_empty();
    }

    /// Registration of this node without services or checks.
    pub(crate) fn registration(&self) -> Registration {
        Registration {
            node_id: self.id.clone(),
            node: self.name.clone(),
            address: self.address.clone(),
            datacenter: self.datacenter.clone(),
            tagged_addresses: self.tagged_addresses.clone(),
            node_meta: self.meta.clone(),
            ..Registration::default()
        }
    }

    /// The node without indexes.
    pub(crate) fn to_node(&self) -> Node {
        let Self { name, id, address, datacenter, tagged_addresses, meta, .. } = self.clone();
        Node { id, name, address, datacenter, tagged_addresses, meta, ..Node::default() }
    }

    /// Whether the catalog's entry has the same attributes.
    pub(crate) fn matches(&self, node: &Node) -> bool {
        self.id.is_spelled(&node.id)
            && self.name.is_spelled(&node.name)
            && self.address == node.address
            && self.tagged_addresses == node.tagged_addresses
            && self.meta == node.meta
    }
}

/// Metadata of the user, and the key that Consul's agents always set.
pub fn with_segment(mut meta: BTreeMap<String, String>) -> BTreeMap<String, String> {
    meta.insert(SEGMENT.to_owned(), String::new());
    meta
}
