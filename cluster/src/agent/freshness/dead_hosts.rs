//! Finds the hosts in an old copy of the catalog that have died since.
//!
//! Gossip's word is not enough: an agent that is cut off takes all others for dead. Servers never count, since their absence
//! is the outage itself, and what is registered with them may well run.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::sync::watch;
use usher_gossip::{
    ProbeResult,
    membership::{Member, MemberList, MemberStatus},
};
use usher_model::NodeName;

use crate::{
    agent::Inner,
    outage::{hold_back::is_gone, roll_call::RollCall},
};

/// Hosts in a roll call. Every agent may hold one at the same time.
const SAMPLE_SIZE: usize = 8;
/// Interval at which undecided hosts are probed again, and the copy is searched for further ones.
const REVIEW_INTERVAL: Duration = Duration::from_secs(3);

/// Keeps the names in `dead` up to date while the agent `is_stale`. Runs until it is dropped.
pub(super) async fn run(
    agent: &Inner,
    mut members: watch::Receiver<Arc<MemberList>>,
    mut is_stale: watch::Receiver<bool>,
    dead: watch::Sender<BTreeSet<NodeName>>,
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

async fn review(agent: &Inner, members: &MemberList, dead: &watch::Sender<BTreeSet<NodeName>>) {
    let others = members.iter().filter(|member| !member.is_server() && member.name != agent.node.options.node_name);
    let with_status = |status| others.clone().filter(move |member| member.status == status);
    let mut known: BTreeSet<NodeName> = with_status(MemberStatus::Left).map(|it| it.node_name()).collect();
    known
        .extend(with_status(MemberStatus::Failed).map(|it| it.node_name()).filter(|name| dead.borrow().contains(name)));
    let publish =
        |known: &BTreeSet<NodeName>| dead.send_if_modified(|dead| std::mem::replace(dead, known.clone()) != *known);
    publish(&known);
    let mut doubted: Vec<Member> = with_status(MemberStatus::Failed)
        .filter(|it| !it.is_restarting() && !known.contains(&it.node_name()))
        .cloned()
        .collect();
    if !doubted.is_empty() {
        let state = agent.node.catalog.state();
        let healthy: BTreeSet<_> =
            state.instance_hosts().filter(|(_, has_failed)| !has_failed).map(|(name, _)| name).collect();
        doubted.retain(|member| healthy.contains(&member.node_name()));
    }
    if doubted.is_empty() {
        return;
    }
    let witnesses = with_status(MemberStatus::Alive).chain(&doubted).filter(|member| !member.has_announced_stop());
    let witnesses: Vec<Member> = witnesses.cloned().collect();
    let roll_call = RollCall::hold(&agent.lan, &witnesses, SAMPLE_SIZE, &doubted, |_| false).await;
    let rule = agent.node.options.hold_back;
    let doubts_itself = |probe| match probe {
        // However few hosts there are: an agent that hears none of them is more likely cut off itself.
        ProbeResult::Silent => roll_call.silent * 100 >= rule.percent * roll_call.asked,
        _ => rule.is_nearly_all(roll_call.silent_among(witnesses.len()), witnesses.len()),
    };
    let is_dead = |member: &&Member| {
        roll_call.doubted.get(&member.name).is_some_and(|probe| is_gone(member, Some(*probe), doubts_itself(*probe)))
    };
    known.extend(doubted.iter().filter(is_dead).map(|it| it.node_name()));
    publish(&known);
}
