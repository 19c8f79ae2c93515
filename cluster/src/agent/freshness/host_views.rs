//! Collects what gossip says of each host during an outage. Pure.
//!
//! A record stays valid after its author has died, and a new process replaces it only once it has come up. When a host
//! withdraws its record, because the catalog has its changes, the word stays until this agent's copy has them, too.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use usher_catalog::{
    knowledge::{AgentLocation, HostPresence, HostView, HostViews, ServiceTags, network_of},
    unreported::{HostRecord, InstanceHealth},
};
use usher_gossip::membership::{Member, MemberList};
use usher_model::{NodeName, TagKey};

use super::{dead_hosts::DeadHosts, silent_hosts::HostNames};
use crate::liveness::{HostEvidence, Sighting, UnknownReason, Verdict, record, times::RECONNECT_TIME};

/// Output of `serfHealth` for a host that this agent finds to be out.
const DEAD_OUTPUT: &str = "Agent not live or unreachable from this agent";

/// An agent's findings about other hosts, which it may be unable to make again after a restart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct OutageFindings {
    pub(super) dead: DeadHosts,
    #[serde(default)]
    pub(super) silent: HostNames,
    /// The word of each host that has given any.
    #[serde(rename = "unreported")]
    pub(super) records: BTreeMap<NodeName, Arc<HostRecord>>,
    /// The tags that these may refer to.
    #[serde(default)]
    pub(super) tags: Arc<ServiceTags>,
}

#[derive(Debug, Default)]
pub(super) struct HostObserver {
    pub(super) views: Arc<HostViews>,
    /// The parts of records that gossip does not have any more, each with the time of its withdrawal.
    withdrawn: BTreeMap<NodeName, (Arc<HostRecord>, Instant)>,
    /// The tags that the records may refer to.
    pub(super) tags: Arc<ServiceTags>,
    /// The networks of all hosts.
    pub(super) networks: BTreeSet<IpAddr>,
    /// The members at the last look.
    observed: Arc<MemberList>,
}

impl HostObserver {
    /// Begins with the findings from before a restart.
    pub(super) fn new(findings: OutageFindings, now: Instant) -> Self {
        let mut observer = Self { tags: findings.tags, ..Self::default() };
        for name in findings.silent {
            observer.view_mut(name).presence = HostPresence::Failed;
        }
        for (name, record) in findings.records {
            observer.withdrawn.insert(name.clone(), (record.clone(), now));
            observer.view_mut(name).record = record;
        }
        observer
    }

    pub(super) fn findings(&self, dead: DeadHosts, silent: HostNames) -> OutageFindings {
        let authors = self.views.iter().filter(|(_, view)| !view.record.is_empty());
        let records = authors.map(|(name, view)| (name.clone(), view.record.clone())).collect();
        OutageFindings { dead, silent, records, tags: self.tags.clone() }
    }

    pub(super) fn failed(&self) -> impl Iterator<Item = &NodeName> {
        self.views.iter().filter(|(_, view)| view.presence == HostPresence::Failed).map(|(name, _)| name)
    }

    /// Whether a live host has not reported its changes yet, or has only just done so.
    pub(super) fn has_unreported_changes(&self) -> bool {
        let has_record = |member: &Member| HostRecord::TAGS.into_iter().any(|tag| record::has_tag(member, tag));
        !self.withdrawn.is_empty() || self.observed.iter().any(has_record)
    }

    /// Drops the withdrawn words that the copy has. `since` is the last time at which it was not current.
    pub(super) fn forget_reported(&mut self, since: Instant, now: Instant) {
        // A copy that counts as current can be that much behind.
        self.forget_withdrawn(|withdrawn| now >= withdrawn.max(since) + RECONNECT_TIME);
    }

    /// Drops the withdrawn words for whose times `is_reported` holds.
    pub(super) fn forget_withdrawn(&mut self, is_reported: impl Fn(Instant) -> bool) {
        let reported: Vec<_> = self.withdrawn.extract_if(.., |_, (_, withdrawn)| is_reported(*withdrawn)).collect();
        for (name, _) in reported {
            let record = self.observed.named(&name).map_or_default(record::of);
            self.view_mut(name).record = Arc::new(record);
        }
    }

    pub(super) fn view_mut(&mut self, name: NodeName) -> &mut HostView {
        Arc::make_mut(&mut self.views).entry(name).or_default()
    }

    /// Takes in the members that have changed since the last look, and the verdicts of this agent's probes.
    pub(super) fn observe(&mut self, members: &Arc<MemberList>, dead: &DeadHosts, now: Instant) {
        let before = std::mem::replace(&mut self.observed, members.clone());
        for changed in members.differences(&before) {
            match members.named(&changed.name) {
                Some(member) => self.observe_member(member, now),
                None => self.view_mut(changed.node_name()).presence = HostPresence::Unknown,
            }
        }
        let formerly_dead = self.views.iter().filter(|(_, view)| view.death.is_some()).map(|(name, _)| name);
        for name in Vec::from_iter(formerly_dead.chain(dead.keys()).cloned()) {
            let death = dead.get(&name).map(|reason| reason.output(DEAD_OUTPUT));
            if self.views.get(&name).is_none_or(|view| view.death != death) {
                self.view_mut(name).death = death;
            }
        }
    }

    /// Lets these hosts, and no others, give way to those that respond.
    pub(super) fn set_silent(&mut self, silent: &HostNames) {
        let formerly: HostNames =
            self.views.iter().filter(|(_, view)| view.is_silent).map(|(name, _)| name.clone()).collect();
        for name in formerly.symmetric_difference(silent) {
            self.view_mut(name.clone()).is_silent = silent.contains(name);
        }
    }

