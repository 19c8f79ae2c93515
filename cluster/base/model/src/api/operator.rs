//! Servers, gossip keys, coordinates and usage.

use std::collections::BTreeMap;

use crate::coordinate::Coordinate;

api_types! {
    /// `/v1/operator/raft/configuration`.
    pub struct RaftConfiguration {
        servers: Vec<RaftServer>,
        index: u64,
    }

    pub struct RaftServer {
        #[serde(rename = "ID")]
        id: String,
        node: String,
        address: String,
        leader: bool,
        protocol_version: String,
        voter: bool,
        /// Last index of its log as known to the leader. Newer versions of Consul have this field.
        last_index: u64,
    }

    /// `/v1/operator/autopilot/configuration`. Durations are in Go's notation.
    pub struct AutopilotConfiguration {
        cleanup_dead_servers: bool,
        last_contact_threshold: String,
        max_trailing_logs: u64,
        min_quorum: u64,
        server_stabilization_time: String,
        /// This field and the next two belong to Consul Enterprise; clients print them.
        redundancy_zone_tag: String,
        disable_upgrade_migration: bool,
        upgrade_version_tag: String,
        create_index: u64,
        modify_index: u64,
    }

    /// The keys of one gossip pool (`/v1/operator/keyring`).
    pub struct KeyringResponse {
        #[serde(rename = "WAN")]
        wan: bool,
        datacenter: String,
        segment: String,
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        messages: BTreeMap<String, String>,
        /// Number of members that have each key, and of those that encrypt with it.
        keys: BTreeMap<String, usize>,
        primary_keys: BTreeMap<String, usize>,
        num_nodes: usize,
    }

    /// `/v1/operator/usage`.
    pub struct UsageResponse {
        /// By datacenter.
        usage: BTreeMap<String, DatacenterUsage>,
    }

    pub struct DatacenterUsage {
        nodes: usize,
        services: usize,
        service_instances: usize,
        connect_service_instances: BTreeMap<String, usize>,
        billable_service_instances: usize,
    }

    /// The servers of a datacenter (`/v1/coordinate/datacenters`).
    pub struct DatacenterCoordinates {
        datacenter: String,
        #[serde(rename = "AreaID")]
        area_id: String,
        coordinates: Vec<NodeCoordinate>,
    }

    /// `/v1/coordinate/nodes`.
    pub struct NodeCoordinate {
        node: String,
        segment: String,
        coord: ApiCoordinate,
    }

    /// A [`Coordinate`].
    pub struct ApiCoordinate {
        vec: Vec<f64>,
        error: f64,
        adjustment: f64,
        height: f64,
    }
}

impl From<Coordinate> for ApiCoordinate {
    fn from(Coordinate { vec, error, adjustment, height }: Coordinate) -> Self {
        Self { vec: vec.to_vec(), error, adjustment, height }
    }
}

impl From<&ApiCoordinate> for Coordinate {
    fn from(ApiCoordinate { vec, error, adjustment, height }: &ApiCoordinate) -> Self {
        let vec = std::array::from_fn(|axis| vec.get(axis).copied().unwrap_or_default());
        Self { vec, error: *error, adjustment: *adjustment, height: *height }
    }
}
