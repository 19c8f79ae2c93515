//! Changes of the cluster's configuration: learners and voters. On the leader only, one change at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::BoxFuture;
use openraft::{
    ChangeMembers, Instant as _,
    errors::{ChangeMembershipError, ClientWriteError, ForwardToLeader, RaftError},
    type_config::alias::InstantOf,
};
use tokio::time::timeout;
use usher_platform::backoff::{Backoff, Retries};

use super::{
    Consensus, RaftMetrics,
    holder::Holder,
    latest_metrics,
    types::{Membership, RaftNode, TypeConfig},
};
use crate::ServerIdentity;

/// Maximum wait for an earlier change, or for a new leader to commit its first entry.
const READY_TIMEOUT: Duration = Duration::from_secs(5);
/// Deadline for a quorum to commit a change. A voter may have died too recently for the quorum check to know.
const AGREEMENT: Duration = Duration::from_secs(10);
/// Pauses between attempts.
const PAUSES: Backoff = Backoff::constant(Duration::from_millis(10));

/// Reason the configuration was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigurationChangeError {
    /// This server is not the leader. Nothing was done.
    #[error("not the leader")]
    NotLeader,
    #[error("server {0} is not part of the configuration")]
    NotFound(u64),
    /// The remaining voters would have no quorum. Nothing was done.
    #[error("without server {server} only {alive} of {voters} voters would be alive, which is not a quorum")]
    WouldLoseQuorum {
        /// Raft id of the server to remove.
        server: u64,
        /// Remaining voters that are alive.
        alive: usize,
        /// Remaining voters.
        voters: usize,
    },
    /// Leadership was lost before the commit: the change may or may not take effect.
    #[error("leadership lost while committing log")]
    OutcomeUnknown,
    /// No quorum in time: the change may still take effect when the voters are back.
    #[error(
        "too few voters agreed to the change within {AGREEMENT:?}: it may still be completed when they respond again"
    )]
    TimedOut,
    #[error("{0}")]
    Refused(String),
    #[error("Raft has stopped: {0}")]
    Stopped(String),
}

type ConfigurationChange = ChangeMembers<u64, RaftNode>;

