//! Follows how current this agent's catalog is, and gives the catalog what the agent knows besides it while it is not.
//!
//! ```text
//!   client_contact | server_contact: the age of the copy ─┐
//!   local registrations and check results ────────────────┼─► CatalogStaleness ─► Catalog::known ─► DNS, forwards, page
//!   gossip ─► dead_hosts, host_records ───────────────────┤
//!   leader_copy, on a follower that catches up ───────────┘
//!
//!   local registrations × the copy ─► own_record ─► gossip, and the end of the phase `Starting`
//! ```

mod client_contact;
mod dead_hosts;
mod host_records;
mod leader_copy;
mod outage_file;
mod own_record;
mod reported_node;
mod server_contact;

use std::{cell::LazyCell, collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};
use usher_catalog::{
    Catalog, NodeEntry,
    knowledge::{Backlog, CatalogStaleness, HostKnowledge},
    unreported::{HostRecord, without_excuse},
};
use usher_gossip::membership::{MemberList, MemberPhase, MemberStatus, STARTING_TAG};
use usher_local::LocalState;
use usher_model::{NodeName, Service};
use usher_platform::ticks::sleep_to_tick;
use usher_raft::Leadership;

use self::{
    client_contact::ClientContact,
    dead_hosts::DeadHosts,
    host_records::HostRecords,
    outage_file::{OutageFile, OutageFindings},
    own_record::{InstanceComparisons, OwnRecord},
    reported_node::ReportedNode,
    server_contact::ServerContact,
};
use super::Inner;
use crate::{
    liveness::{
        record,
        sole_outage::is_sole_outage,
        times::{ABSENCE_TIME, ELECTION_TIME, SETTLING_TIME, SPREADING_TIME},
    },
    role::AgentRole,
};

/// Interval between looks while all is well, and otherwise or just after the start.
const INTERVAL: Duration = Duration::from_secs(1);
const OUTAGE_INTERVAL: Duration = Duration::from_millis(250);
/// Shortest pause between looks, however often members and checks change.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// Output of `serfHealth` for a host that this agent finds to be out.
const DEAD_OUTPUT: &str = "Agent not live or unreachable from this agent";
/// Seconds since the copy of the catalog was last known to be current; 0 while it is.
const AGE_GAUGE: &str = "usher.catalog.stale_seconds";

/// The state of an agent's contact with its leader.
#[derive(Clone, Copy, Debug, Default)]
struct LeaderContact {
    /// Time since the copy was last known to be current; `None` if it is.
    age: Option<Duration>,
    backlog: Backlog,
    /// See [`HostKnowledge::is_cut_off`].
    is_cut_off: bool,
    /// Whether this agent's writes get no response, so that even a current copy lacks them.
    has_stalled_writes: bool,
    /// Whether some services of the copy are not current. They can follow seconds after the others.
    has_stale_part: bool,
    /// Whether the copy is from the disk. Hosts that it has as failed may have returned before the outage.
    is_from_file: bool,
    /// See [`HostKnowledge::is_old_file`].
    is_old_file: bool,
}

impl LeaderContact {
    fn is_outage(self) -> bool {
        self.age.is_some() || self.has_stalled_writes
    }

    /// Whether there has been no leader for longer than a failover takes, in the `uptime` of this process. A follower with
    /// a backlog has one.
    fn is_lasting_outage(self, uptime: Duration) -> bool {
        !self.backlog.is_long() && self.age.is_some_and(|age| age.min(uptime) >= SPREADING_TIME)
    }
}

/// The way in which an agent follows its leader.
enum ContactSource {
    Client(Box<ClientContact>),
    Server(Box<ServerContact>),
}

/// A time in which the copy is not current, with its aftermath: the agent's own knowledge goes first until the servers
/// have it, too.
struct StalePeriod {
    began: Instant,
    /// The last look at which the copy was not current, or writes were stalled.
    last_seen: Instant,
    /// The last look at which a part of the copy was not current, or the first one.
    last_stale: Instant,
    /// Nodes of the copy that may have been healthy at first.
    healthy_nodes: BTreeSet<NodeName>,
}

impl StalePeriod {
    fn new(now: Instant) -> Self {
        Self { began: now, last_seen: now, last_stale: now, healthy_nodes: BTreeSet::new() }
    }
}

