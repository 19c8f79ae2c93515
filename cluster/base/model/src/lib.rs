//! The data model: nodes, service instances and health checks, their definitions, and what the API says of them. Pure.
//!
//! Commands carry these values, the log stores them ([`msgpack`] with names, so every field has a default and fields may
//! be added), and readers receive them. Names follow Consul's data model. Those that are keys have the types of
//! [`name`], which ignore ASCII case.

#![forbid(unsafe_code)]

pub mod api;
pub mod binary;
pub mod cause;
pub mod check;
pub mod coordinate;
pub mod definition;
pub mod discoverability;
pub mod forward;
pub mod limits;
mod member;
pub mod msgpack;
pub mod name;
mod name_keyword;
pub mod node_name;
pub mod permission;
pub mod registrar;
pub mod service;

use std::{
    collections::BTreeMap,
    hash::{Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use self::{check::CheckDefinition, node_name::ResolvedNames};
pub use self::{
    check::HealthStatus,
    member::{MemberRole, TagKey},
    name::{AnyCase, CheckId, FoldedName, NodeId, NodeName, PreparedQueryName, ServiceId, ServiceName, fold_case},
    name_keyword::NameKeyword,
    service::{Locality, NamedPort, Service, ServiceAddress, ServiceDefinition, ServiceOrigin, Weights},
};

/// Time for which the sessions of a host outlast an unannounced failure: a crashed agent returns in it, and the holder of a
/// lock stops.
pub const SESSION_GRACE: Duration = Duration::from_secs(5);
/// Default time after the end of a session in which nobody can acquire its keys.
pub const LOCK_DELAY: Duration = Duration::from_secs(15);
/// Longer lock delays are cut to this one, as in Consul.
pub const MAX_LOCK_DELAY: Duration = Duration::from_secs(60);
/// Time without progress after which a connection or a server counts as stalled.
///
/// It is a fifth of the time for which the holder of a lock goes on without a renewal. One fifth has passed when a renewal
/// is due, two may pass until the fault is noticed, and two remain for a new leader or connection.
pub const STALL_TIME: Duration = Duration::from_secs((LOCK_DELAY.as_secs() - SESSION_GRACE.as_secs()) / 5);

/// Id of the check that the leader writes for every agent's node, from gossip membership.
pub const SERF_HEALTH: &str = "serfHealth";
/// Prefix of the ids of the checks that the leader writes for instances that have failed on an agent which reaches no
/// server. The service id follows.
pub const UNREPORTED_PREFIX: &str = "_unreported:";
/// Prefix of the ids of the checks that the leader writes for instances whose address and port a stranger has taken. The service
/// id follows.
pub const DISPLACED_PREFIX: &str = "_displaced:";
/// Id of the check for a node in maintenance mode.
pub const NODE_MAINTENANCE_ID: &str = "_node_maintenance";
/// Prefix of the ids of the checks for services in maintenance mode. The service id follows.
pub const SERVICE_MAINTENANCE_PREFIX: &str = "_service_maintenance:";
/// Id and name of the service that consists of the servers, by which they are found.
pub const CONSUL_SERVICE: &str = "consul";
/// Id of the check by which an agent reports the definitions of its files that it left out, one in each line of the
/// notes. It always passes, so that the node's other services stay answered.
pub const INVALID_DEFINITIONS: &str = "_invalid_definitions";
/// The tag of a node's or instance's own IPv4 address.
pub const LAN_IPV4: &str = "lan_ipv4";
/// The tag of its IPv6 address.
pub const LAN_IPV6: &str = "lan_ipv6";

/// Whether the check with this id puts its node or service into maintenance mode.
pub fn is_maintenance(check_id: &str) -> bool {
    check_id == NODE_MAINTENANCE_ID || check_id.starts_with(SERVICE_MAINTENANCE_PREFIX)
}

/// Id of the check that represents the lease of the instance `service_id`.
pub fn lease_check_id(service_id: &str) -> String {
    format!("lease:{service_id}")
}

/// A host that runs services.
#[derive(Clone, Debug, Default, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    /// The agent's UUID, or empty for a node that was registered without one.
    pub id: NodeId,
    /// The node's name, unique in its datacenter.
    pub name: NodeName,
    /// An IP address, or a host name for an external node.
    pub address: String,
    pub datacenter: String,
    /// Further addresses by purpose (`lan`, `wan`, `lan_ipv4`, …).
    pub tagged_addresses: BTreeMap<String, String>,
    /// User-defined metadata.
    pub meta: BTreeMap<String, String>,
    /// The addresses that DNS has for its name. They are dropped when its own address changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolved_names: Option<Box<ResolvedNames>>,
    pub create_index: u64,
    /// The Raft index that last changed the node.
    pub modify_index: u64,
}

/// Compares names with their case.
impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        let Self { id, name, address, datacenter, tagged_addresses, meta, resolved_names, create_index, modify_index } =
            self;
        id.is_spelled(&other.id)
            && name.is_spelled(&other.name)
            && *address == other.address
            && *datacenter == other.datacenter
            && *tagged_addresses == other.tagged_addresses
            && *meta == other.meta
            && *resolved_names == other.resolved_names
            && *create_index == other.create_index
            && *modify_index == other.modify_index
    }
}

