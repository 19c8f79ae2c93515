//! Before the leader marks hosts as failed, it checks that the fault is not its own: by a roll call of the hosts, and
//! by the number of those that cannot reach it.

use std::{
    collections::{BTreeSet, HashSet},
    time::Duration,
};

use tokio::{sync::watch, time::Instant};
use usher_catalog::NodeEntry;
use usher_gossip::membership::{Member, MemberInfo, MemberList, MemberStatus};
use usher_model::{CONSUL_SERVICE, HealthStatus, SERF_HEALTH};
use usher_syntax::duration;

use super::duty_error::DutyError;
use super::{LeaderContext, first_seen::FirstSeen, serf_health::is_only_restored};
use crate::outage::{
    hold_back::{HoldBack, HoldChange, HostCount},
    roll_call::RollCall,
    tags::{self, CUT_OFF, HOLDS_BACK},
};

/// Number of silent hosts that the leader leaves unmarked; at least 1 while it holds back.
pub(super) const HELD_BACK_GAUGE: &str = "usher.members.held_back";
/// Number of client agents that say in gossip that they reach no server.
const CUT_OFF_GAUGE: &str = "usher.members.cut_off";
/// Hosts in a roll call. With a third of all hosts dead, one sample in a million has three quarters of them.
const SAMPLE_SIZE: usize = 32;
/// Time until a host that reaches no server is marked. Others with the same fault have said so by then.
const CUT_OFF_DELAY: Duration = Duration::from_secs(5);

/// The leader's checks of its own view, during one leadership.
pub(super) struct HostCensus<'c> {
    context: &'c LeaderContext,
    rule: HoldBack,
    holds_back: watch::Sender<bool>,
    /// Failed members that were silent in a roll call. Others are probed first.
    probed: BTreeSet<String>,
    cut_off: FirstSeen,
}

/// The changes that the leader may write.
pub(super) struct HostReview {
    /// The members, without the tags that have no effect yet.
    pub(super) members: Vec<Member>,
    /// Failed members whose nodes stay as they are.
    spared: BTreeSet<String>,
    /// Whether the leader holds back.
    pub(super) is_holding: bool,
    /// Whether there was a roll call.
    pub(super) has_counted: bool,
    /// Whether a decision is open, so that the review has to be repeated soon.
    pub(super) is_pending: bool,
}

impl HostReview {
    /// Whether the node of the member with this name may be changed.
    pub(super) fn may_change(&self, name: &str) -> bool {
        !self.spared.contains(name)
    }
}

/// The nodes that the catalog has as healthy, by what gossip says of them.
#[derive(Default)]
struct HealthyHosts {
    /// Client agents that are members, and have not announced a stop.
    clients: Vec<Member>,
    /// Members that have failed, servers too.
    failed: Vec<Member>,
    /// Names of the members that are within their restart grace.
    restarting: Vec<String>,
    /// Number of client agents that are not members, without those that only a snapshot has brought.
    absent: usize,
}

impl<'c> HostCensus<'c> {
    pub(super) fn new(context: &'c LeaderContext, holds_back: watch::Sender<bool>) -> Self {
        let members = context.node.members.borrow().clone();
        let failed = members.iter().filter(|it| it.status == MemberStatus::Failed).map(|it| it.name.clone());
        let rule = HoldBack::new(context.node.options.hold_back, failed.collect());
        Self { context, rule, holds_back, probed: BTreeSet::new(), cut_off: FirstSeen::default() }
    }