struct FreshnessTracker<'a> {
    agent: &'a Inner,
    started: Instant,
    outage: Option<StalePeriod>,
    records: HostRecords,
    own_record: OwnRecord,
    /// The agent's registrations, and its node with them.
    own_node: Option<(Arc<LocalState>, Arc<NodeEntry>)>,
    /// Since when the other hosts seem to have the leader that this one lacks.
    alone_since: Option<Instant>,
    /// Whether they have done so for long enough. Such an outage excuses no check.
    is_sole_outage: bool,
    /// Whether this process has been in sync with a leader.
    has_had_leader: bool,
    /// When the agent first saw another live member.
    joined: Option<Instant>,
    is_up: bool,
}

/// Runs until the agent stops. `members` are those of its cluster.
pub(super) async fn run(agent: Arc<Inner>, mut members: watch::Receiver<Arc<MemberList>>) {
    let mut file = OutageFile::open(agent.node.options.data_dir.as_deref()).await;
    let mut source = match &agent.role {
        AgentRole::Client(client) => ContactSource::Client(Box::new(ClientContact::new(&agent, client.clone()).await)),
        AgentRole::Server(server) => {
            ContactSource::Server(Box::new(ServerContact::new(&agent, server.consensus.clone()).await))
        }
    };
    let (stale_sender, is_stale) = watch::channel(true);
    let (dead_sender, mut dead_nodes) = watch::channel(file.saved.dead.clone());
    let finding = dead_hosts::run(&agent, members.clone(), is_stale, dead_sender);
    let tracking = async {
        let started = Instant::now();
        let mut tracker = FreshnessTracker::new(&agent, file.saved.clone(), started);
        loop {
            let current = members.borrow_and_update().clone();
            let (contact, leader_copy) = match &mut source {
                ContactSource::Client(client) => (client.look(&agent), None),
                ContactSource::Server(server) => (server.look(&agent), server.leader_copy()),
            };
            agent.registrations.health.set_outage(contact.is_outage()).await;
            agent.local.set_lasting_outage(contact.is_lasting_outage(started.elapsed()));
            let local = agent.local.state();
            let dead = dead_nodes.borrow_and_update().clone();
            let mut staleness = tracker.staleness(contact, &current, &local, &dead);
            if let Some(copy) = leader_copy {
                let own = staleness.get_or_insert_default();
                own.leader_copy = copy.in_place_of(own);
            }
            agent.node.catalog.set_staleness(staleness);
            let reported = match &mut source {
                ContactSource::Client(client) => {
                    client.fall_back();
                    client.reported_before_start()
                }
                ContactSource::Server(_) => &[],
            };
            tracker.announce_changes(contact, &current, &local, reported);
            tracker.come_up(contact, &current);
            metrics::gauge!(AGE_GAUGE).set(contact.age.unwrap_or_default().as_secs() as f64);
            let has_outage = tracker.outage.is_some();
            // After a start the outage counts as lasting until the agent has reached a leader.
            let may_be_stale = has_outage || !agent.local.has_synced();
            stale_sender.send_if_modified(|is_stale| std::mem::replace(is_stale, may_be_stale) != may_be_stale);
            if !may_be_stale {
                tracker.records = HostRecords::default();
            }
            file.save(OutageFindings { dead, records: tracker.records.records.clone() }).await;
            match &mut source {
                ContactSource::Client(client) => client.save_if_due(&agent).await,
                ContactSource::Server(server) => server.save_if_due().await,
            }
            let looked = Instant::now();
            let pause = if has_outage || looked < started + 2 * INTERVAL { OUTAGE_INTERVAL } else { INTERVAL };
            let next_index = agent.node.catalog.load().applied_index() + 1;
            tokio::select! {
                () = sleep_to_tick(pause) => {}
                Ok(()) = members.changed() => {}
                Ok(()) = dead_nodes.changed() => {}
                () = agent.local.wait_for_first_sync(), if !tracker.is_up => {}
                _ = agent.local.wait_for_change(&local), if has_outage => {}
                () = agent.node.catalog.wait_for_index(next_index), if contact.age.is_some() => {}
            }
            tokio::time::sleep_until(looked + MIN_PAUSE).await;
        }
    };
    agent.node.stop.run_until_cancelled(async { tokio::join!(finding, tracking) }).await;
    match &mut source {
        ContactSource::Client(client) => client.save(&agent).await,
        ContactSource::Server(server) => server.save().await,
    }
}

