//! The ends of a request to the cluster: an applied command, or the one error of the whole way to the leader.

use std::{fmt::Display, net::SocketAddr};

use serde::{Deserialize, Serialize};
use usher_model::permission::PermissionDenied;

use super::outcome::CommandOutcome;

/// A command that was committed and applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedCommand {
    pub index: u64,
    /// Result of applying it to the catalog.
    pub outcome: CommandOutcome,
}

/// Why the cluster has not done a request, or is not known to have. Clients match the texts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ClusterError {
    /// No leader within the hold time.
    #[error("No cluster leader")]
    NoLeader,
    /// Only the leader can do it. The address is the leader's, if known.
    #[error("not the leader")]
    NotLeader(Option<SocketAddr>),
    /// The leader changed before the commit was confirmed.
    #[error("leadership lost while committing log")]
    OutcomeUnknown,
    /// The request reached no server.
    #[error("{0}")]
    Unreachable(String),
    /// The request was sent, and no response came.
    #[error("{0}")]
    Lost(String),
    #[error("rpc error: server is busy")]
    Busy,
    #[error("rate limit exceeded, try again later or against a different server")]
    RateLimited,
    #[error("rpc error: the server does not know this request; is it an older version?")]
    UnknownRequest,
    #[error("No path to datacenter")]
    UnknownDatacenter,
    #[error(transparent)]
    Denied(#[from] PermissionDenied),
    /// Refused for a reason that only people act on, such as a full disk.
    #[error("{0}")]
    Refused(String),
    /// Raft has stopped on this server; the process must end.
    #[error("Raft has stopped: {0}")]
    Stopped(String),
    /// The server that was meant is gone, and one of another cluster has its address.
    #[error("rpc error: the server does not belong to this agent's cluster")]
    OtherCluster,
}

impl ClusterError {
    pub fn unreachable(server: SocketAddr, reason: impl Display) -> Self {
        Self::Unreachable(format!("rpc error: cannot reach server {server}: {reason}"))
    }

    pub fn lost(server: SocketAddr, reason: impl Display) -> Self {
        Self::Lost(format!("rpc error: lost server {server}: {reason}"))
    }

    pub fn deadline(server: SocketAddr) -> Self {
        Self::Lost(format!("rpc error: no response from server {server} in time"))
    }

    pub fn refused(reason: impl Display) -> Self {
        Self::Refused(reason.to_string())
    }

    /// Whether a write may have taken effect. A second one could then undo what others wrote in between.
    pub fn may_have_happened(&self) -> bool {
        matches!(self, Self::OutcomeUnknown | Self::Lost(_) | Self::Stopped(_))
    }

    /// Whether another attempt may succeed in a moment, or at another server.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::NoLeader | Self::NotLeader(_) | Self::OutcomeUnknown => true,
            Self::Unreachable(_) | Self::Lost(_) | Self::Busy | Self::OtherCluster => true,
            Self::RateLimited | Self::UnknownRequest | Self::UnknownDatacenter => false,
            Self::Denied(_) | Self::Refused(_) | Self::Stopped(_) => false,
        }
    }

    /// Whether the server has failed to respond, so that another one should be asked.
    pub fn is_unanswered(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Lost(_) | Self::OtherCluster)
    }
}
