//! This server's claim to its Raft id. While the configuration lists it otherwise, or no leader addresses it, it introduces
//! itself to all servers. It stops if one of them knows its original, and else advances a renaming.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use usher_platform::ticks::sleep_to_tick;

use super::{
    Holder,
    introduction::{INTRODUCTION_TIME, Introduction, IntroductionAnswer},
    refusal::RefusedCopy,
    renaming::{RenamingError, VoterCensus, VoterResponse},
};
use crate::{Consensus, RaftStartError, types::RaftNode, wait_until_stopped};

/// Pause between two rounds of introductions.
const INTERVAL: Duration = Duration::from_secs(1);

/// Responses to one round of introductions, by the Raft id that was asked for.
struct IntroductionAnswers(Vec<(u64, Option<IntroductionAnswer>)>);

impl IntroductionAnswers {
    fn received(&self) -> impl Iterator<Item = (u64, &IntroductionAnswer)> {
        self.0.iter().filter_map(|(raft_id, answer)| Some((*raft_id, answer.as_ref()?)))
    }
}

/// A voter that has a new name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenamedServer {
    pub former_name: String,
    pub server: RaftNode,
}

/// Runs until Raft stops.
pub(crate) async fn run(consensus: Consensus) {
    let rounds = async {
        loop {
            consensus.review_claim().await;
            sleep_to_tick(INTERVAL).await;
        }
    };
    tokio::select! {
        _reported_elsewhere = wait_until_stopped(consensus.raft.clone()) => {}
        () = rounds => {}
    }
}

impl Consensus {
    /// Reason why this server may not start with its data directory, if that is a copy of another server's. Its port is not
    /// served yet, so whoever responds is another process.
    pub(crate) async fn refusal_at_start(&self) -> Result<Option<String>, RaftStartError> {
        if let Some(reason) = self.refusal_file.read()? {
            self.introduce_to_all(true).await;
            return Ok(Some(reason));
        }
        let own = self.addresses.own();
        let Some(listed) = self.addresses.settled_entry(self.raft_id).filter(|it| !it.is_same_server(own)) else {
            return Ok(None);
        };
        let answers = self.introduce_to_all(false).await;
        if let Some(original) = self.find_rival(&answers) {
            self.refusal_file.write(&original.to_string()).await;
            return Ok(Some(format!(
                "is a copy of that of {original}, which is running: remove it to add this server as a new one"
            )));
        }
        Ok(self.refusal_of_other_voter(&listed))
    }

    /// Refuses a server that the configuration lists under another Raft id, at the address of the one whose log it has.
    fn refusal_of_other_voter(&self, listed: &RaftNode) -> Option<String> {
        let own = self.addresses.own();
        let is_own = |node_id: &str| own.node_id == node_id;
        if listed.address != own.address || is_own(&listed.node_id) {
            return None;
        }
        let own_entry = self.status().peers.into_iter().find(|peer| is_own(&peer.node_id))?;
        let RaftNode { name, node_id, .. } = listed;
        Some(format!(
            "is a copy of that of {name}, but this is the server {}: remove it to add this server as a new one. To run \
             {name} here instead, start it with that name and the node id {node_id}",
            own_entry.node_name
        ))
    }

    /// Whether this server has a leader, and the configuration lists it as it runs.
    pub(super) fn is_established(&self) -> bool {
        self.leader().is_some() && self.addresses.lists(self.addresses.own())
    }

    async fn review_claim(&self) {
        let has_leader = self.leader().is_some();
        if has_leader {
            self.addresses.update_renaming(|accepted| accepted.filter(|it| it.is_confirmed));
        }
        if self.is_established() {
            return;
        }
        let answers = self.introduce_to_all(false).await;
        if let Some(original) = self.find_rival(&answers) {
            self.stop_as_copy(&original.to_string()).await;
        } else if !has_leader {
            self.with_census(&answers, |census| self.addresses.update_renaming(|accepted| census.advance(accepted)));
        }
    }

    /// Ends this server, because `original` (name and address) runs with its Raft id.
    pub(crate) async fn stop_as_copy(&self, original: &str) {
        self.refusal_file.write(original).await;
        self.failure.report(&format!(
            "the server {original} has this one's Raft id {}: the data directory of one is a copy of the other's, and \
             only one can continue. To add this one as a new server, remove raft/ from its data directory",
            self.raft_id
        ));
    }

    async fn introduce_to_all(&self, is_refused: bool) -> IntroductionAnswers {
        let introduction = Introduction { server: Some(self.addresses.own().clone()), is_refused };
        let answers = self.addresses.possible_places().into_iter().map(async |(raft_id, address)| {
            (raft_id, self.introduce((raft_id, &address), &introduction, INTRODUCTION_TIME).await)
        });
        IntroductionAnswers(join_all(answers).await)
    }

    /// The running holder of this server's Raft id, by a configuration that is not older than the one here. A holder believes
    /// only the servers that it lists: others may be a copy of the whole cluster.
    fn find_rival<'a>(&self, answers: &'a IntroductionAnswers) -> Option<&'a RaftNode> {
        let is_holder = self.addresses.check_own_holder().is_ok();
        let is_credible = |(raft_id, answer): &(u64, &IntroductionAnswer)| {
            let listed = self.addresses.settled_entry(*raft_id);
            let is_listed = listed.is_some_and(|listed| Holder::of(&listed) == Holder::of(&answer.server));
            answer.configuration_index >= self.addresses.configuration_index() && (is_listed || !is_holder)
        };
        answers.received().filter(is_credible).find_map(|(_, answer)| answer.rival.as_ref())
    }

    fn with_census<T>(&self, answers: &IntroductionAnswers, decide: impl FnOnce(&VoterCensus<'_>) -> T) -> T {
        let responses = answers.received().map(|(raft_id, answer)| VoterResponse {
            raft_id,
            server: &answer.server,
            log_end: answer.log_end,
            renaming: answer.renaming.as_ref(),
        });
        decide(&VoterCensus {
            raft_id: self.raft_id,
            own: self.addresses.own(),
            voters: &self.addresses.voters(),
            configuration_index: self.addresses.configuration_index(),
            log_end: self.log_end(),
            responses: responses.collect(),
        })
    }

    /// Lets the voters that respond under new names vote, on an operator's word that their former holders are gone.
    pub fn accept_renamed(&self) -> BoxFuture<'_, Result<Vec<RenamedServer>, RenamingError>> {
        Box::pin(async move {
            let answers = self.introduce_to_all(false).await;
            if self.leader().is_some() {
                return Err(RenamingError::HasLeader);
            }
            let voters = self.addresses.voters();
            let renaming = self.with_census(&answers, |census| census.confirm_responding())?;
            self.addresses.update_renaming(|_| Some(renaming));
            let renamed = self.addresses.uncommitted_renames().into_iter().filter_map(|(raft_id, server)| {
                Some(RenamedServer { former_name: voters.get(&raft_id)?.name.clone(), server })
            });
            Ok(renamed.collect())
        })
    }

    /// The server whose Raft id this one has, as long as the others have not accepted it in its place.
    pub fn awaited_predecessor(&self) -> Option<RaftNode> {
        if self.addresses.check_own_holder().is_ok() {
            return None;
        }
        self.addresses.committed_entry(self.raft_id)
    }

    /// Copies of servers that have tried to start lately.
    pub fn refused_copies(&self) -> Vec<RefusedCopy> {
        self.refused_copies.current(|copy| self.addresses.lists(copy))
    }
}
