//! Autopilot: health of the servers, and the changes of the configuration that follow from it. Pure.
//!
//! ```text
//!   members × configuration × progress × time ─► HealthTracker ─► ClusterHealth (for operators)
//!                                                  └────────────► AutopilotStep: identify, promote or remove one
//! ```
//!
//! | server | step |
//! |---|---|
//! | alive, not in the configuration | added as a learner after it was identified |
//! | learner, healthy for the stabilisation time | promoted to a voter |
//! | left | removed |
//! | silent, while its node has a client agent | removed |
//! | failed, with `cleanup_dead_servers` | removed, if fewer than half of the voters have failed and `min_quorum` remain |
//! | wiped: same node or address, other Raft id | the old id is removed |
//!
//! A step is only taken if it leaves a quorum of living voters.

use std::{
    collections::HashMap,
    net::SocketAddr,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;

use super::{
    health_report::{ClusterHealth, ServerHealth},
    server_member::ServerMember,
};
use usher_catalog::autopilot::AutopilotConfig;
use usher_gossip::membership::MemberStatus;
use usher_raft::{PeerProgress, RaftPeer};

/// Time after which a server unknown to gossip counts as dead.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
/// Time without contact after which a living server is identified again.
const SILENT_AFTER: Duration = Duration::from_secs(5);

/// State of the cluster at one moment.
pub(crate) struct AutopilotInput<'a> {
    pub(crate) config: &'a AutopilotConfig,
    /// Servers of this datacenter that gossip knows, in any status.
    pub(crate) members: &'a [ServerMember],
    /// Node ids of the client agents that are alive.
    pub(crate) clients: &'a [String],
    /// Servers of the Raft configuration.
    pub(crate) peers: &'a [RaftPeer],
    /// Progress of each peer, as far as the leader knows it.
    pub(crate) progress: &'a [PeerProgress],
    /// Index of the leader's last entry.
    pub(crate) last_index: u64,
    /// The leader's term.
    pub(crate) term: u64,
    pub(crate) now: Instant,
    pub(crate) wall: SystemTime,
}

/// Next change of the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AutopilotStep {
    /// Identifies a server, then adds it or updates its address.
    Identify(ServerMember),
    /// Makes a learner a voter.
    Promote(u64),
    /// Removes a server.
    Remove {
        /// Its Raft id.
        raft_id: u64,
        /// Reason, for the log.
        reason: &'static str,
    },
}

/// Health of each server, with the time of its last change.
#[derive(Debug, Default)]
pub(crate) struct HealthTracker {
    servers: HashMap<u64, HealthSince>,
}

#[derive(Clone, Copy, Debug)]
struct HealthSince {
    healthy: bool,
    at: Instant,
    wall: SystemTime,
}

impl HealthTracker {
    /// Takes in the current state and returns the report for operators.
    pub(crate) fn observe(&mut self, input: &AutopilotInput<'_>) -> ClusterHealth {
        self.servers.retain(|id, _| input.peers.iter().any(|peer| peer.raft_id == *id));
        let servers: Vec<ServerHealth> = input.peers.iter().map(|peer| self.observe_one(input, peer)).collect();
        let voters: Vec<_> = servers.iter().filter(|server| server.voter).collect();
        let healthy_voters = voters.iter().filter(|server| server.healthy).count();
        let quorum = voters.len() / 2 + 1;
        ClusterHealth {
            healthy: servers.iter().all(|server| server.healthy),
            failure_tolerance: healthy_voters.saturating_sub(quorum),
            servers,
        }
    }

    fn observe_one(&mut self, input: &AutopilotInput<'_>, peer: &RaftPeer) -> ServerHealth {
        let member = input.member_of(peer);
        let progress = input.progress.iter().find(|progress| progress.raft_id == peer.raft_id);
        let healthy = input.is_healthy(peer, member, progress);
        let fresh = HealthSince { healthy, at: input.now, wall: input.wall };
        let since = self.servers.entry(peer.raft_id).or_insert(fresh);
        if since.healthy != healthy {
            *since = fresh;
        }
        ServerHealth {
            id: peer.node_id.clone(),
            name: peer.node_name.clone(),
            address: peer.address.clone(),
            status: member.map_or(MemberStatus::None, |member| member.status),
            version: member.map_or_else(String::new, |member| member.version.clone()),
            leader: peer.leader,
            last_contact: if peer.leader { Some(Duration::ZERO) } else { progress.and_then(|it| it.last_contact) },
            last_term: input.term,
            last_index: if peer.leader { input.last_index } else { progress.map_or(0, |it| it.matched_index) },
            healthy,
            voter: peer.voter,
            stable_since: since.wall,
        }
    }

    /// The next step, if one is due. Each step is completed before the next is determined. `may_identify` excludes
    /// servers identified a short time ago.
    pub(crate) fn next_step(
        &self,
        input: &AutopilotInput<'_>,
        may_identify: impl Fn(&ServerMember) -> bool,
    ) -> Option<AutopilotStep> {
        self.removal(input).or_else(|| self.promotion(input)).or_else(|| input.unlisted_server(may_identify))
    }

    fn promotion(&self, input: &AutopilotInput<'_>) -> Option<AutopilotStep> {
        let stabilization_time = input.config.server_stabilization_time;
        let ready = |peer: &&RaftPeer| {
            !peer.voter
                && self
                    .servers
                    .get(&peer.raft_id)
                    .is_some_and(|since| since.healthy && input.now.duration_since(since.at) >= stabilization_time)
        };
        input.peers.iter().find(ready).map(|peer| AutopilotStep::Promote(peer.raft_id))
    }