    fn observe_member(&mut self, member: &Member, now: Instant) {
        self.networks.insert(network_of(member.address));
        let record = self.record_after(member, now);
        let view = self.view_mut(member.node_name());
        view.record = Arc::new(record);
        let evidence = HostEvidence::of(member).trusting_gossip();
        match evidence.judge() {
            Verdict::In | Verdict::CutOff if evidence.sighting == Sighting::CutOff => {
                view.presence = HostPresence::CutOff
            }
            Verdict::In | Verdict::CutOff => view.presence = HostPresence::Alive,
            Verdict::Unknown(UnknownReason::Restarting) => {}
            Verdict::Unknown(_) => return view.presence = HostPresence::Unknown,
            Verdict::Out(_) => return view.presence = HostPresence::Failed,
        }
        view.location = Some(AgentLocation { id: member.id().into(), address: member.address });
    }

    /// The word of a host, now that gossip has this member for it.
    fn record_after(&mut self, member: &Member, now: Instant) -> HostRecord {
        let name = member.node_name();
        let mut record = record::of(member);
        let Some(held) = self.views.get(&name).map(|view| &view.record) else { return record };
        if member.tags.contains_key(TagKey::Starting) {
            record = record.over(held);
        } else if record.states.is_empty() && !held.states.is_empty() {
            self.withdrawn.insert(name.clone(), (held.clone(), now));
        } else {
            // A new process does not know the instances that the former one has deregistered.
            let mut gone = HostRecord { states: held.states.clone(), ..HostRecord::default() };
            gone.states.retain(|_, state| state.health == InstanceHealth::Gone);
            record = record.over(&gone);
        }
        // An instance also leaves the list when it recovers, so only the states are kept.
        let states = self.withdrawn.get(&name).map_or_default(|(withdrawn, _)| withdrawn.states.clone());
        record.over(&HostRecord { states, ..HostRecord::default() })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use usher_catalog::unreported::{InstanceState, NameChecksum};
    use usher_gossip::membership::{MemberInfo, MemberStatus};
    use usher_model::Service;

    use super::*;

    fn observe(records: &mut HostObserver, status: MemberStatus, tags: Vec<(TagKey, &str)>, now: Instant) -> Member {
        let (address, tags) = ([10, 0, 0, 1].into(), tags.into_iter().collect());
        let member = Member::from(MemberInfo { name: "n".to_owned(), address, port: 1, tags, status });
        records.observe(&Arc::new([member.clone()].into_iter().collect()), &DeadHosts::new(), now);
        member
    }

    /// Whether the instances `a` and `b` are taken away.
    fn losses(records: &HostObserver) -> [bool; 2] {
        let service = |id: &str| Service { id: id.into(), ..Service::default() };
        ["a", "b"].map(|id| records.views.values().any(|view| view.record.loss(&service(id)).is_some()))
    }

    /// The tag with the state of one critical instance.
    fn failed(id: &str) -> String {
        let states = [(NameChecksum::of(id), InstanceState::new(&Service::default(), InstanceHealth::Critical))].into();
        let [states, ..] = HostRecord { states, ..HostRecord::default() }.to_tags();
        states.unwrap()
    }

    #[test]
    fn a_withdrawn_word_stays_until_the_copy_has_been_current_for_a_moment() {
        let (mut records, start) = (HostObserver::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let [states_tag, ..] = HostRecord::TAGS;
        observe(&mut records, MemberStatus::Alive, vec![(states_tag, &failed("a"))], at(0));
        records.forget_reported(at(0), at(5));
        assert_eq!(losses(&records), [true, false], "the host has not reported it");
        observe(&mut records, MemberStatus::Alive, vec![], at(10));
        records.forget_reported(at(0), at(10));
        assert_eq!(losses(&records), [true, false], "the copy may lag");
        observe(&mut records, MemberStatus::Alive, vec![(states_tag, &failed("b"))], at(20));
        records.forget_reported(at(30), at(30));
        assert_eq!(losses(&records), [true, true], "this agent was the last without servers");
        records.forget_reported(at(30), at(31));
        assert_eq!(losses(&records), [false, true]);
    }

    #[test]
    fn nothing_returns_before_a_process_has_come_up() {
        let [a, b] = ["a", "b"].map(|id| NameChecksum::of(id).to_string());
        let (stopping, starting) = ((TagKey::Stopping, "20s"), (TagKey::Starting, "20s"));
        let mut records = HostObserver::default();
        // The status and the tags of the member, whether it is living, and whether each instance is unusable.
        for (status, tags, is_living, unusable) in [
            (MemberStatus::Alive, vec![(TagKey::Unreported, a.as_str())], true, [true, false]),
            (MemberStatus::Failed, vec![(TagKey::Unreported, &a), stopping], true, [true, false]),
            (MemberStatus::Alive, vec![starting], true, [true, false]),
            (MemberStatus::Failed, vec![(TagKey::Unreported, &b), starting], false, [true, true]),
            (MemberStatus::Alive, vec![starting], false, [true, true]),
            (MemberStatus::Alive, vec![(TagKey::Unreported, &b)], true, [false, true]),
        ] {
            let member = observe(&mut records, status, tags, Instant::now());
            let view = &records.views[&member.node_name()];
            assert_eq!((view.presence == HostPresence::Alive, losses(&records)), (is_living, unusable), "{member:?}");
            assert_eq!(view.location.as_ref().unwrap().address, member.address);
        }
    }
}
