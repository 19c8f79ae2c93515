//! Finds the hosts in an old copy of the catalog that have died since.
//!
//! Gossip's word is not enough: an agent that is cut off takes all others for dead. A server counts only if its host has
//! shut down: its absence is the outage itself, and what is registered with it may well run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::sync::watch;
use usher_gossip::{
    ProbeResult,
    membership::{Member, MemberList, MemberStatus},
};
use usher_model::NodeName;

use crate::{
    agent::Inner,
    liveness::{HostEvidence, OutReason, UnknownReason, Verdict, roll_call::RollCall},
};

/// Hosts in a roll call. Every agent may hold one at the same time.
pub(super) const SAMPLE_SIZE: usize = 8;
/// Interval at which undecided hosts are probed again, and the copy is searched for further ones.
const REVIEW_INTERVAL: Duration = Duration::from_secs(3);

/// The hosts that are out, each with the reason.
pub(super) type DeadHosts = BTreeMap<NodeName, OutReason>;

/// Keeps `dead` up to date while the agent `is_stale`. Runs until it is dropped.
pub(super) async fn run(
    agent: &Inner,
    mut members: watch::Receiver<Arc<MemberList>>,
    mut is_stale: watch::Receiver<bool>,
    dead: watch::Sender<DeadHosts>,
) {
    loop {
        if *is_stale.borrow_and_update() {
            let current = members.borrow_and_update().clone();
            review(agent, &current, &dead).await;
        } else {
            dead.send_if_modified(|dead| !std::mem::take(dead).is_empty());
        }
        let is_idle = !*is_stale.borrow();
        tokio::select! {
            Ok(()) = is_stale.changed() => {}
            Ok(()) = members.changed(), if !is_idle => {}
            () = tokio::time::sleep(REVIEW_INTERVAL), if !is_idle => {}
            else => return,
        }
    }
}

async fn review(agent: &Inner, members: &MemberList, dead: &watch::Sender<DeadHosts>) {
    let counts = |member: &&Member| {
        !member.is_server() || member.has_shut_down() || dead.borrow().contains_key(&member.node_name())
    };
    let others: Vec<&Member> =
        members.iter().filter(|it| it.name != agent.node.options.node_name).filter(counts).collect();
    let others = others.into_iter();
    apply(dead, others.clone().map(|member| (member, HostEvidence::of(member))));
    let is_suspect = |member: &&Member| {
        HostEvidence::of(member).judge() == Verdict::Unknown(UnknownReason::Unprobed)
            && !dead.borrow().contains_key(&member.node_name())
    };
    let mut suspects: Vec<Member> = others.clone().filter(is_suspect).cloned().collect();
    if !suspects.is_empty() {
        let healthy = healthy_hosts(agent);
        suspects.retain(|member| healthy.contains(&member.node_name()));
    }
    if suspects.is_empty() {
        return;
    }
    let failed = suspects.iter().filter(|member| member.status == MemberStatus::Failed);
    let witnesses = others.filter(|member| member.status == MemberStatus::Alive).chain(failed);
    let witnesses: Vec<Member> = witnesses.filter(|member| HostEvidence::of(member).is_witness()).cloned().collect();
    let roll_call = RollCall::hold(&agent.pools.lan, &witnesses, SAMPLE_SIZE, &suspects, |_| false).await;
    let rule = agent.node.options.hold_back;
    let probed = suspects.iter().map(|member| {
        let probe = roll_call.doubted.get(&member.name).copied();
        let is_doubted = match probe {
            // However few hosts there are: an agent that hears none of them is more likely cut off itself.
            Some(ProbeResult::Silent) => roll_call.silent * 100 >= rule.percent * roll_call.asked,
            _ => rule.is_nearly_all(roll_call.silent_among(witnesses.len()), witnesses.len()),
        };
        (member, HostEvidence { probe, is_doubted, ..HostEvidence::of(member) })
    });
    apply(dead, probed);
}

/// The hosts that have instances in the copy, and are not marked as failed there.
pub(super) fn healthy_hosts(agent: &Inner) -> BTreeSet<NodeName> {
    let state = agent.node.catalog.state();
    state.instance_hosts().filter(|(_, has_failed)| !has_failed).map(|(name, _)| name.clone()).collect()
}

/// Applies the verdicts on these members.
fn apply<'m>(dead: &watch::Sender<DeadHosts>, evidence: impl Iterator<Item = (&'m Member, HostEvidence)>) {
    dead.send_if_modified(|dead| {
        let changes = evidence.filter(|(member, evidence)| match evidence.judge() {
            Verdict::In | Verdict::CutOff => dead.remove(&member.node_name()).is_some(),
            Verdict::Out(reason) => dead.insert(member.node_name(), reason) != Some(reason),
            Verdict::Unknown(_) => false,
        });
        changes.count() > 0
    });
}
