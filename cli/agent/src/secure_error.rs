//! Errors of an agent that is secured, or whose secrets are replaced.

use std::{io, path::PathBuf};

use usher_cluster::agent::ticket::TicketError;
use usher_config::ConfigError;

use super::join_strings::{JOIN, JoinStringError};

/// Reason why the agent cannot be secured.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecureError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Its secrets were not made by `-secure`.
    #[error(
        "this agent was not secured with -secure: replace its certificates, gossip keys and tokens as docs/tls.md, \
         docs/operations.md and docs/access-control.md describe"
    )]
    NotSecured,
    #[error("secure = true (-secure) needs data_dir (-data-dir), where the keys are stored")]
    NoDataDir,
    /// `secure = false` in the data directory of a secured agent.
    #[error(
        "secure = false, but this agent is secured, because {0} exists. Remove the setting. To run the agent without \
         protection, move that file away"
    )]
    IsSecured(PathBuf),
    #[error("a secured client agent needs {JOIN} or secure_join_file: the output of `usher secure ticket` on a server")]
    NoJoinString,
    #[error(transparent)]
    JoinString(#[from] JoinStringError),
    #[error(
        "the given string ({JOIN}, secure_join_file) is for client agents: a server joins with the string in the file \
         secure/join-servers"
    )]
    ClientJoinString,
    /// The host is not taken in.
    #[error(transparent)]
    Ticket(#[from] TicketError),
    /// The authority or a certificate cannot be created.
    #[error("{0}")]
    Certificate(String),
    /// A file cannot be read or written.
    #[error("{path}: {source}")]
    File { path: PathBuf, source: io::Error },
}
