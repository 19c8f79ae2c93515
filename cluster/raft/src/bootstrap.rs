//! Bootstrap of a cluster: this server's bootstrap vote, and the initial configuration.
//!
//! The server that bootstraps first asks every initial server for its vote. A server votes for one set of initial
//! servers only, keeps the vote on disk beside the log, and votes only while its log is pristine. So two groups of
//! servers can never bootstrap two clusters that share a server.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::PathBuf,
    sync::Arc,
};

use futures_util::future::BoxFuture;
use openraft::errors::{InitializeError, RaftError};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use usher_platform::datadir::write_atomically;

use super::{
    Consensus, RaftStartError,
    codec::{self, RecordKind},
    types::RaftNode,
};
use crate::ServerIdentity;

/// Reason for a refused bootstrap or bootstrap vote.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapError {
    #[error("this server is part of a cluster already")]
    NotPristine,
    #[error(
        "this server has voted to bootstrap a cluster with other servers: {initial_servers:?}. If one of these is \
         permanently gone, stop this server and remove {file}"
    )]
    VotedForOthers {
        /// Raft ids of the initial servers it voted for.
        initial_servers: BTreeSet<u64>,
        file: String,
    },
    #[error("this server ({0}) is not among the initial servers")]
    NotIncluded(u64),
    #[error("the vote cannot be stored: {0}")]
    Disk(String),
    #[error("Raft has stopped: {0}")]
    Stopped(String),
}

/// The bootstrap vote as stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BootstrapVote {
    #[serde(rename = "founders")]
    initial_servers: BTreeSet<u64>,
}

/// Storage of the bootstrap vote. Clones share it.
#[derive(Clone)]
pub(super) struct BootstrapVotes {
    /// File of the vote; `None` keeps it in memory.
    path: Option<PathBuf>,
    vote: Arc<Mutex<Option<BootstrapVote>>>,
}

impl BootstrapVotes {
    /// Creates a storage without a file.
    pub(super) fn in_memory() -> Self {
        Self { path: None, vote: Arc::default() }
    }

    /// Reads the vote at `path`, if there is one.
    pub(super) fn open(path: PathBuf) -> Result<Self, RaftStartError> {
        let stored = match fs::read(&path) {
            Ok(bytes) => {
                let vote = codec::decode(RecordKind::BootstrapVote, &bytes);
                Some(vote.map_err(|error| RaftStartError::damaged(&path, error.to_string()))?)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(RaftStartError::io(&path, error)),
        };
        Ok(Self { path: Some(path), vote: Arc::new(Mutex::new(stored)) })
    }

    /// Votes for `initial_servers`, unless there is a vote for others. The vote is on disk when this returns.
    async fn cast(&self, initial_servers: BTreeSet<u64>) -> Result<(), BootstrapError> {
        let mut current = self.vote.lock().await;
        if let Some(vote) = &*current {
            return match vote.initial_servers == initial_servers {
                true => Ok(()),
                false => {
                    let file = self
                        .path
                        .as_ref()
                        .map_or("nothing: it is in memory".to_owned(), |path| path.display().to_string());
                    Err(BootstrapError::VotedForOthers { initial_servers: vote.initial_servers.clone(), file })
                }
            };
        }
        let vote = BootstrapVote { initial_servers };
        if let Some(path) = self.path.clone() {
            let disk = |error: String| BootstrapError::Disk(format!("{}: {error}", path.display()));
            let record = codec::encode(RecordKind::BootstrapVote, &vote).map_err(|error| disk(error.to_string()))?;
            let target = path.clone();
            let written = usher_platform::blocking::run(move || write_atomically(&target, &record)).await;
            written.map_err(io::Error::other).and_then(|written| written).map_err(|error| disk(error.to_string()))?;
        }
        *current = Some(vote);
        Ok(())
    }
}

impl Consensus {
    /// Whether there never was a log entry or a vote: this server may bootstrap a cluster or join one.
    pub fn is_pristine(&self) -> bool {
        self.log.cache().is_pristine()
    }

    /// Votes to bootstrap a cluster with exactly these servers, this one included. Repeating the same vote succeeds.
    pub fn vote_for_bootstrap<'a>(
        &'a self,
        initial_servers: &'a [ServerIdentity],
    ) -> BoxFuture<'a, Result<(), BootstrapError>> {
        Box::pin(async move {
            let ids: BTreeSet<u64> = initial_servers.iter().map(|server| server.raft_id).collect();
            if !ids.contains(&self.raft_id) {
                return Err(BootstrapError::NotIncluded(self.raft_id));
            }
            if !self.is_pristine() {
                return Err(BootstrapError::NotPristine);
            }
            self.bootstrap_votes.cast(ids).await
        })
    }

    /// Bootstraps a cluster with exactly these servers as voters and starts an election. One initial server calls this
    /// after all have voted; the others receive the configuration by the log. A repeated call changes nothing.
    pub fn bootstrap_cluster<'a>(
        &'a self,
        initial_servers: &'a [ServerIdentity],
    ) -> BoxFuture<'a, Result<(), BootstrapError>> {
        Box::pin(async move {
            let members: BTreeMap<u64, RaftNode> =
                initial_servers.iter().map(|server| (server.raft_id, RaftNode::from(server))).collect();
            let ids: BTreeSet<u64> = members.keys().copied().collect();
            match self.vote_for_bootstrap(initial_servers).await {
                Ok(()) => {}
                Err(BootstrapError::NotPristine) if self.voter_ids() == ids => return Ok(()),
                Err(error) => return Err(error),
            }
            match self.raft.initialize(members).await {
                // `initialize` starts the election.
                Ok(()) => Ok(()),
                Err(RaftError::APIError(InitializeError::NotInMembers(_))) => {
                    Err(BootstrapError::NotIncluded(self.raft_id))
                }
                Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Err(BootstrapError::NotPristine),
                Err(error) => Err(BootstrapError::Stopped(error.to_string())),
            }
        })
    }

    fn voter_ids(&self) -> BTreeSet<u64> {
        super::latest_metrics(&mut self.raft.metrics()).membership_config.membership().voter_ids().collect()
    }
}

impl From<&ServerIdentity> for RaftNode {
    fn from(server: &ServerIdentity) -> Self {
        Self { node_id: server.node_id.clone(), name: server.name.clone(), address: server.address.clone() }
    }
}