/// A server's leadership, with the age of its data as its last contact while it has no leader. Raft knows of no contact
/// before the start.
pub(super) fn with_true_age(leadership: Leadership, catalog: &Catalog) -> Leadership {
    if leadership.is_known {
        return leadership;
    }
    Leadership {
        last_contact: leadership.last_contact.max(catalog.staleness().and_then(|staleness| staleness.age)),
        ..leadership
    }
}

impl<'a> FreshnessTracker<'a> {
    /// With `findings`, the outage in which the agent has stopped goes on: a server may send an old copy at any moment.
    fn new(agent: &'a Inner, findings: OutageFindings, now: Instant) -> Self {
        Self {
            agent,
            started: now,
            outage: (findings != OutageFindings::default()).then(|| StalePeriod::new(now)),
            records: HostRecords::new(findings.records, now),
            own_record: OwnRecord::default(),
            own_node: None,
            alone_since: None,
            is_sole_outage: false,
            has_had_leader: false,
            joined: None,
            is_up: false,
        }
    }

    /// Why the catalog may be stale; `None` while all is well.
    fn staleness(
        &mut self,
        contact: LeaderContact,
        members: &Arc<MemberList>,
        local: &Arc<LocalState>,
        dead_nodes: &DeadHosts,
    ) -> Option<CatalogStaleness> {
        let now = Instant::now();
        self.follow_outage(contact, dead_nodes, now);
        self.follow_other_hosts(contact, members, now);
        if !self.has_had_leader && !contact.is_outage() && !contact.has_stale_part && self.agent.local.has_synced() {
            self.has_had_leader = true;
            self.records.forget_all_reported();
        }
        let mut knowledge = HostKnowledge { is_held_back: record::is_held_back(members), ..HostKnowledge::default() };
        if self.outage.is_none() && !knowledge.is_held_back {
            return None;
        }
        if let Some(StalePeriod { healthy_nodes, last_stale, .. }) = &mut self.outage {
            let records = &mut self.records;
            records.observe(members, now);
            if contact.age.is_some() || contact.has_stale_part {
                *last_stale = now;
            }
            records.forget_reported(*last_stale, now);
            knowledge.records = records.records.clone();
            let authors = records.records.keys().filter(|name| records.living.contains(*name));
            knowledge.living_authors = authors.cloned().collect();
            knowledge.living_nodes = records.living.intersection(healthy_nodes).cloned().collect();
            knowledge.networks.clone_from(&records.networks);
            let outputs = dead_nodes.iter().map(|(name, reason)| (name.clone(), reason.output(DEAD_OUTPUT)));
            (knowledge.dead_nodes, knowledge.is_cut_off) = (outputs.collect(), contact.is_cut_off);
            knowledge.is_old_file = contact.is_old_file;
            // A current copy has the addresses from the leader.
            if contact.age.is_some() {
                knowledge.locations = records.locations.clone();
                knowledge.has_closed_catalog = self.agent.pools.approval.has_access_control();
            }
            knowledge.own_node = Some(self.own_node(local));
        }
        let knowledge = Arc::new(knowledge);
        Some(CatalogStaleness { age: contact.age, backlog: contact.backlog, knowledge, leader_copy: None })
    }

    fn follow_other_hosts(&mut self, contact: LeaderContact, members: &MemberList, now: Instant) {
        let options = &self.agent.node.options;
        let is_alone = contact.is_cut_off && is_sole_outage(members, &options.node_name, options.hold_back);
        self.alone_since = is_alone.then(|| self.alone_since.unwrap_or(now));
        // After a server has come or gone, the others need that time to say that they are cut off, too.
        let is_sole_outage = self.alone_since.is_some_and(|since| now >= since + SETTLING_TIME);
        if std::mem::replace(&mut self.is_sole_outage, is_sole_outage) != is_sole_outage {
            self.own_node = None;
        }
    }

