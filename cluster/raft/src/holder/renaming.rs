//! New holders for several Raft ids at once, agreed without a leader. Pure.
//!
//! ```text
//!   a voter hears from all voters ─► proposes them as the holders ─► each accepts one proposal, and no other
//!     ─► confirmed for whoever hears that all have accepted it ─► election ─► the leader writes it to the log
//! ```
//!
//! Voters propose this only if all of them have new names, so that no original ever counts together with a copy. Otherwise
//! an operator has to confirm that the former holders are gone.
//!
//! The first leader is one with the most recent log, so a write is kept if any voter has it.
//!
//! If all voters have new names, the renaming is automatic. Recreated containers need this. If the originals run
//! elsewhere, the two sets share no server, so each log stays consistent. When they meet, gossip refuses the second
//! agent with a node id, and `duplicate-node` is raised; neither is stopped, since either may be the one in use. With
//! different node ids client agents would use both, so the one with the later configuration stops. A leader accepts no
//! server that is part of another quorum.
//!
//! If half or more have new names, but not all, it takes `usher operator raft accept-renamed`. The originals may be
//! part of a quorum behind a partition, even though every id has responded.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Holder;
use crate::types::RaftNode;

/// Term and index of the last entry of a log.
pub(crate) type LogEnd = (u64, u64);

/// A proposal of holders.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Renaming {
    pub(crate) servers: BTreeMap<u64, RaftNode>,
    /// Log index of the committed configuration that it replaces. Servers with a later one ignore it.
    pub(crate) configuration_index: u64,
    /// The end of the most recent of their logs. No server with an older one campaigns: a majority may include stale copies.
    pub(crate) log_end: LogEnd,
    pub(crate) is_confirmed: bool,
}

/// One server's state, with the responses of all others.
pub(crate) struct VoterCensus<'a> {
    pub(crate) raft_id: u64,
    pub(crate) own: &'a RaftNode,
    /// The voters, as the committed configuration lists them.
    pub(crate) voters: &'a BTreeMap<u64, RaftNode>,
    pub(crate) configuration_index: u64,
    pub(crate) log_end: LogEnd,
    pub(crate) responses: Vec<VoterResponse<'a>>,
}

/// Another server that has responded under a Raft id, with the proposal that it has accepted.
pub(crate) struct VoterResponse<'a> {
    pub(crate) raft_id: u64,
    pub(crate) server: &'a RaftNode,
    pub(crate) log_end: LogEnd,
    pub(crate) renaming: Option<&'a Renaming>,
}

/// Reason why an operator's confirmation changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenamingError {
    #[error("the cluster has a leader, which accepts renamed servers by itself")]
    HasLeader,
    #[error("no voter responds under a new name")]
    NoneRenamed,
    #[error("only {responding} of {voters} voters respond, which is not a quorum: start more, or use peers.json")]
    NoQuorum { responding: usize, voters: usize },
}

impl Renaming {
    fn includes(&self, raft_id: u64, server: &RaftNode) -> bool {
        self.servers.get(&raft_id).is_some_and(|named| Holder::of(named) == Holder::of(server))
    }

    fn has_holders_of(&self, other: &Self) -> bool {
        self.servers.len() == other.servers.len() && other.servers.iter().all(|(id, it)| self.includes(*id, it))
    }
}

