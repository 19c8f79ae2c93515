//! Before the leader marks hosts as failed, it checks that the fault is not its own: by a roll call of the hosts, and
//! by the number of those that cannot reach it.

use std::{collections::BTreeMap, sync::Arc};

use tokio::{sync::watch, time::Instant};
use usher_catalog::CatalogState;
use usher_gossip::membership::{Member, MemberList};
use usher_model::{NodeName, TagKey};
use usher_raft::{LeaderProof, RaftPeer};
use usher_syntax::duration;

use super::{
    LeaderContext,
    duty_error::DutyError,
    host_survey::{HostSurvey, SurveyedHost},
    review_scope::ReviewScope,
    serf_health::is_only_restored,
};
use crate::{
    liveness::{
        Sighting, UnknownReason, Verdict,
        hold_back::{HoldBackOptions, HoldChange, HoldPhase, HostCount},
        roll_call::RollCall,
    },
    server_member::ServerMember,
};

/// Number of silent hosts that the leader leaves unmarked; at least 1 while it holds back.
pub(super) const HELD_BACK_GAUGE: &str = "usher.members.held_back";
/// Number of client agents that say in gossip that they reach no server.
const CUT_OFF_GAUGE: &str = "usher.members.cut_off";
/// Hosts in a roll call. With a third of all hosts dead, one sample in a million has three quarters of them.
const SAMPLE_SIZE: usize = 32;

/// The leader's evidence about the hosts, during one leadership.
pub(super) struct HostCensus<'c> {
    context: &'c LeaderContext,
    survey: HostSurvey,
    /// The client agents that are members, and are expected to respond.
    witnesses: BTreeMap<NodeName, Member>,
    trust: GossipTrust,
    holds_back: watch::Sender<bool>,
}

/// Decides how far the leader believes what gossip says about a host. Pure.
#[derive(Default)]
struct GossipTrust {
    phase: HoldPhase,
    /// Whether there was a review. Members that failed before it may have done so only in this server's eyes.
    has_reviewed: bool,
}

impl<'c> HostCensus<'c> {
    pub(super) fn new(context: &'c LeaderContext, holds_back: watch::Sender<bool>) -> Self {
        let survey = HostSurvey::new(context.node.options.restart_grace);
        Self { context, survey, witnesses: BTreeMap::new(), trust: GossipTrust::default(), holds_back }
    }

    pub(super) fn is_holding(&self) -> bool {
        self.trust.phase.is_holding()
    }

    /// The hosts in `scope`, with the complete evidence about them, and the state of the catalog that they were read from.
    pub(super) async fn review(
        &mut self,
        scope: &ReviewScope,
        members: &MemberList,
    ) -> Result<(Vec<SurveyedHost>, Arc<CatalogState>), DutyError> {
        let options = self.context.node.options.hold_back;
        let began = Instant::now();
        let mut state = self.context.node.catalog.state();
        let mut hosts = self.survey(scope, members, &state, began);
        let count = self.update_witnesses(scope, &hosts);
        let suspects: Vec<&SurveyedHost> = hosts.iter().filter(|host| is_suspect(host)).collect();
        let mut roll_call = RollCall::default();
        if !suspects.is_empty() || self.is_holding() {
            let witnesses: Vec<Member> = self.witnesses.values().cloned().collect();
            let doubted: Vec<Member> = suspects.iter().filter_map(|host| host.member.clone()).collect();
            let is_settled = |host: &&SurveyedHost, roll_call: &RollCall| {
                !self.trust.needs_probe(host)
                    || host.member.as_ref().is_some_and(|it| roll_call.doubted.contains_key(&it.name))
            };
            let is_enough = |roll_call: &RollCall| {
                !count.is_mass_silence(roll_call, &options) && suspects.iter().all(|host| is_settled(host, roll_call))
            };
            roll_call = RollCall::hold(&self.context.gossip, &witnesses, SAMPLE_SIZE, &doubted, is_enough).await;
            // A leader without a quorum would leave its verdicts in the log, where they may be committed much later.
            self.context.consensus.read_index(LeaderProof::Quorum).await?;
            // Agents may have registered their nodes meanwhile.
            state = self.context.node.catalog.state();
            hosts = self.survey(scope, members, &state, began);
        }
        let change =
            self.trust.phase.advance(count.is_mass_silence(&roll_call, &options), options.max_time, Instant::now());
        self.report(change, count.silent(&roll_call), count.total());
        let cut_off = self.trust.add_results(&mut hosts, &roll_call, count, &options);
        metrics::gauge!(CUT_OFF_GAUGE).set(cut_off as f64);
        self.trust.has_reviewed = true;
        Ok((hosts, state))
    }