    /// Gossips what this agent cannot report. `before_start` are its services in the catalog at that time.
    fn announce_changes(
        &mut self,
        contact: LeaderContact,
        members: &MemberList,
        local: &Arc<LocalState>,
        before_start: &[Arc<Service>],
    ) {
        let Some(own) = members.named(&self.agent.node.options.node_name) else { return };
        let mut next = HostRecord::default();
        if contact.is_outage() || self.outage.is_some() && !self.own_record.published.is_empty() {
            let reported = ReportedNode::of(self.agent, before_start);
            let mut instances = InstanceComparisons::new(&self.own_node(local), &reported);
            if self.outage.as_ref().is_some_and(|outage| outage.began < self.started + SPREADING_TIME) {
                instances.name_all();
            }
            if contact.is_outage() || instances.has_differences() {
                let recovered = LazyCell::new(|| self.records.recovered_services());
                let room = own.room_for_tags(&HostRecord::TAGS);
                next = instances.into_record(&self.own_record.published, room, |service| recovered.contains(&service));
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
    fn come_up(&mut self, contact: LeaderContact, members: &MemberList) {
        if self.is_up {
            return;
        }
        let own_name = &self.agent.node.options.node_name;
        let mut others =
            members.iter().filter(|it| it.status == MemberStatus::Alive && it.name != *own_name).peekable();
        let joined = others.peek().map(|_| *self.joined.get_or_insert_with(Instant::now));
        let has_listed = contact.age.is_some() && !others.any(|member| member.is_server());
        self.is_up =
            self.agent.local.has_synced() || joined.is_some_and(|it| has_listed || it.elapsed() >= SETTLING_TIME);
        if self.is_up {
            self.agent.pools.lan.set_tag(STARTING_TAG, None);
        }
    }

    fn follow_outage(&mut self, contact: LeaderContact, dead_nodes: &DeadHosts, now: Instant) {
        if !contact.is_outage() {
            let outage = self.outage.take();
            self.outage = outage.filter(|outage| now < outage.last_seen + self.aftermath(outage, dead_nodes));
            self.own_node = self.own_node.take().filter(|_| self.outage.is_some());
            return;
        }
        let outage = self.outage.get_or_insert_with(|| StalePeriod::new(now));
        outage.last_seen = now;
        // After a start the copy comes later than the outage.
        if outage.healthy_nodes.is_empty() {
            let state = self.agent.node.catalog.state();
            let healthy = state.instance_hosts().filter(|(_, has_failed)| !has_failed || contact.is_from_file);
            outage.healthy_nodes = healthy.map(|(name, _)| name.clone()).collect();
        }
    }

    /// The time that the servers may need to learn what this agent knows.
    fn aftermath(&self, outage: &StalePeriod, dead_nodes: &DeadHosts) -> Duration {
        let state = self.agent.node.catalog.state();
        let is_unmarked = |(name, has_failed): (&NodeName, bool)| !has_failed && dead_nodes.contains_key(name);
        let has_unmarked_death = !dead_nodes.is_empty() && state.instance_hosts().any(is_unmarked);
        if has_unmarked_death || self.records.has_unreported_changes() {
            ABSENCE_TIME + SETTLING_TIME
        } else if outage.last_seen - outage.began >= ELECTION_TIME && !outage.healthy_nodes.is_empty() {
            SETTLING_TIME
        } else {
            Duration::ZERO
        }
    }

    fn own_node(&mut self, local: &Arc<LocalState>) -> Arc<NodeEntry> {
        if let Some((_, entry)) = self.own_node.as_ref().filter(|(state, _)| Arc::ptr_eq(state, local)) {
            return entry.clone();
        }
        let mut entry = self.agent.local.node_entry(local);
        if self.is_sole_outage {
            let checks = entry.checks.iter().map(without_excuse);
            entry = NodeEntry::new(entry.node.clone(), entry.services.iter().cloned(), checks);
        }
        let entry = Arc::new(entry);
        self.own_node = Some((local.clone(), entry.clone()));
        entry
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_a_start_and_a_backlog_are_no_lasting_outage() {
        let long = LeaderContact { age: Some(SPREADING_TIME), ..LeaderContact::default() };
        assert!(long.is_lasting_outage(SPREADING_TIME));
        assert!(!long.is_lasting_outage(ELECTION_TIME));
        assert!(!LeaderContact { age: Some(ELECTION_TIME), ..long }.is_lasting_outage(SPREADING_TIME));
        assert!(!LeaderContact { backlog: Backlog::CatchingUp, ..long }.is_lasting_outage(SPREADING_TIME));
    }
}
