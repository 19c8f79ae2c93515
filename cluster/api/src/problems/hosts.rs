//! The state of hosts, by gossip and by the catalog. Pure.
//!
//! Gossip goes first: without a leader, or while it holds back, the catalog does not learn of failures.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use usher_catalog::NodeEntry;
use usher_cluster::liveness::{HostEvidence, OutReason, UnknownReason, Verdict};
use usher_gossip::membership::MemberPhase;
use usher_model::{
    AnyCase,
    api::{HealthCounts, ProblemKind, ProblemSeverity},
};

use super::{
    facts::{ClusterFacts, JudgedService},
    group::{FAILED_SERVERS, ProblemGroup, ProblemGroups},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostState {
    Alive,
    /// It has announced its stop, and its instances stay for its restart grace.
    Restarting,
    /// It gossips, but reaches no server.
    CutOff,
    Failed,
}

/// The hosts with an agent that the caller may read, without those that have left.
pub struct HostTable<'a> {
    hosts: BTreeMap<AnyCase<'a>, (&'a str, HostState)>,
    /// The causes of the failed hosts that have a known one.
    causes: BTreeMap<AnyCase<'a>, &'static str>,
    servers: BTreeSet<AnyCase<'a>>,
    /// The nodes with an instance of a service that is down.
    with_down_service: BTreeSet<AnyCase<'a>>,
}

impl<'a> HostTable<'a> {
    pub fn of(facts: &'a ClusterFacts<'_>) -> Self {
        Self::new(facts, facts.state.agent_nodes(), |_| true)
    }

    /// A table that has only these nodes.
    pub fn of_nodes<'n>(facts: &'a ClusterFacts<'_>, nodes: impl IntoIterator<Item = &'n str>) -> Self {
        let names: BTreeSet<_> = nodes.into_iter().map(AnyCase).collect();
        let entries = names.iter().filter_map(|name| facts.state.stored_node(name.0)).filter(|entry| entry.has_agent());
        Self::new(facts, entries, |name| names.contains(&AnyCase(name)))
    }

    fn new(
        facts: &'a ClusterFacts<'_>,
        agent_nodes: impl Iterator<Item = &'a Arc<NodeEntry>>,
        is_listed: impl Fn(&str) -> bool,
    ) -> Self {
        let (mut hosts, mut causes) = (BTreeMap::new(), BTreeMap::new());
        for entry in agent_nodes {
            let has_failed = entry.has_failed_host();
            let state = if has_failed { HostState::Failed } else { HostState::Alive };
            hosts.insert(AnyCase(&entry.node.name), (entry.node.name.as_str(), state));
        }
        for member in facts.members.iter().filter(|member| is_listed(&member.name)) {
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
        for name in facts.cut_off.iter().filter(|name| is_listed(name)) {
            hosts.insert(AnyCase(name), (name.as_str(), HostState::CutOff));
        }
        hosts.retain(|_, (name, _)| facts.may_read_node(name));
        let servers = match &facts.raft {
            Some(raft) => raft.peers.iter().map(|peer| AnyCase(&peer.node_name)).collect(),
            None => facts.members.iter().filter(|it| it.is_server()).map(|it| AnyCase(&it.name)).collect(),
        };
        Self { hosts, causes, servers, with_down_service: BTreeSet::new() }
    }

    /// Records the services on which the severity of a node's failure depends.
    pub(super) fn with_services(mut self, services: &[JudgedService<'a>]) -> Self {
        let instances = services.iter().filter(|service| service.is_down).flat_map(|service| &service.instances);
        self.with_down_service = instances.map(|instance| AnyCase(&instance.node.name)).collect();
        self
    }

    /// The severity of a failure that takes a node's instances out of DNS.
    pub(super) fn severity(&self, node: &str) -> ProblemSeverity {
        if self.with_down_service.contains(&AnyCase(node)) {
            ProblemSeverity::Critical
        } else {
            ProblemSeverity::Warning
        }
    }

    /// The state of a node; `None` if it has no agent.
    pub fn state(&self, node: &str) -> Option<HostState> {
        self.hosts.get(&AnyCase(node)).map(|(_, state)| *state)
    }

    /// The group of a failed node. Its cause is empty if the node just does not respond.
    pub(super) fn group_of_failed<'g, 'p>(
        &self,
        node: &str,
        groups: &'g mut ProblemGroups<'p>,
    ) -> &'g mut ProblemGroup<'p> {
        let cause = self.causes.get(&AnyCase(node)).copied().unwrap_or_default();
        if self.servers.contains(&AnyCase(node)) {
            let key = format!("{FAILED_SERVERS} {cause}");
            let group = groups.entry(ProblemSeverity::Critical, ProblemKind::FailedHosts, &key, cause);
            group.has_servers = true;
            group
        } else {
            groups.entry(self.severity(node), ProblemKind::FailedHosts, cause, cause)
        }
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