    fn survey(
        &mut self,
        scope: &ReviewScope,
        members: &MemberList,
        state: &CatalogState,
        now: Instant,
    ) -> Vec<SurveyedHost> {
        let context = self.context;
        let is_closed = context.node.has_closed_catalog();
        let peers = context.consensus.status().peers;
        // With access control gossip's word is enough only for servers, which have proved that they are of this cluster.
        let may_take_over = |member: &Member| !is_closed || is_own_server(member, &context.local_server.name, &peers);
        self.survey.survey(scope, members, state, may_take_over, now)
    }

    /// Returns the number of all client agents that are expected to respond. Those that are no members are in every scope.
    fn update_witnesses(&mut self, scope: &ReviewScope, hosts: &[SurveyedHost]) -> HostCount {
        let clients = hosts.iter().filter(|host| host.is_in() && !host.is_server() && host.evidence.is_witness());
        scope.take_from(&mut self.witnesses);
        self.witnesses.extend(clients.clone().filter_map(|host| Some((host.name.clone(), host.member.clone()?))));
        let absent =
            clients.filter(|host| host.member.is_none() && !host.entry.as_deref().is_some_and(is_only_restored));
        HostCount { members: self.witnesses.len(), absent: absent.count() }
    }

    /// Tells the log, the metrics and all agents whether this leader holds back.
    fn report(&self, change: Option<HoldChange>, silent: usize, hosts: usize) {
        let time = duration::format(self.context.node.options.hold_back.max_time);
        match change {
            Some(HoldChange::Began) => tracing::warn!(
                target: "agent.server",
                "{silent} of {hosts} hosts became unreachable at once, which suggests a network partition. The leader \
                 holds back for at most {time}: it marks no unreachable host as failed, expires no leases and removes \
                 no nodes. If hosts are really gone, remove them with `usher force-leave NAME`"
            ),
            Some(HoldChange::Ended) => {
                tracing::info!(target: "agent.server", "Most hosts respond: the leader does not hold back any more");
            }
            Some(HoldChange::Expired) => tracing::warn!(
                target: "agent.server",
                "{silent} of {hosts} hosts are still unreachable after {time} (hold_back.max_time): they are marked as failed"
            ),
            None => {}
        }
        self.publish(self.is_holding().then_some(silent.max(1)));
    }

    fn publish(&self, held: Option<usize>) {
        metrics::gauge!(HELD_BACK_GAUGE).set(held.unwrap_or_default() as f64);
        self.context.gossip.set_tag(TagKey::HoldsBack, held.map(|_| "1".to_owned()));
        self.holds_back.send_if_modified(|holds| std::mem::replace(holds, held.is_some()) != held.is_some());
    }
}

impl Drop for HostCensus<'_> {
    fn drop(&mut self) {
        self.publish(None);
        metrics::gauge!(CUT_OFF_GAUGE).set(0.0);
    }
}

impl GossipTrust {
    /// Whether gossip's word is not enough to mark a host. A failure that gossip has just found counts as a probe.
    fn needs_probe(&self, host: &SurveyedHost) -> bool {
        match (host.evidence.sighting, self.phase) {
            _ if !host.is_in() => false,
            (Sighting::Absent, _) | (Sighting::Failed, HoldPhase::Expired) => false,
            (Sighting::Failed, HoldPhase::Watching) => !self.has_reviewed || !host.evidence.lasted.is_zero(),
            _ => true,
        }
    }

    /// Completes the evidence with the results of the roll call, and with the doubts that follow from it. Returns the number
    /// of hosts that reach no server.
    fn add_results(
        &self,
        hosts: &mut [SurveyedHost],
        roll_call: &RollCall,
        count: HostCount,
        options: &HoldBackOptions,
    ) -> usize {
        let cut_off = hosts.iter().filter(|host| host.evidence.sighting == Sighting::CutOff).count();
        let are_all_cut_off = options.is_nearly_all(cut_off, count.total());
        for host in hosts {
            host.evidence.probe = host.member.as_ref().and_then(|it| roll_call.doubted.get(&it.name)).copied();
            host.evidence.is_doubted = match host.evidence.sighting {
                Sighting::CutOff => are_all_cut_off,
                _ => self.phase.is_holding() && host.is_in(),
            };
            if !self.needs_probe(host) {
                host.evidence = host.evidence.trusting_gossip();
            }
        }
        cut_off
    }
}

/// Whether the member is this server, or another one of its Raft configuration.
fn is_own_server(member: &Member, own_name: &str, peers: &[RaftPeer]) -> bool {
    let is_peer = |server: ServerMember| {
        let address = server.address.to_string();
        peers.iter().any(|peer| peer.node_id == server.node_id && peer.address == address)
    };
    member.node_name() == own_name || ServerMember::of(member).is_some_and(is_peer)
}

