//! An agent, its members, events and forwards.

use std::collections::BTreeMap;

use serde_json::Value;

use super::ApiCoordinate;
use crate::{MemberRole, TagKey};

api_types! {
    /// `/v1/agent/self`.
    pub struct AgentSelf {
        config: AgentConfig,
        debug_config: Value,
        /// `null` if coordinates are disabled.
        coord: Option<ApiCoordinate>,
        member: Option<AgentMember>,
        /// By section and name.
        stats: BTreeMap<String, BTreeMap<String, String>>,
        meta: BTreeMap<String, String>,
    }

    pub struct AgentConfig {
        datacenter: String,
        node_name: String,
        #[serde(rename = "NodeID")]
        node_id: String,
        revision: String,
        build_date: String,
        server: bool,
        /// That of Consul's API.
        version: String,
    }

    /// A member of a gossip pool (`/v1/agent/members`).
    pub struct AgentMember {
        name: String,
        addr: String,
        port: u16,
        tags: BTreeMap<String, String>,
        /// Serf's number.
        status: i64,
        protocol_min: u8,
        protocol_max: u8,
        protocol_cur: u8,
        delegate_min: u8,
        delegate_max: u8,
        delegate_cur: u8,
    }

    /// A user event (`/v1/event/…`).
    pub struct ApiEvent {
        #[serde(rename = "ID")]
        id: String,
        name: String,
        /// In base64.
        payload: Option<String>,
        node_filter: String,
        service_filter: String,
        tag_filter: String,
        version: u8,
        #[serde(rename = "LTime")]
        time: u64,
    }

    /// A forwarded port (`/v1/agent/forwards`).
    pub struct ForwardReport {
        listen: String,
        target: String,
        refused: u64,
        last_refusal: String,
        /// Why there are no instances; empty if there are some.
        reason: String,
        instances: Vec<ForwardedInstance>,
        clients: Vec<ForwardClient>,
    }

    pub struct ForwardedInstance {
        address: String,
        /// `ready`, `draining`, `refusing` or `gone`.
        state: String,
        open: u64,
        connections: u64,
        errors: u64,
        bytes_to_instance: u64,
        bytes_to_clients: u64,
    }

    pub struct ForwardClient {
        /// `local` for all clients of a unix socket.
        address: String,
        open: u64,
        connections: u64,
    }
}

impl AgentMember {
    pub fn tag(&self, key: TagKey) -> Option<&str> {
        self.tags.get(key.as_str()).map(String::as_str)
    }

    pub fn role(&self) -> Option<MemberRole> {
        MemberRole::from_tag(self.tag(TagKey::Role)?)
    }

    pub fn is_server(&self) -> bool {
        self.role() == Some(MemberRole::Server)
    }
}

api_types! {
    /// The place of the token with which the host's administrator reads its agent.
    pub struct DiagnosisTokenView {
        file: String,
        /// SHA-256 of the token, in hexadecimal.
        fingerprint: String,
    }
}

impl DiagnosisTokenView {
    pub const PATH: &str = "/v1/internal/diagnosis-token";
    pub const FILE_NAME: &str = "diagnosis-token";
}
