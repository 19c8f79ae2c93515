//! Why a duty of the leader is not done yet. Every duty tries again.

use usher_catalog::{command::CommandRefusal, proposal::ClusterError};
use usher_raft::ConfigurationChangeError;

#[derive(Debug, thiserror::Error)]
pub(super) enum DutyError {
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Refused(#[from] CommandRefusal),
    #[error(transparent)]
    Configuration(#[from] ConfigurationChangeError),
    /// A member or a datacenter is not as the duty needs it. The text tells the operator what to do.
    #[error("{0}")]
    Blocked(String),
}