/// Whether the catalog has the host as healthy, while it seems to be out.
fn is_suspect(host: &SurveyedHost) -> bool {
    host.is_in() && host.evidence.judge() == Verdict::Unknown(UnknownReason::Unprobed)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use usher_catalog::{
        ChangeSet,
        command::{Command, Registration},
    };
    use usher_gossip::membership::{MemberInfo, MemberPhase, MemberStatus};
    use usher_model::{
        Check,
        HealthStatus::{self, Critical, Passing},
        SERF_HEALTH,
    };

    use super::*;
    use crate::liveness::{
        HostEvidence,
        Sighting::{Absent, Alive, CutOff, Failed, Left},
    };

    /// A host with this status in the catalog, whose sighting has lasted for a minute.
    fn host(status: HealthStatus, sighting: Sighting) -> SurveyedHost {
        let check = Check { node: "n".into(), id: SERF_HEALTH.into(), status, ..Check::default() };
        let node = Registration {
            node: "n".into(),
            address: "10.0.0.1".into(),
            checks: vec![check],
            ..Registration::default()
        };
        let mut state = CatalogState::default();
        state.apply(1, Command::Register(node), &mut ChangeSet::default()).unwrap();
        let evidence = HostEvidence { lasted: Duration::from_secs(60), ..HostEvidence::new(sighting, MemberPhase::Up) };
        SurveyedHost {
            name: "n".into(),
            member: None,
            entry: state.stored_node("n").cloned(),
            evidence,
            is_returning: false,
        }
    }

    /// Completes the evidence after a roll call without results, among four hosts.
    fn review(phase: HoldPhase, hosts: &mut [SurveyedHost]) {
        let trust = GossipTrust { phase, has_reviewed: true };
        trust.add_results(
            hosts,
            &RollCall::default(),
            HostCount { members: 4, absent: 0 },
            &HoldBackOptions::default(),
        );
    }

    #[test]
    fn only_a_healthy_member_needs_a_probe_to_be_out() {
        for (phase, status, sighting, is_out) in [
            (HoldPhase::Watching, Passing, Failed, false),
            (HoldPhase::Watching, Critical, Failed, true),
            (HoldPhase::Watching, Passing, Absent, true),
            (HoldPhase::Expired, Passing, Failed, true),
        ] {
            let mut hosts = [host(status, sighting)];
            review(phase, &mut hosts);
            assert_eq!(matches!(hosts[0].evidence.judge(), Verdict::Out(_)), is_out, "{phase:?} {hosts:?}");
        }
    }

    #[test]
    fn a_host_is_settled_once_the_catalog_has_its_verdict() {
        for (sighting, settled, unsettled) in
            [(Alive, Passing, Critical), (Failed, Critical, Passing), (Left, Critical, Passing)]
        {
            let mut hosts = [host(settled, sighting), host(unsettled, sighting)];
            review(HoldPhase::Expired, &mut hosts);
            assert_eq!(hosts.map(|host| host.is_settled()), [true, false], "{sighting:?}");
        }
    }

    #[test]
    fn hosts_stay_in_if_nearly_all_reach_no_server() {
        for (sightings, expected) in
            [([CutOff, Alive, Alive, Alive], Verdict::CutOff), ([CutOff, CutOff, CutOff, Alive], Verdict::In)]
        {
            let mut hosts = sightings.map(|sighting| host(Passing, sighting));
            review(HoldPhase::Watching, &mut hosts);
            assert_eq!(hosts[0].evidence.judge(), expected, "{sightings:?}");
        }
    }

    #[test]
    fn another_server_is_known_by_its_id_and_its_address() {
        let peers = [RaftPeer {
            raft_id: 2,
            node_id: "id-2".into(),
            node_name: "s2".to_owned(),
            address: "10.0.0.2:8300".to_owned(),
            leader: false,
            voter: true,
        }];
        for (name, id, host, expected) in
            [("s1", "id-1", 1, true), ("s2", "id-2", 2, true), ("s2", "id-2", 9, false), ("s2", "id-9", 2, false)]
        {
            let member = MemberInfo {
                name: name.to_owned(),
                address: [10, 0, 0, host].into(),
                port: 8301,
                tags: [(TagKey::Role, "consul"), (TagKey::ServerPort, "8300"), (TagKey::Id, id)].into_iter().collect(),
                status: MemberStatus::Alive,
            };
            assert_eq!(is_own_server(&member.into(), "s1", &peers), expected, "{name} {id} {host}");
        }
    }
}
