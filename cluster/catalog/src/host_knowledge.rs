//! The facts with which an agent corrects an old copy of the catalog, and the record of those corrections.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use imbl::HashSet;
use usher_model::{FoldedName, Node, NodeId, NodeName, Service};

use super::{
    entry::{HostAddress, NodeEntry},
    unreported::{HostRecord, NameChecksum},
};

/// An agent's knowledge besides its copy of the catalog.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HostKnowledge {
    /// Its own node, with its registrations and the results of its checks.
    pub own_node: Option<Arc<NodeEntry>>,
    pub hosts: Arc<HostViews>,
    /// The tags that the copy has had in this outage. The host that loses one may report before the host that gains it.
    pub former_tags: Arc<ServiceTags>,
    pub new_addresses: NewAddressRule,
    /// Whether the copy is from before a long downtime. What it lacks may exist.
    pub is_old_file: bool,
    /// The networks of the members, each as [`network_of`] gives it.
    pub networks: BTreeSet<IpAddr>,
    /// Whether no server can be reached for what the copy lacks.
    pub is_cut_off: bool,
    /// Whether that has lasted while gossip has live servers, so that other hosts report changes which this agent misses.
    pub is_left_out: bool,
    /// Whether the leader suspects a network partition, and so does not mark unreachable hosts as failed.
    pub is_held_back: bool,
}

pub type HostViews = BTreeMap<NodeName, HostView>;
pub type ServiceTags = BTreeMap<FoldedName, BTreeSet<String>>;

/// All that an agent has learned of a host from gossip and from its own probes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostView {
    pub presence: HostPresence,
    /// Whether it does not respond while others do, so that its instances give way to theirs.
    pub is_silent: bool,
    /// The output for its `serfHealth`, if its agent is gone for certain.
    pub death: Option<String>,
    /// Whether it may have been healthy when the copy became stale. Servers that were cut off may have marked it as failed since.
    pub was_healthy: bool,
    /// The last place at which it was alive.
    pub location: Option<AgentLocation>,
    /// Its word on the changes that it could not report.
    pub record: Arc<HostRecord>,
}

/// How gossip has a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HostPresence {
    #[default]
    Unknown,
    Alive,
    /// Alive, and it says that it reaches no server.
    CutOff,
    Failed,
}

/// The effect of a host that gossip has at another address than the copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NewAddressRule {
    /// None: a current copy has the addresses from the leader.
    #[default]
    Ignore,
    /// Its node has no address: only a token, and not gossip, can give it another one.
    Doubt,
    Follow,
}

impl HostView {
    pub(crate) fn is_alive(&self) -> bool {
        matches!(self.presence, HostPresence::Alive | HostPresence::CutOff)
    }

    pub(crate) fn has_state_of(&self, service: &Service) -> bool {
        self.record.states.contains_key(&NameChecksum::of(&service.id))
    }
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
        match self.hosts.get(&node.name).and_then(|host| host.location.as_ref()) {
            _ if self.new_addresses == NewAddressRule::Ignore => Whereabouts::AsCopied,
            Some(agent) if address.ip() == Some(agent.address) => Whereabouts::AsCopied,
            Some(agent) if self.new_addresses == NewAddressRule::Doubt || agent.id != node.id => Whereabouts::Uncertain,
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
