//! The facts with which an agent corrects an old copy of the catalog, and the record of those corrections.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use imbl::HashSet;
use usher_model::{FoldedName, Node, NodeId, NodeName};

use super::{
    entry::{HostAddress, NodeEntry},
    unreported::{HostRecord, NameChecksum},
};

/// An agent's knowledge besides its copy of the catalog.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HostKnowledge {
    /// Its own node, with its registrations and the results of its checks.
    pub own_node: Option<Arc<NodeEntry>>,
    /// Nodes whose agents are gone, each with the output for its `serfHealth`.
    pub dead_nodes: BTreeMap<NodeName, String>,
    /// Where gossip has the agents of nodes.
    pub locations: Arc<BTreeMap<NodeName, AgentLocation>>,
    /// Whether only a token, and not gossip, can give a node another address.
    pub has_closed_catalog: bool,
    /// Nodes that gossip has as alive and that may have been healthy when the staleness began. Servers that
    /// were cut off from them may have marked them as failed.
    pub living_nodes: BTreeSet<NodeName>,
    /// The records of hosts that could not report their changes.
    pub records: Arc<BTreeMap<NodeName, Arc<HostRecord>>>,
    /// Those of these hosts that gossip has as alive. An instance in their records counts even if its host had failed before.
    pub living_authors: BTreeSet<NodeName>,
    /// Whether the copy is from before a long downtime. What it lacks may exist.
    pub is_old_file: bool,
    /// The networks of the members, each as [`network_of`] gives it.
    pub networks: BTreeSet<IpAddr>,
    /// Whether no server can be reached for what the copy lacks.
    pub is_cut_off: bool,
    /// Whether the leader suspects a network partition, and so does not mark unreachable hosts as failed.
    pub is_held_back: bool,
}

/// The agent that has the name of a node in gossip.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentLocation {
    pub id: NodeId,
    pub address: IpAddr,
}

/// Where a node of the copy is.
pub(crate) enum Whereabouts {
    AsCopied,
    /// At the address of this node.
    Moved(Arc<Node>),
    /// Not at the copy's address, and the new one is not proven.
    Uncertain,
}

impl HostKnowledge {
    pub(crate) fn locate(&self, node: &Node, address: &HostAddress) -> Whereabouts {
        if let Some(own) = self.own_node.as_ref().filter(|own| own.node.name == node.name) {
            return if own.address == *address { Whereabouts::AsCopied } else { Whereabouts::Moved(own.node.clone()) };
        }
        match self.locations.get(&node.name) {
            Some(agent) if address.ip() == Some(agent.address) => Whereabouts::AsCopied,
            Some(agent) if self.has_closed_catalog || agent.id != node.id => Whereabouts::Uncertain,
            Some(agent) => Whereabouts::Moved(Arc::new(moved_to(node, agent.address))),
            None => Whereabouts::AsCopied,
        }
    }
}

/// The node with `address` wherever it had its former one.
fn moved_to(node: &Node, address: IpAddr) -> Node {
    let mut moved = Node { address: address.to_string(), resolved_names: None, ..node.clone() };
    for tagged in moved.tagged_addresses.values_mut().filter(|tagged| **tagged == node.address) {
        tagged.clone_from(&moved.address);
    }
    moved
}

/// The corrections in a [`KnownCatalog`](crate::KnownCatalog).
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct CopyCorrections {
    pub(crate) knowledge: Arc<HostKnowledge>,
    /// Whether the copy is left out for its age.
    pub(crate) is_too_old: bool,
    /// Services that differ from the copy.
    pub(crate) overruled: HashSet<FoldedName>,
    /// Services with an instance that has changed in a way that the copy cannot show.
    pub(crate) uncertain: HashSet<FoldedName>,
    /// Services of which gossip has instances that the copy lacks, or has at another address.
    pub(crate) with_unknown_instances: HashSet<NameChecksum>,
    /// Services of which only this host's instances are known.
    pub(crate) incomplete: HashSet<FoldedName>,
}

/// The network that an address is taken to be in: its first 24 bits, or 64 of IPv6.
pub fn network_of(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits() >> 8 << 8).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}