    fn removal(&self, input: &AutopilotInput<'_>) -> Option<AutopilotStep> {
        let others = || input.peers.iter().filter(|peer| !peer.leader);
        let removable = |peer: &&RaftPeer| !peer.voter || input.keeps_quorum_without(peer);
        let left = others().filter(|peer| input.status_of(peer) == Some(MemberStatus::Left)).find(removable);
        if let Some(peer) = left {
            return Some(AutopilotStep::Remove { raft_id: peer.raft_id, reason: "it left" });
        }
        if let Some(peer) = others().filter(|peer| input.is_replaced(peer)).find(removable) {
            return Some(AutopilotStep::Remove { raft_id: peer.raft_id, reason: "another server has replaced it" });
        }
        if let Some(peer) = others().filter(|peer| input.is_client_now(peer)).find(removable) {
            return Some(AutopilotStep::Remove { raft_id: peer.raft_id, reason: "it is a client agent now" });
        }
        if !input.config.cleanup_dead_servers {
            return None;
        }
        let failed: Vec<&RaftPeer> = others().filter(|peer| peer.voter && self.is_dead(input, peer)).collect();
        let voters = input.peers.iter().filter(|peer| peer.voter).count();
        let remaining = voters.saturating_sub(failed.len());
        let is_minority = failed.len() < voters / 2;
        let keeps_min_quorum = input.config.min_quorum == 0 || remaining as u64 >= input.config.min_quorum;
        if !is_minority || !keeps_min_quorum {
            return None;
        }
        let dead = failed.into_iter().find(removable)?;
        Some(AutopilotStep::Remove { raft_id: dead.raft_id, reason: "it failed" })
    }
}

impl HealthTracker {
    /// Whether gossip reports it as failed, or has not known it for a long time.
    fn is_dead(&self, input: &AutopilotInput<'_>, peer: &RaftPeer) -> bool {
        match input.status_of(peer) {
            Some(status) => status == MemberStatus::Failed,
            None => self
                .servers
                .get(&peer.raft_id)
                .is_some_and(|since| !since.healthy && input.now.duration_since(since.at) >= FORGOTTEN_AFTER),
        }
    }
}

impl AutopilotInput<'_> {
    fn member_of(&self, peer: &RaftPeer) -> Option<&ServerMember> {
        self.members.iter().find(|member| member.node_id.eq_ignore_ascii_case(&peer.node_id))
    }

    fn status_of(&self, peer: &RaftPeer) -> Option<MemberStatus> {
        self.member_of(peer).map(|member| member.status)
    }

    fn is_healthy(&self, peer: &RaftPeer, member: Option<&ServerMember>, progress: Option<&PeerProgress>) -> bool {
        if peer.leader {
            return true;
        }
        let alive = member.is_some_and(ServerMember::is_alive);
        let keeps_up = progress.is_some_and(|progress| {
            let is_recent = progress.last_contact.is_some_and(|ago| ago <= self.config.last_contact_threshold);
            is_recent && self.last_index.saturating_sub(progress.matched_index) <= self.config.max_trailing_logs
        });
        alive && keeps_up
    }

    /// Whether a majority of the other voters is alive.
    fn keeps_quorum_without(&self, peer: &RaftPeer) -> bool {
        let remaining: Vec<&RaftPeer> =
            self.peers.iter().filter(|other| other.voter && other.raft_id != peer.raft_id).collect();
        let alive = remaining.iter().filter(|other| other.leader || self.status_of(other) == Some(MemberStatus::Alive));
        !remaining.is_empty() && alive.count() > remaining.len() / 2
    }

    /// Whether another living node has the server's name or address, because its host was wiped, or its node responds under
    /// another Raft id.
    fn is_replaced(&self, peer: &RaftPeer) -> bool {
        if self.member_of(peer).is_some() {
            let responds =
                |other: &RaftPeer| other.node_id.eq_ignore_ascii_case(&peer.node_id) && !self.is_silent(other);
            return self.is_silent(peer) && self.peers.iter().any(responds);
        }
        let at = peer.address.parse::<SocketAddr>().ok();
        self.members.iter().any(|member| {
            member.is_alive() && (member.name.eq_ignore_ascii_case(&peer.node_name) || Some(member.address) == at)
        })
    }

    /// Whether the server's node has a client agent, because its host was given another role.
    fn is_client_now(&self, peer: &RaftPeer) -> bool {
        self.is_silent(peer) && self.clients.iter().any(|id| id.eq_ignore_ascii_case(&peer.node_id))
    }

    fn is_silent(&self, peer: &RaftPeer) -> bool {
        let progress = self.progress.iter().find(|progress| progress.raft_id == peer.raft_id);
        !peer.leader && progress.and_then(|it| it.last_contact).is_none_or(|ago| ago >= SILENT_AFTER)
    }

    /// A living server that the configuration lacks or lists with other details, or that does not respond to Raft
    /// although it is alive: it may have lost its log.
    fn unlisted_server(&self, may_identify: impl Fn(&ServerMember) -> bool) -> Option<AutopilotStep> {
        let is_listed = |member: &ServerMember| {
            self.peers.iter().any(|peer| {
                peer.node_id.eq_ignore_ascii_case(&member.node_id)
                    && peer.node_name == member.name
                    && peer.address.parse() == Ok::<SocketAddr, _>(member.address)
                    && !self.is_silent(peer)
            })
        };
        let is_unlisted = |member: &&ServerMember| member.is_alive() && !is_listed(member) && may_identify(member);
        self.members.iter().find(is_unlisted).cloned().map(AutopilotStep::Identify)
    }
}

#[cfg(test)]
#[path = "autopilot_tests.rs"]
mod tests;
