//! Registrations of nodes, instances and checks, and their removal.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use usher_model::{Check, CheckId, Node, NodeId, NodeName, Service, ServiceId, node_name::ResolvedNames};

/// A node with a service and checks on it, registered in one step (Consul's `/v1/catalog/register`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Registration {
    /// The agent's UUID; if empty, a known node keeps its id.
    pub node_id: NodeId,
    pub node: NodeName,
    pub address: String,
    pub datacenter: String,
    pub tagged_addresses: BTreeMap<String, String>,
    pub node_meta: BTreeMap<String, String>,
    /// Leaves an existing node as it is, and only adds the service and checks.
    pub skip_node_update: bool,
    /// The instance; its indexes are set on apply.
    pub service: Option<Service>,
    /// The checks; their node, service name, tags and indexes are set on apply.
    pub checks: Vec<Check>,
    /// A critical `serfHealth` ends no session. The leader ends them later, unless the agent returns.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_sessions: bool,
    /// The last word of the node's agent. It is stored, since gossip is lost when all agents stop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop: Option<StopNotice>,
    /// Replaces [`Node::resolved_names`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolved_names: Option<Box<ResolvedNames>>,
}

/// A change of [`CatalogState::announced_stop`](crate::CatalogState::announced_stop).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopNotice {
    /// The agent has announced its stop, with this restart grace.
    Announced(Duration),
    /// The agent has returned, or its grace is over.
    Ended,
}

impl Registration {
    /// Whether the registration leaves `node` as it is, to the letter. Without an id the node keeps its own.
    pub(super) fn leaves_unchanged(&self, node: &Node) -> bool {
        (self.node_id.is_empty() || self.node_id.is_spelled(&node.id))
            && self.node.is_spelled(&node.name)
            && self.address == node.address
            && self.datacenter == node.datacenter
            && self.tagged_addresses == node.tagged_addresses
            && self.node_meta == node.meta
    }
}

/// A removal (Consul's `/v1/catalog/deregister`): of an instance with its checks if one is named, else of a check if
/// one is, else of the whole node. Removing what does not exist is no error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Deregistration {
    pub node: NodeName,
    /// The instance, or empty.
    pub service_id: ServiceId,
    /// The check, or empty.
    pub check_id: CheckId,
    /// The check or lease that removes the instance because it has failed for too long, or empty. Only the history reads it, so
    /// servers of any generation may ignore it.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub expired_check: CheckId,
}
