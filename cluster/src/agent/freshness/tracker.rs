//! Follows an outage from its beginning to the end of its aftermath: what the agent adds to its copy, and what it gossips.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::time::Instant;
use usher_catalog::{
    Freshness, NodeEntry,
    knowledge::{CatalogStaleness, HostKnowledge, NewAddressRule},
    unreported::HostRecord,
};
use usher_gossip::membership::{MemberList, MemberPhase, MemberStatus};
use usher_local::LocalState;
use usher_model::{NodeName, Service, TagKey};

use super::{
    dead_hosts::DeadHosts,
    host_views::{HostObserver, OutageFindings},
    leader_contact::LeaderContact,
    own_record::{InstanceComparisons, OwnRecord},
    reported_node::ReportedNode,
};
use crate::{
    agent::Inner,
    liveness::{
        record,
        times::{ABSENCE_TIME, ELECTION_TIME, SETTLING_TIME, SPREADING_TIME},
    },
};

/// A time in which the copy is not current, with its aftermath: the agent's own knowledge goes first until the servers
/// have it, too.
struct StalePeriod {
    began: Instant,
    /// The last look at which the copy was not current, or writes were stalled.
    last_seen: Instant,
    /// The last look at which a part of the copy was not current, or the first one.
    last_stale: Instant,
    /// Whether the copy had instances on healthy hosts at first.
    has_hosts: bool,
}

impl StalePeriod {
    fn new(now: Instant) -> Self {
        Self { began: now, last_seen: now, last_stale: now, has_hosts: false }
    }
}

pub(super) struct FreshnessTracker<'a> {
    agent: &'a Inner,
    started: Instant,
    outage: Option<StalePeriod>,
    pub(super) hosts: HostObserver,
    own_record: OwnRecord,
    /// The agent's registrations, and its node with them.
    own_node: Option<(Arc<LocalState>, Arc<NodeEntry>)>,
    /// Its registrations at the start, until it has had a leader. The catalog may have more of them than the copy on disk.
    stored_services: Vec<Arc<Service>>,
    /// Whether this process has been in sync with a leader.
    has_had_leader: bool,
    /// When the agent first saw another live member.
    joined: Option<Instant>,
    is_up: bool,
}

impl<'a> FreshnessTracker<'a> {
    /// With `findings`, the outage in which the agent has stopped goes on: a server may send an old copy at any moment.
    pub(super) fn new(agent: &'a Inner, findings: OutageFindings, stored: &LocalState, now: Instant) -> Self {
        Self {
            agent,
            started: now,
            outage: (findings != OutageFindings::default()).then(|| StalePeriod::new(now)),
            hosts: HostObserver::new(findings, now),
            own_record: OwnRecord::default(),
            own_node: None,
            stored_services: stored.services.values().cloned().collect(),
            has_had_leader: false,
            joined: None,
            is_up: false,
        }
    }

    /// Whether an outage or its aftermath lasts.
    pub(super) fn has_outage(&self) -> bool {
        self.outage.is_some()
    }

    /// Whether the phase `Starting` has ended.
    pub(super) fn is_up(&self) -> bool {
        self.is_up
    }

    /// Why the catalog may be stale; `None` while all is well.
    pub(super) fn staleness(
        &mut self,
        contact: LeaderContact,
        members: &Arc<MemberList>,
        local: &Arc<LocalState>,
        dead_nodes: &DeadHosts,
    ) -> Option<CatalogStaleness> {
        let now = Instant::now();
        self.follow_outage(contact, dead_nodes, now);
        if !self.has_had_leader && !contact.is_outage() && !contact.has_stale_part && self.agent.local.has_synced() {
            self.has_had_leader = true;
            // The leader has all that hosts had withdrawn before the start.
            self.hosts.forget_withdrawn(|_| true);
            self.stored_services = Vec::new();
        }
        let is_held_back = record::is_held_back(members);
        if self.outage.is_none() && !is_held_back {
            return None;
        }
        if let Some(outage) = &mut self.outage
            && contact.may_lack_changes()
        {
            outage.last_stale = now;
        }
        self.hosts.observe(members, dead_nodes, now);
        self.hosts.forget_reported(self.outage.as_ref().map_or(self.started, |outage| outage.last_stale), now);
        self.agent.node.catalog.state().collect_tags(&self.hosts.views, &mut self.hosts.tags);
        let knowledge = Arc::new(HostKnowledge {
            own_node: self.outage.is_some().then(|| self.own_node(local)),
            hosts: self.hosts.views.clone(),
            former_tags: self.hosts.tags.clone(),
            new_addresses: match contact.freshness {
                Freshness::Current => NewAddressRule::Ignore,
                _ if self.agent.pools.approval.has_access_control() => NewAddressRule::Doubt,
                _ => NewAddressRule::Follow,
            },
            is_old_file: contact.is_old_file,
            networks: self.hosts.networks.clone(),
            is_cut_off: contact.freshness.is_cut_off(),
            is_left_out: contact.is_left_out,
            is_held_back,
        });
        Some(CatalogStaleness { freshness: contact.freshness, knowledge, leader_data: None })
    }