impl VoterCensus<'_> {
    /// The proposal that this server has accepted from here on, if it had accepted `accepted`.
    pub(crate) fn advance(&self, accepted: Option<Renaming>) -> Option<Renaming> {
        if accepted.as_ref().is_some_and(|it| it.is_confirmed) {
            return accepted;
        }
        if let Some(confirmed) = self.offers().find(|it| it.is_confirmed) {
            return Some(confirmed.clone());
        }
        let renaming = accepted.or_else(|| self.offers().next().cloned()).or_else(|| self.propose())?;
        let has_accepted = |raft_id: u64| {
            self.responses.iter().any(|it| {
                it.raft_id == raft_id
                    && renaming.includes(raft_id, it.server)
                    && it.renaming.is_some_and(|theirs| theirs.has_holders_of(&renaming))
            })
        };
        let is_confirmed = renaming.servers.keys().all(|id| *id == self.raft_id || has_accepted(*id));
        Some(Renaming { is_confirmed, ..renaming })
    }

    /// The servers that respond, confirmed by an operator.
    pub(crate) fn confirm_responding(&self) -> Result<Renaming, RenamingError> {
        let renaming = Renaming { is_confirmed: true, ..self.responding() };
        if self.count_renamed(&renaming) == 0 {
            return Err(RenamingError::NoneRenamed);
        }
        let responding = renaming.servers.len();
        if responding <= self.voters.len() / 2 {
            return Err(RenamingError::NoQuorum { responding, voters: self.voters.len() });
        }
        Ok(renaming)
    }

    /// Proposals of other servers that include this one, and are not outdated.
    fn offers(&self) -> impl Iterator<Item = &Renaming> {
        let all = self.responses.iter().filter_map(|it| it.renaming);
        all.filter(|it| it.includes(self.raft_id, self.own) && it.configuration_index >= self.configuration_index)
    }

    fn propose(&self) -> Option<Renaming> {
        let renaming = self.responding();
        let renamed = self.count_renamed(&renaming);
        (renamed > 0 && renamed == self.voters.len()).then_some(renaming)
    }

    fn responding(&self) -> Renaming {
        let servers = self.voters.iter().filter_map(|(id, listed)| Some((*id, self.claimant(*id, listed)?.clone())));
        let servers: BTreeMap<u64, RaftNode> = servers.collect();
        let named = self.responses.iter().filter(|it| servers.get(&it.raft_id) == Some(it.server));
        let log_end = named.map(|it| it.log_end).fold(self.log_end, Ord::max);
        Renaming { servers, configuration_index: self.configuration_index, log_end, is_confirmed: false }
    }

    /// The listed holder if it responds, else the only server that does under this id.
    fn claimant(&self, raft_id: u64, listed: &RaftNode) -> Option<&RaftNode> {
        let others = self.responses.iter().filter(|it| it.raft_id == raft_id).map(|it| it.server);
        let claimants: Vec<&RaftNode> = others.chain((raft_id == self.raft_id).then_some(self.own)).collect();
        let original = claimants.iter().find(|it| Holder::of(it) == Holder::of(listed));
        let only = claimants.first().filter(|first| claimants.iter().all(|it| it.is_same_server(first)));
        original.or(only).copied()
    }

    fn count_renamed(&self, renaming: &Renaming) -> usize {
        let present = self.voters.iter().filter(|(id, _)| renaming.servers.contains_key(id));
        present.filter(|(id, listed)| !renaming.includes(**id, listed)).count()
    }
}

#[cfg(test)]
mod tests {
    use usher_model::NodeId;

    use super::*;

    /// The first letter of its name stands for its Raft id. The configuration lists the names of one letter.
    fn server(name: &str) -> (u64, RaftNode) {
        (
            name.as_bytes()[0].into(),
            RaftNode { name: name.to_owned(), node_id: NodeId::default(), address: name.to_owned() },
        )
    }

    /// Running servers with what they have accepted.
    struct Servers {
        voters: BTreeMap<u64, RaftNode>,
        accepted: BTreeMap<&'static str, Renaming>,
    }

    impl Servers {
        fn of(voters: &str) -> Self {
            Self { voters: voters.split(' ').map(server).collect(), accepted: BTreeMap::new() }
        }