/// A field that is not set adds nothing, so that agents without that field get the same digest of a service.
impl Hash for Node {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Self { id, name, address, datacenter, tagged_addresses, meta, resolved_names, create_index, modify_index } =
            self;
        (id, name, address, datacenter, tagged_addresses, meta, create_index, modify_index).hash(hasher);
        if let Some(names) = resolved_names {
            names.hash(hasher);
        }
    }
}

/// A health check of a node or of one service instance, with its last result.
#[derive(Clone, Debug, Default, Eq, Hash, Serialize, Deserialize)]
#[allow(clippy::derived_hash_with_manual_eq, reason = "equality only adds the case of names")]
#[serde(default)]
pub struct Check {
    /// The node the check belongs to.
    pub node: NodeName,
    /// Unique on its node.
    pub id: CheckId,
    pub name: String,
    pub status: HealthStatus,
    pub notes: String,
    pub output: String,
    /// Only agents of 0.7.0 set and read it. The others pass it on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub failed_in_outage: bool,
    /// Id of the instance checked; empty for a check of the whole node.
    pub service_id: ServiceId,
    /// The name of the service checked, filled in from the instance.
    pub service_name: ServiceName,
    /// The tags of the service checked, filled in from the instance. Its checks share them.
    pub service_tags: Arc<[String]>,
    /// The kind of check (`ttl`, `http`, …); empty where a registration gave none.
    pub kind: String,
    /// Settings of the check, as far as the registration gave them.
    pub definition: CheckDefinition,
    pub create_index: u64,
    /// The Raft index that last changed the check.
    pub modify_index: u64,
}

/// The meaning of a check, which its ID tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckRole {
    /// A user has defined it.
    Defined,
    Maintenance,
    /// [`SERF_HEALTH`]. The leader writes this one and the following ones.
    Host,
    /// See [`UNREPORTED_PREFIX`].
    Unreported,
    /// See [`DISPLACED_PREFIX`].
    Displaced,
}

impl Check {
    pub fn role(&self) -> CheckRole {
        match self.id.as_str() {
            SERF_HEALTH => CheckRole::Host,
            id if is_maintenance(id) => CheckRole::Maintenance,
            id if id.starts_with(UNREPORTED_PREFIX) => CheckRole::Unreported,
            id if id.starts_with(DISPLACED_PREFIX) => CheckRole::Displaced,
            _ => CheckRole::Defined,
        }
    }

    pub fn is_maintenance(&self) -> bool {
        self.role() == CheckRole::Maintenance
    }

    /// Whether the agent of its node writes it, and not the leader.
    pub fn is_from_agent(&self) -> bool {
        matches!(self.role(), CheckRole::Defined | CheckRole::Maintenance)
    }

    pub fn is_critical(&self) -> bool {
        self.status == HealthStatus::Critical
    }
}

/// Compares names with their case.
impl PartialEq for Check {
    fn eq(&self, other: &Self) -> bool {
        let Self {
            node,
            id,
            service_id,
            service_name,
            name,
            status,
            notes,
            output,
            failed_in_outage,
            service_tags,
            kind,
            definition,
            create_index,
            modify_index,
        } = self;
        node.is_spelled(&other.node)
            && id.is_spelled(&other.id)
            && service_id.is_spelled(&other.service_id)
            && service_name.is_spelled(&other.service_name)
            && *name == other.name
            && *status == other.status
            && *notes == other.notes
            && *output == other.output
            && *failed_in_outage == other.failed_in_outage
            && *service_tags == other.service_tags
            && *kind == other.kind
            && *definition == other.definition
            && *create_index == other.create_index
            && *modify_index == other.modify_index
    }
}
