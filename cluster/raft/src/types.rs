//! Types that openraft is instantiated with. Plain values; depends on the catalog's commands, and on no other part of
//! this crate.

use std::{fmt, sync::Arc};

use openraft::vote::leader_id_std;
use serde::{Deserialize, Serialize};
use usher_catalog::command::{Command, CommandOutcome};
use usher_model::NodeId;

openraft::declare_raft_types!(
    /// Type configuration of openraft. As in the paper there is at most one leader a term, so that term and index
    /// identify an entry.
    pub(super) TypeConfig:
        D = Proposal,
        R = ProposalResponse,
        NodeId = u64,
        Node = RaftNode,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
);

pub(super) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(super) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(super) type LogEntry = openraft::alias::EntryOf<TypeConfig>;
pub(super) type Membership = openraft::Membership<u64, RaftNode>;
pub(super) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(super) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// Checksum of a server's node name and node id, with which a request is addressed (see `holder`).
pub(super) type Recipient = u32;

/// A command as the payload of a log entry. Command and encoded entry are shared: the entry is written, sent and
/// applied without being encoded or decoded again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Proposal {
    command: Arc<Command>,
    #[serde(skip)]
    record: Option<Arc<[u8]>>,
}

impl Proposal {
    /// Creates a proposal that is not part of an entry yet.
    pub(super) fn new(command: impl Into<Arc<Command>>) -> Self {
        Self { command: command.into(), record: None }
    }

    /// Attaches the encoded entry that carries this proposal.
    pub(super) fn with_record(self, record: Arc<[u8]>) -> Self {
        Self { record: Some(record), ..self }
    }

    /// The encoded entry, if there is one.
    pub(super) fn record(&self) -> Option<&Arc<[u8]>> {
        self.record.as_ref()
    }

    /// The command.
    pub(super) fn command(&self) -> &Command {
        &self.command
    }

    /// Unwraps the command, without a copy if nothing else holds it.
    pub(super) fn into_command(self) -> Command {
        Arc::unwrap_or_clone(self.command)
    }
}

impl PartialEq for Proposal {
    fn eq(&self, other: &Self) -> bool {
        self.command == other.command
    }
}

impl Eq for Proposal {}

impl fmt::Display for Proposal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.command.fmt(formatter)
    }
}

/// Response of the state machine to an entry: the catalog's outcome, or `None` for blank and membership entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProposalResponse(pub(super) Option<CommandOutcome>);

/// A server without its Raft id, as stored in membership entries of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RaftNode {
    pub node_id: NodeId,
    pub name: String,
    pub address: String,
}

impl fmt::Display for RaftNode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} at {}", self.name, self.address)
    }
}

/// Identity of a server, as exchanged during bootstrap.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerIdentity {
    pub raft_id: u64,
    pub node_id: NodeId,
    pub name: String,
    pub address: String,
}

/// Builds the id of a log entry.
pub(super) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

/// The term of an entry.
pub(super) fn term_of(id: &LogId) -> u64 {
    id.committed_leader_id().term
}