impl Consensus {
    /// Adds a server as a learner. Updates its name and address if it is in the configuration already.
    pub fn add_learner<'a>(
        &'a self,
        server: &'a ServerIdentity,
    ) -> BoxFuture<'a, Result<(), ConfigurationChangeError>> {
        Box::pin(async move {
            let _turn = self.change_lock.lock().await;
            match self.membership().get_node(&server.raft_id) {
                Some(known) => self.replace_entry(known, server).await,
                None => {
                    let nodes = BTreeMap::from([(server.raft_id, RaftNode::from(server))]);
                    self.change_configuration(ConfigurationChange::AddNodes(nodes), true).await
                }
            }
        })
    }

    /// Updates a server's name and address in the configuration.
    pub fn update_server<'a>(
        &'a self,
        server: &'a ServerIdentity,
    ) -> BoxFuture<'a, Result<(), ConfigurationChangeError>> {
        Box::pin(async move {
            let _turn = self.change_lock.lock().await;
            match self.membership().get_node(&server.raft_id) {
                Some(known) => self.replace_entry(known, server).await,
                None => Err(ConfigurationChangeError::NotFound(server.raft_id)),
            }
        })
    }

    /// Replaces the entry `known`. A new holder needs a quorum without its Raft id. The servers of a confirmed renaming are
    /// written with it, since some of them alone might be no quorum after a restart.
    async fn replace_entry(&self, known: &RaftNode, server: &ServerIdentity) -> Result<(), ConfigurationChangeError> {
        let new = RaftNode::from(server);
        if *known == new {
            return Ok(());
        }
        let has_new_holder = Holder::listed(known).is_some_and(|holder| holder != Holder::of(&new));
        let _change = has_new_holder.then(|| self.addresses.begin_holder_change(server.raft_id));
        let mut nodes = self.addresses.uncommitted_renames();
        nodes.insert(server.raft_id, new);
        self.change_configuration(ConfigurationChange::SetNodes(nodes), true).await
    }

    /// Makes a learner a voter.
    pub fn promote(&self, raft_id: u64) -> BoxFuture<'_, Result<(), ConfigurationChangeError>> {
        Box::pin(async move {
            let _turn = self.change_lock.lock().await;
            let membership = self.membership();
            if membership.get_node(&raft_id).is_none() {
                return Err(ConfigurationChangeError::NotFound(raft_id));
            }
            if membership.voter_ids().any(|id| id == raft_id) {
                return self.leave_joint_configuration().await;
            }
            self.leave_joint_configuration().await?;
            self.change_configuration(ConfigurationChange::AddVoterIds(BTreeSet::from([raft_id])), true).await
        })
    }

    /// Removes a server, unless the remaining voters would have no quorum.
    pub fn remove_server(&self, raft_id: u64) -> BoxFuture<'_, Result<(), ConfigurationChangeError>> {
        Box::pin(async move {
            let _turn = self.change_lock.lock().await;
            self.leave_joint_configuration().await?;
            let metrics = latest_metrics(&mut self.raft.metrics());
            let membership = metrics.membership_config.membership();
            if membership.get_node(&raft_id).is_none() {
                return Err(ConfigurationChangeError::NotFound(raft_id));
            }
            let voters: BTreeSet<u64> = membership.voter_ids().collect();
            if !voters.contains(&raft_id) {
                return self
                    .change_configuration(ConfigurationChange::RemoveNodes(BTreeSet::from([raft_id])), true)
                    .await;
            }
            self.ensure_quorum_without(&voters, raft_id).await?;
            self.change_configuration(ConfigurationChange::RemoveVoters(BTreeSet::from([raft_id])), false).await
        })
    }

    /// Completes a change left in a joint configuration by an earlier leader or by a recovery.
    pub fn finish_change(&self) -> BoxFuture<'_, Result<(), ConfigurationChangeError>> {
        Box::pin(async move {
            if self.membership().get_joint_config().len() < 2 {
                return Ok(());
            }
            let _turn = self.change_lock.lock().await;
            self.leave_joint_configuration().await
        })
    }

    /// As [`Self::finish_change`], for callers that hold the lock.
    async fn leave_joint_configuration(&self) -> Result<(), ConfigurationChangeError> {
        match self.membership().get_joint_config().len() {
            0 | 1 => Ok(()),
            _ => self.change_configuration(ConfigurationChange::AddVoterIds(BTreeSet::new()), true).await,
        }
    }

    /// Refuses a removal unless a quorum of the remaining voters responds to a new heartbeat in time. An earlier
    /// response is not enough: once the change is in the log, no leader can be elected without that quorum.
    async fn ensure_quorum_without(
        &self,
        voters: &BTreeSet<u64>,
        removed: u64,
    ) -> Result<(), ConfigurationChangeError> {
        let remaining: Vec<u64> = voters.iter().copied().filter(|id| *id != removed).collect();
        let asked = InstantOf::<TypeConfig>::now();
        self.raft.trigger().heartbeat().await.map_err(|fatal| ConfigurationChangeError::Stopped(fatal.to_string()))?;
        let mut retries = Retries::within(self.max_silence, PAUSES);
        loop {
            let metrics = latest_metrics(&mut self.raft.metrics());
            let is_alive = |id: &&u64| **id == self.raft_id || last_response(&metrics, **id) >= Some(asked);
            let alive = remaining.iter().filter(is_alive).count();
            if alive > remaining.len() / 2 {
                return Ok(());
            }
            if !retries.wait().await {
                let voters = remaining.len();
                return Err(ConfigurationChangeError::WouldLoseQuorum { server: removed, alive, voters });
            }
        }
    }

    /// Whether a peer has responded to the leader within `max_silence`.
    pub(super) fn has_answered_lately(&self, metrics: &RaftMetrics, id: u64) -> bool {
        last_response(metrics, id).is_some_and(|at| at.elapsed() < self.max_silence)
    }

    fn membership(&self) -> Membership {
        latest_metrics(&mut self.raft.metrics()).membership_config.membership().clone()
    }

    async fn change_configuration(
        &self,
        change: ConfigurationChange,
        retain: bool,
    ) -> Result<(), ConfigurationChangeError> {
        let mut retries = Retries::within(READY_TIMEOUT, PAUSES);
        loop {
            // A change that times out in the joint configuration is completed by `finish_change`.
            let error = match timeout(AGREEMENT, self.raft.change_membership(change.clone(), retain)).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) => error,
                Err(_) => return Err(ConfigurationChangeError::TimedOut),
            };
            let error = match error {
                RaftError::APIError(error) => error,
                RaftError::Fatal(fatal) => return Err(ConfigurationChangeError::Stopped(fatal.to_string())),
            };
            if !self.is_transient(&error) || !retries.wait().await {
                return Err(refusal(error));
            }
        }
    }

    /// Whether a retry may succeed: another change is in progress, or the leader is new.
    fn is_transient(&self, error: &ClientWriteError<TypeConfig>) -> bool {
        match error {
            ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
            ) => true,
            ClientWriteError::ForwardToLeader(ForwardToLeader { leader_id: None, .. }) => self.status().is_leader,
            _ => false,
        }
    }
}

/// When the leader sent the last request that a peer has responded to.
fn last_response(metrics: &RaftMetrics, id: u64) -> Option<InstantOf<TypeConfig>> {
    metrics.heartbeat.as_ref()?.get(&id).copied().flatten().map(|sent| *sent)
}

fn refusal(error: ClientWriteError<TypeConfig>) -> ConfigurationChangeError {
    match error {
        ClientWriteError::ForwardToLeader(_) => ConfigurationChangeError::NotLeader,
        ClientWriteError::LogEntryDiscarded(_) => ConfigurationChangeError::OutcomeUnknown,
        other => ConfigurationChangeError::Refused(other.to_string()),
    }
}