    /// Gossips what this agent cannot report. `before_start` are its services in the catalog at that time.
    pub(super) fn announce_changes(
        &mut self,
        contact: LeaderContact,
        members: &MemberList,
        local: &Arc<LocalState>,
        before_start: &[Arc<Service>],
    ) {
        let Some(own) = members.named(&self.agent.node.options.node_name) else { return };
        let mut next = HostRecord::default();
        if contact.is_outage() || self.outage.is_some() && !self.own_record.published.is_empty() {
            let own_node = self.own_node(local);
            let removed = self.stored_services.iter().filter(|service| own_node.service(&service.id).is_none());
            let reported = ReportedNode::of(self.agent, before_start.iter().chain(removed));
            let mut instances = InstanceComparisons::new(&own_node, &reported);
            if self.outage.as_ref().is_some_and(|outage| outage.began < self.started + SPREADING_TIME) {
                instances.name_all();
            }
            if contact.is_outage() || instances.has_differences() {
                let room = own.room_for_tags(&HostRecord::TAGS);
                next = instances.into_record(&self.own_record.published, room);
            }
        }
        // A process that starts or stops may get no further chance.
        let is_urgent = own.phase() != MemberPhase::Up;
        if self.own_record.update(next, is_urgent, Instant::now()) {
            self.agent.pools.lan.set_tags(HostRecord::TAGS.into_iter().zip(self.own_record.published.to_tags()));
        }
    }

    /// Ends the phase `Starting` once the agent has reported on its host: to the leader, or without servers in gossip.
    /// It ends, too, when the agent has tried that in vain.
    pub(super) fn come_up(&mut self, contact: LeaderContact, members: &MemberList) {
        if self.is_up {
            return;
        }
        let own_name = &self.agent.node.options.node_name;
        let mut others =
            members.iter().filter(|it| it.status == MemberStatus::Alive && it.name != *own_name).peekable();
        let joined = others.peek().map(|_| *self.joined.get_or_insert_with(Instant::now));
        let has_listed = !contact.freshness.is_current() && !others.any(|member| member.is_server());
        self.is_up =
            self.agent.local.has_synced() || joined.is_some_and(|it| has_listed || it.elapsed() >= SETTLING_TIME);
        if self.is_up {
            self.agent.pools.lan.set_tag(TagKey::Starting, None);
        }
    }

    fn follow_outage(&mut self, contact: LeaderContact, dead_nodes: &DeadHosts, now: Instant) {
        if !contact.is_outage() {
            let outage = self.outage.take();
            self.outage = outage.filter(|outage| now < outage.last_seen + self.aftermath(outage, dead_nodes));
            self.own_node.take_if(|_| self.outage.is_none());
            return;
        }
        let outage = self.outage.get_or_insert_with(|| StalePeriod::new(now));
        outage.last_seen = now;
        // After a start the copy comes later than the outage.
        if !outage.has_hosts {
            let state = self.agent.node.catalog.state();
            for (name, _) in state.instance_hosts().filter(|(_, has_failed)| !has_failed || contact.is_from_file) {
                self.hosts.view_mut(name.clone()).was_healthy = true;
                outage.has_hosts = true;
            }
        }
    }

    /// The time that the servers may need to learn what this agent knows.
    fn aftermath(&self, outage: &StalePeriod, dead_nodes: &DeadHosts) -> Duration {
        let state = self.agent.node.catalog.state();
        let missed: BTreeSet<&NodeName> = dead_nodes.keys().chain(self.hosts.failed()).collect();
        let is_unmarked = |(name, has_failed): (&NodeName, bool)| !has_failed && missed.contains(name);
        // After a start the copy comes later than the findings.
        let has_unmarked_host = !missed.is_empty() && (!self.has_had_leader || state.instance_hosts().any(is_unmarked));
        if has_unmarked_host || self.hosts.has_unreported_changes() {
            ABSENCE_TIME + SETTLING_TIME
        } else if outage.last_seen - outage.began >= ELECTION_TIME && outage.has_hosts {
            SETTLING_TIME
        } else {
            Duration::ZERO
        }
    }

    fn own_node(&mut self, local: &Arc<LocalState>) -> Arc<NodeEntry> {
        if let Some((_, entry)) = self.own_node.as_ref().filter(|(state, _)| Arc::ptr_eq(state, local)) {
            return entry.clone();
        }
        let entry = Arc::new(self.agent.local.node_entry(local));
        self.own_node = Some((local.clone(), entry.clone()));
        entry
    }
}