    /// Decides what may be written of these members. `has_absent` tells whether nodes without a member are to be marked.
    pub(super) async fn review(&mut self, members: &MemberList, has_absent: bool) -> Result<HostReview, DutyError> {
        let mut hosts = self.healthy_hosts(members);
        let count = HostCount { members: hosts.clients.len(), absent: hosts.absent };
        let failed: BTreeSet<String> = hosts.failed.iter().map(|member| member.name.clone()).collect();
        let has_counted = !failed.is_empty() || has_absent || self.rule.is_holding();
        let mut roll_call = RollCall::default();
        if has_counted {
            hosts.failed.sort_by_key(|member| self.probed.contains(&member.name));
            let is_enough = |roll_call: &RollCall| self.rule.is_decided(count, roll_call, &failed);
            let calling = RollCall::hold(&self.context.gossip, &hosts.clients, SAMPLE_SIZE, &hosts.failed, is_enough);
            // A leader without a quorum would leave its verdicts in the log, where they may be committed much later.
            let (called, confirmed) = tokio::join!(calling, self.context.consensus.read_index());
            confirmed?;
            roll_call = called;
        }
        let change = self.rule.review(Instant::now(), count, &roll_call, &failed);
        self.probed.retain(|name| failed.contains(name));
        self.probed.extend(roll_call.doubted.keys().cloned());
        let is_spared = |member: &&Member| !self.rule.may_mark(member, roll_call.doubted.get(&member.name).copied());
        let mut spared: BTreeSet<String> = hosts.failed.iter().filter(is_spared).map(|it| it.name.clone()).collect();
        self.report(change, count.silent(&roll_call), count.total());
        let (members, is_waiting) = self.without_early_tags(members, count.total());
        let is_holding = self.rule.is_holding();
        let is_pending = is_holding || is_waiting || !spared.is_empty();
        spared.extend(hosts.restarting);
        Ok(HostReview { members, spared, is_holding, has_counted, is_pending })
    }

    fn healthy_hosts(&self, members: &MemberList) -> HealthyHosts {
        let state = self.context.node.catalog.state();
        let mut hosts = HealthyHosts::default();
        let is_healthy =
            |entry: &NodeEntry| entry.check(SERF_HEALTH).is_some_and(|it| it.status != HealthStatus::Critical);
        let mut names = HashSet::with_capacity(members.len());
        for member in members.iter() {
            let name = member.node_name();
            let is_staying = matches!(member.status, MemberStatus::Alive | MemberStatus::Failed);
            if is_staying && state.node_entry(&name).found().is_some_and(|entry| is_healthy(entry)) {
                hosts.clients.extend((!member.is_server() && !member.has_announced_stop()).then(|| member.clone()));
                match member.status {
                    MemberStatus::Failed if member.is_restarting() => hosts.restarting.push(member.name.clone()),
                    MemberStatus::Failed => hosts.failed.push(member.clone()),
                    _ => {}
                }
            }
            names.insert(name);
        }
        let clients = state.agent_nodes().filter(|entry| is_healthy(entry) && entry.service(CONSUL_SERVICE).is_none());
        let clients = clients.filter(|entry| !is_only_restored(entry));
        hosts.absent = clients.filter(|entry| !names.contains(&entry.node.name)).count();
        hosts
    }

    /// The members without the tag of those that reach no server, if it is new, or if nearly all of `hosts` have it: the
    /// fault is at the servers then. Also returns whether a tag is new.
    fn without_early_tags(&mut self, members: &MemberList, hosts: usize) -> (Vec<Member>, bool) {
        let now = Instant::now();
        let cut_off = members.iter().filter(|member| tags::has_tag(member, CUT_OFF));
        self.cut_off.observe(cut_off.clone().map(|member| member.name.as_str()), now);
        metrics::gauge!(CUT_OFF_GAUGE).set(cut_off.clone().count() as f64);
        let is_common = self.context.node.options.hold_back.is_nearly_all(cut_off.clone().count(), hosts);
        let is_new = |member: &Member| self.cut_off.elapsed(&member.name, now) < CUT_OFF_DELAY;
        let effective = |member: &Member| match tags::has_tag(member, CUT_OFF) && (is_common || is_new(member)) {
            true => MemberInfo { tags: member.tags.with(CUT_OFF, ""), ..MemberInfo::clone(member) }.into(),
            false => member.clone(),
        };
        (members.iter().map(effective).collect(), cut_off.clone().any(is_new))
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
        self.publish(self.rule.is_holding().then_some(silent.max(1)));
    }

    fn publish(&self, held: Option<usize>) {
        metrics::gauge!(HELD_BACK_GAUGE).set(held.unwrap_or_default() as f64);
        self.context.gossip.set_tag(HOLDS_BACK, held.map(|_| "1".to_owned()));
        self.holds_back.send_if_modified(|holds| std::mem::replace(holds, held.is_some()) != held.is_some());
    }
}

impl Drop for HostCensus<'_> {
    fn drop(&mut self) {
        self.publish(None);
        metrics::gauge!(CUT_OFF_GAUGE).set(0.0);
    }
}
