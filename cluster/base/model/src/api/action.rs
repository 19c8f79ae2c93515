//! Actions on the instances of any node (`/v1/internal/ui/order`).

use serde::{Deserialize, Serialize};

use crate::NodeName;

/// An action on a node or an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RemoteAction {
    /// The node whose agent performs the action.
    pub node: NodeName,
    /// The instance; empty for the whole node.
    #[serde(rename = "ServiceID", default)]
    pub service_id: String,
    /// The service whose permission the caller has used, or empty. Only an instance of that one may be changed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub service: String,
    #[serde(rename = "Do")]
    pub kind: ActionKind,
    /// Reason, shown with the maintenance mode.
    #[serde(default)]
    pub reason: String,
    /// Time after which the draining ends by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ActionKind {
    /// Enable maintenance mode, which hides the instance from DNS and health results.
    Maintain,
    /// Disable maintenance mode.
    Resume,
    Drain,
    Undrain,
    /// Deregister.
    Remove,
}

impl RemoteAction {
    /// Its route, for `PUT`.
    pub const PATH: &str = "/v1/internal/ui/order";

    pub fn new(kind: ActionKind, node: &str, service_id: &str) -> Self {
        let [service, reason] = Default::default();
        Self { node: node.into(), service_id: service_id.to_owned(), service, kind, reason, seconds: None }
    }
}

impl ActionKind {
    /// Its name in the log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Maintain => "enable-maintenance",
            Self::Resume => "disable-maintenance",
            Self::Drain => "enable-draining",
            Self::Undrain => "disable-draining",
            Self::Remove => "deregister",
        }
    }
}
