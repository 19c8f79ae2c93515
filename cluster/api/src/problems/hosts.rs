//! The state of hosts, by gossip and by the catalog. Pure.
//!
//! Gossip goes first: without a leader, or while it holds back, the catalog does not learn of failures.

use std::collections::BTreeMap;

use usher_cluster::liveness::{HostEvidence, OutReason, UnknownReason, Verdict};
use usher_gossip::membership::MemberPhase;
use usher_model::{AnyCase, HealthStatus, SERF_HEALTH, api::HealthCounts};

use super::facts::ClusterFacts;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HostState {
    Alive,
    /// It has announced its stop, and its instances stay for its restart grace.
    Restarting,
    /// It gossips, but reaches no server.
    CutOff,
    Failed,
}

/// The hosts with an agent that the caller may read, without those that have left.
pub(super) struct HostTable<'a> {
    hosts: BTreeMap<AnyCase<'a>, (&'a str, HostState)>,
    /// The causes of the failed hosts that have a known one.
    causes: BTreeMap<AnyCase<'a>, &'static str>,
}

impl<'a> HostTable<'a> {
    pub(super) fn of(facts: &'a ClusterFacts<'_>) -> Self {
        let (mut hosts, mut causes) = (BTreeMap::new(), BTreeMap::new());
        for entry in facts.state.agent_nodes() {
            let has_failed = entry.check(SERF_HEALTH).is_some_and(|check| check.status == HealthStatus::Critical);
            let state = if has_failed { HostState::Failed } else { HostState::Alive };
            hosts.insert(AnyCase(&entry.node.name), (entry.node.name.as_str(), state));
        }
        for member in &facts.members {
            let key = AnyCase(&member.name);
            let name = member.name.as_str();
            let is_marked = hosts.get(&key).is_some_and(|(_, state)| *state == HostState::Failed);
            let evidence = HostEvidence::of(member).trusting_gossip();
            match evidence.judge() {
                Verdict::Out(OutReason::Left) => hosts.remove(&key),
                Verdict::Out(reason) => {
                    causes.extend(reason.cause().map(|cause| (key, cause)));
                    hosts.insert(key, (name, HostState::Failed))
                }
                Verdict::Unknown(UnknownReason::Restarting) if is_marked => None,
                Verdict::Unknown(_) if matches!(evidence.phase, MemberPhase::Restarting(_)) => {
                    hosts.insert(key, (name, HostState::Restarting))
                }
                // A current catalog has the leader's view, by which DNS answers.
                _ if facts.age.is_none() && hosts.contains_key(&key) => None,
                _ => hosts.insert(key, (name, HostState::Alive)),
            };
        }
        for name in &facts.cut_off {
            hosts.insert(AnyCase(name), (name.as_str(), HostState::CutOff));
        }
        hosts.retain(|_, (name, _)| facts.may_read_node(name));
        Self { hosts, causes }
    }

    /// The state of a node; `None` if it has no agent.
    pub(super) fn state(&self, node: &str) -> Option<HostState> {
        self.hosts.get(&AnyCase(node)).map(|(_, state)| *state)
    }

    /// Why a node has failed; empty if it just does not respond.
    pub(super) fn cause(&self, node: &str) -> &'static str {
        self.causes.get(&AnyCase(node)).copied().unwrap_or_default()
    }

    pub(super) fn names_in(&self, wanted: HostState) -> impl Iterator<Item = &'a str> {
        self.hosts.values().filter(move |(_, state)| *state == wanted).map(|(name, _)| *name)
    }

    pub(super) fn counts(&self) -> HealthCounts {
        let [passing, warning, critical] =
            [HostState::Alive, HostState::CutOff, HostState::Failed].map(|state| self.names_in(state).count());
        HealthCounts { passing: passing + self.names_in(HostState::Restarting).count(), warning, critical }
    }
}
