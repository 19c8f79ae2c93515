//! What Kubernetes registrars publish of themselves, for `usher status`.
//!
//! Each replica holds a session on the virtual node of its cluster, with its state as the session's name. Renewals write
//! nothing to the Raft log, and the session of a registrar that is gone expires.

/// Beginning of the name of a cluster's virtual node.
pub const CLUSTER_NODE_PREFIX: &str = "_k8s-";

const SESSION_PREFIX: &str = "registrar ";

/// The state of a registrar, the best first. The strings are reasons.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RegistrarState {
    Current,
    /// It leaves some services as they are, for example because of an invalid annotation.
    Skipping(String),
    /// Some of its writes are refused.
    Refused(String),
    /// It cannot read its source.
    SourceUnreachable(String),
}

impl RegistrarState {
    pub fn to_session_name(&self) -> String {
        match self {
            Self::Current => format!("{SESSION_PREFIX}current"),
            Self::Skipping(reason) => format!("{SESSION_PREFIX}skipping: {reason}"),
            Self::Refused(reason) => format!("{SESSION_PREFIX}refused: {reason}"),
            Self::SourceUnreachable(reason) => format!("{SESSION_PREFIX}blind: {reason}"),
        }
    }

    /// `None` if the session is not a registrar's. A state of a later version counts as current.
    pub fn from_session_name(name: &str) -> Option<Self> {
        Some(match name.strip_prefix(SESSION_PREFIX)?.split_once(": ") {
            Some(("skipping", reason)) => Self::Skipping(reason.to_owned()),
            Some(("refused", reason)) => Self::Refused(reason.to_owned()),
            Some(("blind", reason)) => Self::SourceUnreachable(reason.to_owned()),
            _ => Self::Current,
        })
    }
}
