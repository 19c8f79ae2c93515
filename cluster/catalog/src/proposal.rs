//! The ends of a command that is proposed to the cluster.

use super::outcome::CommandOutcome;
use usher_model::permission::PermissionDenied;

/// A command that was committed and applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedCommand {
    pub index: u64,
    /// Result of applying it to the catalog.
    pub outcome: CommandOutcome,
}

/// Reason a command was not committed, or is not known to be.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// No leader within the hold time. Clients match the text.
    #[error("No cluster leader")]
    NoLeader,
    /// No server responded within the hold time; the text has the last one and its error. Nothing was done.
    #[error("{0}")]
    Unreachable(String),
    /// A server's rate limit refuses it. Nothing was done. Clients match the text.
    #[error("rate limit exceeded, try again later or against a different server")]
    RateLimited,
    /// The leader changed before the commit was confirmed: the command may still be applied. Clients match the text.
    #[error("leadership lost while committing log")]
    OutcomeUnknown,
    /// Refused by a server. Nothing was done.
    #[error("{0}")]
    Refused(String),
    /// The caller lacks permission. Nothing was done.
    #[error(transparent)]
    Denied(#[from] PermissionDenied),
    /// Raft has stopped on this server; the process must end.
    #[error("Raft has stopped: {0}")]
    Stopped(String),
}
