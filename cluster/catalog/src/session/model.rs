//! Data model of sessions.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use usher_model::{CheckId, NodeName, SERF_HEALTH};
use uuid::Uuid;

use crate::outcome::CommandRefusal;

/// A session, which can hold locks on keys for as long as its node, its checks and its TTL last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Session {
    pub id: Uuid,
    pub name: String,
    pub node: NodeName,
    /// How long after its end the keys it held cannot be locked, at most [`Session::MAX_LOCK_DELAY`].
    pub lock_delay: Duration,
    /// Effect of its end on the keys it holds.
    pub behavior: SessionBehavior,
    /// Time to live without renewal, as written (`15s`); empty for a session without one.
    pub ttl: String,
    /// `ttl` as a duration; zero for none.
    pub ttl_time: Duration,
    /// Ids of the node checks it depends on.
    pub node_checks: Vec<CheckId>,
    /// Ids of the service checks it depends on.
    pub service_checks: Vec<CheckId>,
    /// The boot of its host in which it was created; empty if that is unknown. The leader ends it after another boot.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub boot: String,
    pub create_index: u64,
    /// The Raft index that last changed it.
    pub modify_index: u64,
}

impl Session {
    /// Maximum lock delay (Consul's); longer ones are shortened to it.
    pub const MAX_LOCK_DELAY: Duration = usher_model::MAX_LOCK_DELAY;

    /// Whether it ends with its host.
    pub fn depends_on_host(&self) -> bool {
        self.check_ids().any(|id| id == SERF_HEALTH)
    }

    /// Ids of all checks it depends on.
    pub(crate) fn check_ids(&self) -> impl Iterator<Item = &CheckId> {
        self.node_checks.iter().chain(&self.service_checks)
    }

    /// The refusal of a session that depends on a missing check.
    pub fn missing_check(id: &str) -> CommandRefusal {
        CommandRefusal::Invalid(format!("Missing check '{id}' registration"))
    }
}

/// Effect of a session's end on the keys it holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionBehavior {
    /// The key stays, without a lock.
    #[default]
    Release,
    Delete,
}

impl SessionBehavior {
    /// The text in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Delete => "delete",
        }
    }
}

/// A change of sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionChange {
    /// Creates a session; its indexes are set on apply.
    Create(Session),
    /// Ends a session. Ending a missing one is no error.
    Destroy(Uuid),
    /// Ends the lock delays of these keys, if they began at these indexes.
    EndDelays(Vec<(Arc<str>, u64)>),
}