        fn census<T>(&self, name: &str, reached: &str, index: u64, look: impl FnOnce(VoterCensus<'_>) -> T) -> T {
            let others: Vec<_> = reached.split(' ').filter(|other| *other != name).map(server).collect();
            let responses = others.iter().map(|(raft_id, server)| VoterResponse {
                raft_id: *raft_id,
                server,
                log_end: (1, *raft_id),
                renaming: self.accepted.get(server.name.as_str()),
            });
            let (raft_id, own) = server(name);
            let responses = responses.collect();
            look(VoterCensus {
                raft_id,
                own: &own,
                voters: &self.voters,
                configuration_index: index,
                log_end: (1, raft_id),
                responses,
            })
        }

        /// Lets `name` ask the servers `reached`. Returns whether it has a confirmed renaming.
        fn ask(&mut self, name: &'static str, reached: &str) -> bool {
            let next = self.census(name, reached, 1, |census| census.advance(self.accepted.get(name).cloned()));
            self.accepted.extend(next.map(|renaming| (name, renaming)));
            self.accepted.get(name).is_some_and(|it| it.is_confirmed)
        }

        /// Lets all ask each other until nothing changes. Returns those with a confirmed renaming.
        fn settle(&mut self, running: &'static str) -> usize {
            (0..3).map(|_| running.split(' ').filter(|name| self.ask(name, running)).count()).max().unwrap()
        }
    }

    #[test]
    fn voters_agree_only_if_no_second_quorum_can_remain() {
        for (voters, running, confirmed) in [
            ("a b c", "a2 b2 c2", 3),
            ("a b c", "a2 b2", 0),
            ("a b c", "a b2 c2", 0),
            ("a b c", "a b c2", 0),
            ("a b c", "a b c", 0),
            ("a b c", "a2 b2 c2 c", 0),
            ("a b c", "a2 b2 c2 c3", 0),
            ("a b", "a2 b2", 2),
            ("a b", "a b2", 0),
            ("a b", "a b", 0),
            ("a b c d", "a b c2 d2", 0),
        ] {
            assert_eq!(Servers::of(voters).settle(running), confirmed, "{running} for {voters}");
        }
    }

    #[test]
    fn two_copies_of_one_voter_are_never_both_confirmed() {
        let mut servers = Servers::of("a b c");
        assert_eq!(servers.settle("a2 b2 c2"), 3);
        assert!(!servers.ask("c3", "a2 b2"));

        let mut servers = Servers::of("a b c");
        servers.ask("a2", "b2 c2");
        servers.ask("b2", "c3");
        servers.ask("c3", "a2 b2");
        servers.ask("b2", "c3");
        assert_eq!(servers.settle("a2 b2 c2") + servers.settle("a2 b2 c3"), 0, "each has accepted one proposal");
    }

    #[test]
    fn all_learn_the_end_of_the_most_recent_log() {
        let mut servers = Servers::of("a b c");
        servers.settle("a2 b2 c2");
        assert!(servers.accepted.values().map(|it| it.log_end).eq([(1, server("c").0); 3]));
    }

    #[test]
    fn a_server_with_a_later_configuration_ignores_a_proposal() {
        let mut servers = Servers::of("a b c");
        servers.settle("a2 b2 c2");
        assert!(servers.census("b2", "a2", 1, |census| census.advance(None)).is_some());
        assert!(servers.census("b2", "a2", 2, |census| census.advance(None)).is_none());
    }

    #[test]
    fn an_operator_confirms_a_quorum_with_new_names() {
        let mut servers = Servers::of("a b c");
        let confirm = |servers: &Servers, name, reached| servers.census(name, reached, 1, |it| it.confirm_responding());
        assert_eq!(confirm(&servers, "a", "b"), Err(RenamingError::NoneRenamed));
        assert_eq!(confirm(&servers, "a", "b b2"), Err(RenamingError::NoneRenamed), "the original responds");
        assert_eq!(confirm(&servers, "a2", "a2"), Err(RenamingError::NoQuorum { responding: 1, voters: 3 }));
        servers.accepted.insert("a", confirm(&servers, "a", "b2").unwrap());
        assert!(servers.ask("b2", "a"));
    }
}
