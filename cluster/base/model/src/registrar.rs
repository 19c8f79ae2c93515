//! What registrars publish of themselves, for `usher status` and the leader.
//!
//! Each replica for Kubernetes holds a session on the virtual node of its cluster, with its state as the session's name.
//! Renewals write nothing to the Raft log, and the session of a registrar that is gone expires. A registrar for Docker holds
//! one on its agent's node during a conflict.
//!
//! The state is in a session's name, not in a check. A failing node check would take all pods out of DNS, and the
//! catalog has no TTL checks without an agent.

use std::time::Duration;

/// Beginning of the name of a cluster's virtual node.
pub const CLUSTER_NODE_PREFIX: &str = "_k8s-";

/// Metadata key with the ID of an instance's cluster.
pub const SOURCE_KEY: &str = "external-k8s-cluster";
/// Metadata key with the time after which an instance that no registrar confirms is marked as draining.
pub const EXPIRY_KEY: &str = "external-k8s-expire-after";
/// The leader ends a session after twice this time.
pub const SESSION_TTL: Duration = Duration::from_secs(10);

const SESSION_PREFIX: &str = "registrar ";
const SOURCE_MARK: &str = "; source=";

/// The state of a registrar, the best first. The strings are reasons.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RegistrarState {
    Current,
    /// It cannot read some services, for example because of an invalid annotation.
    Skipping(String),
    /// Some of its writes are refused.
    Refused(String),
    /// Another source has instances under the same name.
    Conflict(String),
    /// It cannot read its source.
    SourceUnreachable(String),
}

impl RegistrarState {
    /// `source` is the ID of the cluster or the engine; empty if it is not known.
    pub fn to_session_name(&self, source: &str) -> String {
        let state = match self {
            Self::Current => format!("{SESSION_PREFIX}current"),
            Self::Skipping(reason) => format!("{SESSION_PREFIX}skipping: {reason}"),
            Self::Refused(reason) => format!("{SESSION_PREFIX}refused: {reason}"),
            Self::SourceUnreachable(reason) => format!("{SESSION_PREFIX}blind: {reason}"),
            Self::Conflict(reason) => format!("{SESSION_PREFIX}conflict: {reason}"),
        };
        format!("{state}{SOURCE_MARK}{source}")
    }

    /// The state and the source. `None` if the session is not a registrar's. A state of a later version counts as current.
    pub fn from_session_name(name: &str) -> Option<(Self, &str)> {
        let (name, source) = name.rsplit_once(SOURCE_MARK).unwrap_or((name, ""));
        let state = match name.strip_prefix(SESSION_PREFIX)?.split_once(": ") {
            Some(("skipping", reason)) => Self::Skipping(reason.to_owned()),
            Some(("refused", reason)) => Self::Refused(reason.to_owned()),
            Some(("blind", reason)) => Self::SourceUnreachable(reason.to_owned()),
            Some(("conflict", reason)) => Self::Conflict(reason.to_owned()),
            _ => Self::Current,
        };
        Some((state, source))
    }
}
