//! Nodes, services and checks, their history, and sessions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::HealthStatus;

api_types! {
    /// A rule of `/v1/catalog/fail-open`.
    pub struct FailOpenView {
        /// The name of a service, or a pattern.
        service: String,
        /// The percentage of healthy instances below which unhealthy ones are returned.
        below: u8,
        until: Option<String>,
        /// The services that fail open by it at this moment.
        open: Vec<String>,
    }

    /// Changes of a service's instances, the newest first (`/v1/catalog/history/:service`).
    pub struct ServiceHistoryView {
        /// Start of the recorded changes.
        since: String,
        changes: Vec<ChangeView>,
    }

    /// A change of one instance.
    pub struct ChangeView {
        time: String,
        node: String,
        #[serde(rename = "ServiceID")]
        service_id: String,
        address: String,
        port: i64,
        before: RecordedState,
        after: RecordedState,
        answered: bool,
        /// Whether maintenance is the reason why it is critical afterwards.
        maintenance: bool,
        why: String,
    }

    /// `/v1/session/create`.
    pub struct CreatedSession {
        #[serde(rename = "ID")]
        id: String,
    }
}

// The parts of long lists that commands read. The server writes these lists from views that borrow from the catalog.
api_types! {
    /// `/v1/catalog/nodes`, and the node of an instance in `/v1/catalog/service/:service`.
    pub struct CatalogNode {
        #[serde(rename = "ID")]
        id: String,
        node: String,
        address: String,
        datacenter: String,
        tagged_addresses: BTreeMap<String, String>,
        #[serde(alias = "NodeMeta")]
        meta: BTreeMap<String, String>,
    }

    /// `/v1/catalog/node/:name`.
    pub struct NodeServices {
        /// By ID.
        services: BTreeMap<String, NodeService>,
    }

    /// Also `/v1/agent/service/:id`.
    pub struct NodeService {
        #[serde(rename = "ID")]
        id: String,
        service: String,
        tags: Vec<String>,
        meta: BTreeMap<String, String>,
        draining: bool,
    }

    /// An entry of `/v1/health/service/:service`.
    pub struct HealthEntry {
        node: CatalogNode,
        service: NodeService,
        checks: Vec<AgentCheck>,
    }

    /// `/v1/agent/checks` and `/v1/health/…`.
    pub struct AgentCheck {
        node: String,
        #[serde(rename = "CheckID")]
        check_id: String,
        status: String,
        notes: String,
        /// Empty for a check of the node.
        #[serde(rename = "ServiceID")]
        service_id: String,
    }
}

impl AgentCheck {
    pub fn is_critical(&self) -> bool {
        crate::HealthStatus::from(self.status.as_str()) == crate::HealthStatus::Critical
    }
}

/// The state of an instance before or after a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum RecordedState {
    /// It is not registered.
    #[default]
    Absent,
    /// It drains, and is not critical.
    Draining,
    Health(HealthStatus),
}

impl RecordedState {
    pub const PASSING: Self = Self::Health(HealthStatus::Passing);

    /// The text in the API.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Absent => "",
            Self::Draining => "draining",
            Self::Health(status) => status.as_str(),
        }
    }

    /// The text for people, with the word for an instance that is not registered.
    pub fn text_or<'a>(&'a self, absent: &'a str) -> &'a str {
        if self.is_registered() { self.as_str() } else { absent }
    }

    pub fn is_registered(&self) -> bool {
        *self != Self::Absent
    }

    /// Whether it is registered and not critical.
    pub fn is_healthy(&self) -> bool {
        !matches!(self, Self::Absent | Self::Health(HealthStatus::Critical))
    }
}

impl From<&str> for RecordedState {
    fn from(text: &str) -> Self {
        match text {
            "" => Self::Absent,
            "draining" => Self::Draining,
            status => Self::Health(status.into()),
        }
    }
}

impl From<String> for RecordedState {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<RecordedState> for String {
    fn from(state: RecordedState) -> Self {
        state.as_str().to_owned()
    }
}
