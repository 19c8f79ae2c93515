//! Servers, gossip keys, coordinates and usage.

use std::collections::{BTreeMap, BTreeSet};

use crate::coordinate::Coordinate;

api_types! {
    /// `/v1/operator/raft/configuration`.
    pub struct RaftConfiguration {
        servers: Vec<RaftServer>,
        index: u64,
    }

    /// An item of `/v1/operator/raft/accept-renamed`.
    pub struct AcceptedServer {
        node: String,
        former_node: String,
        address: String,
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

    /// `/v1/operator/autopilot/state`.
    pub struct AutopilotState {
        healthy: bool,
        failure_tolerance: usize,
        optimistic_failure_tolerance: usize,
        /// By ID.
        servers: BTreeMap<String, AutopilotServer>,
        leader: String,
        voters: Vec<String>,
    }

    pub struct AutopilotServer {
        #[serde(rename = "ID")]
        id: String,
        name: String,
        address: String,
        node_status: String,
        version: String,
        last_contact: String,
        last_term: u64,
        last_index: u64,
        healthy: bool,
        stable_since: String,
        read_replica: bool,
        /// `leader`, `voter` or `non-voter`.
        status: String,
        meta: BTreeMap<String, String>,
        node_type: String,
    }

    /// `/v1/operator/security`.
    pub struct AgentSecurity {
        node: String,
        server: bool,
        /// Missing if the agent does not tell them.
        settings: Option<SecuritySettings>,
        clock_ahead_ms: i64,
        differences: Vec<SecurityDifference>,
    }

    /// A difference between an agent and the cluster.
    pub struct SecurityDifference {
        subject: String,
        problem: String,
        /// How to end it.
        advice: String,
    }


    /// `GET /v1/operator/rotation`. Times are in RFC 3339.
    pub struct RotationStatus {
        /// `servers`, `hosts`, `gossip` or `ready`; empty if no rotation is in progress.
        phase: String,
        /// Whether it replaces the gossip key alone.
        gossip_only: bool,
        started: String,
        /// The agents that the phase waits for, with the reason.
        waiting: BTreeMap<String, String>,
        /// The end of the last rotation of all secrets; empty if there was none.
        last_ended: String,
        /// Hosts that are away, with the time until which they return by themselves.
        away: BTreeMap<String, String>,
        revoked: Vec<String>,
    }

    /// `PUT /v1/operator/rotation`: what a rotation of all secrets leaves to the operator.
    pub struct RotationPlan {
        /// Hosts that are down, and may return by themselves.
        returning: Vec<String>,
        /// Hosts that need a ticket afterwards.
        locked_out: Vec<String>,
        /// Servers that have left, and need a new join string.
        former_servers: Vec<String>,
        /// Number of operators' tickets that end.
        tickets: usize,
        /// Tokens of users, which every server knows and which stay valid: descriptions by accessor id.
        other_tokens: BTreeMap<String, String>,
    }

    /// `PUT /v1/operator/revoke/:name`.
    pub struct RevokedHost {
        /// Whether it had a token of its own. Otherwise it knows the one that agents share.
        had_token: bool,
        /// Accessor ids of the reusable tickets that it may know.
        tickets: Vec<String>,
        /// Why the gossip key is not being replaced; empty if it is.
        gossip_error: String,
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

/// How an agent is secured.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecuritySettings {
    /// `off`, or the policy where no rule applies: `deny` or `allow`, with `, not enforced` if that is so.
    pub access_control: String,
    /// The settings of TLS between agents that are on, such as `verify_outgoing`.
    #[serde(rename = "TLS")]
    pub tls: BTreeSet<String>,
    /// Hash of the trusted certificate authorities; empty if there are none.
    pub authorities: String,
    /// Hash of their names and keys, which a renewal keeps.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub authority_keys: String,
    /// Hash of the authority with which a server signs certificates; empty if it signs none.
    pub signer: String,
    /// Expiry of the certificate for other agents, or of its CA if that is earlier, in seconds since 1970.
    pub certificate_ends: Option<u64>,
    /// Expiry of the certificate that a server has signed for a client agent, in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signed_until: Option<u64>,
    /// Why it cannot get or use the secrets that it needs; empty if it can.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub problem: String,
    /// Hash of the key that gossip is encrypted with; empty if it is not encrypted.
    pub gossip_key: String,
    /// Number of keys that gossip is decrypted with.
    pub gossip_keys: usize,
    /// Its clock, in milliseconds since 1970.
    pub clock: u64,
}
