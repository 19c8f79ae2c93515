//! User events, as sent to all agents of a datacenter. Gossip spreads them; their readers apply the filters.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use usher_model::permission::{PermissionDenied, Resource};
use uuid::Uuid;

/// Event that carries an action on a node or one of its instances to that node's agent, as JSON with the name in
/// `Node`. Clients cannot fire it by its name.
pub const ACTION_EVENT: &str = "_usher_order";

/// Event with which the servers ask client agents to renew their tokens and certificates.
pub const RENEWAL_EVENT: &str = "_usher_renewal";

/// Limit for name, payload and filters together, in bytes. Consul has the same limit, but counts further fields of its
/// own.
pub const MAX_EVENT_BYTES: usize = 512;
/// Format version of events. Events of other versions, sent by later releases of Usher, are rejected.
pub const EVENT_VERSION: u8 = 1;

/// Contents of a user event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewEvent {
    pub name: String,
    #[serde(with = "usher_model::binary")]
    pub payload: Vec<u8>,
    /// Regular expression for node names: the event concerns only agents whose node matches. Empty means all.
    pub node_filter: String,
    /// Regular expression for service names: the event concerns only agents with a matching service. Empty means all.
    pub service_filter: String,
    /// Regular expression for tags: the matching service must have a matching tag. Empty means any.
    pub tag_filter: String,
}

/// A user event that was fired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserEvent {
    pub id: Uuid,
    /// Lamport time: higher than that of every event its sender knew.
    pub time: u64,
    pub event: NewEvent,
}

/// Reason why an event was not fired.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EventError {
    /// Name, payload and filters exceed [`MAX_EVENT_BYTES`] together. Clients match the text.
    #[error("user event exceeds configured limit of {MAX_EVENT_BYTES} bytes before encoding")]
    TooLong,
    #[error("the agent has left the cluster")]
    Left,
    #[error(transparent)]
    Denied(#[from] PermissionDenied),
    #[error("{0}")]
    NotAllowed(String),
}

impl NewEvent {
    /// The kind and name of what one has to be allowed to write to fire this event.
    pub fn written_resource(&self) -> Result<(Resource, String), serde_json::Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Action {
            node: String,
        }
        match self.name.as_str() {
            ACTION_EVENT => Ok((Resource::Node, serde_json::from_slice::<Action>(&self.payload)?.node)),
            RENEWAL_EVENT => Ok((Resource::Acl, String::new())),
            name => Ok((Resource::Event, name.to_owned())),
        }
    }

    /// Checks the size limit.
    pub fn validate(&self) -> Result<(), EventError> {
        let Self { name, payload, node_filter, service_filter, tag_filter } = self;
        let length = name.len() + payload.len() + node_filter.len() + service_filter.len() + tag_filter.len();
        (length <= MAX_EVENT_BYTES).ok_or(EventError::TooLong)
    }
}

/// Length of a signature.
pub(crate) const SIGNATURE_BYTES: usize = 64;

/// A signature by the key that the servers share (Ed25519).
pub type ServerSignature = [u8; SIGNATURE_BYTES];

/// An event as gossip delivers it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedEvent {
    pub event: Arc<UserEvent>,
    /// The servers' signature; `None` without access control.
    pub signature: Option<ServerSignature>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_action_needs_permission_for_its_node_and_other_events_for_their_name() {
        let event = |name: &str, payload: &str| NewEvent {
            name: name.to_owned(),
            payload: payload.as_bytes().to_vec(),
            ..NewEvent::default()
        };
        let written = |event: NewEvent| event.written_resource().ok();
        assert_eq!(written(event("deploy", "x")), Some((Resource::Event, "deploy".to_owned())));
        let action = r#"{"Node": "n1", "ServiceID": "web", "Do": "maintain"}"#;
        assert_eq!(written(event(ACTION_EVENT, action)), Some((Resource::Node, "n1".to_owned())));
        assert_eq!(written(event(ACTION_EVENT, "x")), None);
    }
}
