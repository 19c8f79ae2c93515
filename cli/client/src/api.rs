//! API responses, as far as commands read them. Unknown fields are ignored, and missing ones or `null` count as empty,
//! so that agents of other versions work. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

/// A member of a gossip pool (`/v1/agent/members`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentMember {
    #[serde(deserialize_with = "or_empty")]
    pub name: String,
    #[serde(deserialize_with = "or_empty")]
    pub addr: String,
    pub port: u16,
    #[serde(deserialize_with = "or_empty")]
    pub tags: BTreeMap<String, String>,
    /// Its status as Serf's number.
    pub status: i64,
}

/// A node (`/v1/catalog/nodes`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CatalogNode {
    #[serde(rename = "ID", deserialize_with = "or_empty")]
    pub id: String,
    #[serde(deserialize_with = "or_empty")]
    pub node: String,
    #[serde(deserialize_with = "or_empty")]
    pub address: String,
    #[serde(deserialize_with = "or_empty")]
    pub datacenter: String,
    #[serde(deserialize_with = "or_empty")]
    pub tagged_addresses: BTreeMap<String, String>,
    /// Its metadata. Lists of instances call it `NodeMeta`.
    #[serde(alias = "NodeMeta", deserialize_with = "or_empty")]
    pub meta: BTreeMap<String, String>,
}

/// The services of one node (`/v1/catalog/node/:name`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeServices {
    /// Services by ID.
    #[serde(deserialize_with = "or_empty")]
    pub services: BTreeMap<String, NodeService>,
}

/// A service of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeService {
    #[serde(deserialize_with = "or_empty")]
    pub service: String,
    #[serde(deserialize_with = "or_empty")]
    pub tags: Vec<String>,
}

/// A check (`/v1/agent/checks`, `/v1/health/…`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentCheck {
    #[serde(deserialize_with = "or_empty")]
    pub node: String,
    #[serde(rename = "CheckID", deserialize_with = "or_empty")]
    pub check_id: String,
    #[serde(deserialize_with = "or_empty")]
    pub notes: String,
    /// ID of the checked service. Empty for a check of the node.
    #[serde(rename = "ServiceID", deserialize_with = "or_empty")]
    pub service_id: String,
}

/// Data of the agent itself (`/v1/agent/self`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentSelf {
    pub config: AgentConfig,
    #[serde(deserialize_with = "or_empty")]
    pub stats: BTreeMap<String, BTreeMap<String, String>>,
}

/// Summary of an agent's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AgentConfig {
    #[serde(deserialize_with = "or_empty")]
    pub datacenter: String,
    #[serde(deserialize_with = "or_empty")]
    pub node_name: String,
    /// Version that it reports to clients.
    #[serde(deserialize_with = "or_empty")]
    pub version: String,
}

/// Network coordinate of a node (`/v1/coordinate/nodes`).
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeCoordinate {
    #[serde(deserialize_with = "or_empty")]
    pub node: String,
    pub coord: ApiCoordinate,
}

/// Vivaldi coordinate: distances are round-trip times in seconds.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ApiCoordinate {
    /// Position in Euclidean space.
    #[serde(deserialize_with = "or_empty")]
    pub vec: Vec<f64>,
    /// Offset that is added to every estimate.
    pub adjustment: f64,
    /// Time to cross the host's own link.
    pub height: f64,
}

/// Coordinates of the servers in a datacenter (`/v1/coordinate/datacenters`).
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DatacenterCoordinates {
    #[serde(deserialize_with = "or_empty")]
    pub datacenter: String,
    #[serde(deserialize_with = "or_empty")]
    pub coordinates: Vec<NodeCoordinate>,
}

/// Raft servers of the cluster (`/v1/operator/raft/configuration`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftConfiguration {
    #[serde(deserialize_with = "or_empty")]
    pub servers: Vec<RaftServer>,
}

/// A Raft server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RaftServer {
    #[serde(rename = "ID", deserialize_with = "or_empty")]
    pub id: String,
    #[serde(deserialize_with = "or_empty")]
    pub node: String,
    #[serde(deserialize_with = "or_empty")]
    pub address: String,
    pub leader: bool,
    pub voter: bool,
    #[serde(deserialize_with = "or_empty")]
    pub protocol_version: String,
    pub last_index: u64,
}

/// Autopilot settings (`/v1/operator/autopilot/configuration`). Durations are in Go's notation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AutopilotConfiguration {
    pub cleanup_dead_servers: bool,
    /// Maximum time without contact before a server is unhealthy.
    pub last_contact_threshold: String,
    /// Maximum number of entries by which a healthy server may lag.
    pub max_trailing_logs: u64,
    /// Minimum number of servers that remain when dead ones are removed.
    pub min_quorum: u64,
    /// Time for which a new server must be healthy before it votes.
    pub server_stabilization_time: String,
    /// Part of Consul Enterprise.
    pub redundancy_zone_tag: String,
    /// Part of Consul Enterprise.
    pub disable_upgrade_migration: bool,
    /// Part of Consul Enterprise.
    pub upgrade_version_tag: String,
    /// Raft index of the last change.
    pub modify_index: u64,
}

/// Keys of a gossip pool (`/v1/operator/keyring`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KeyringResponse {
    /// Whether it is the pool between datacenters.
    #[serde(rename = "WAN")]
    pub wan: bool,
    #[serde(deserialize_with = "or_empty")]
    pub datacenter: String,
    #[serde(deserialize_with = "or_empty")]
    pub segment: String,
    #[serde(deserialize_with = "or_empty")]
    pub messages: BTreeMap<String, String>,
    /// Number of members that have each key.
    #[serde(deserialize_with = "or_empty")]
    pub keys: BTreeMap<String, u64>,
    /// Number of members that encrypt with each key.
    #[serde(deserialize_with = "or_empty")]
    pub primary_keys: BTreeMap<String, u64>,
    pub num_nodes: u64,
}

/// Deserializes `null` as the default value.
pub fn or_empty<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_missing_and_unknown_fields() {
        let node: CatalogNode = serde_json::from_str(r#"{"Node":"n","Meta":null,"New":{"x":1}}"#).unwrap();
        assert_eq!(node, CatalogNode { node: "n".into(), ..CatalogNode::default() });
        let node: CatalogNode = serde_json::from_str(r#"{"ID":"i","NodeMeta":{"a":"b"},"ServiceID":"s"}"#).unwrap();
        assert_eq!((node.id.as_str(), node.meta.len()), ("i", 1));
        let services: Option<NodeServices> = serde_json::from_str("null").unwrap();
        assert_eq!(services, None);
        let member: AgentMember = serde_json::from_str(r#"{"Tags":null}"#).unwrap();
        assert_eq!(member, AgentMember::default());
    }
}
