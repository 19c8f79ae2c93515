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

use crate::{agent::Inner, outage::roll_call::RollCall};

/// Hosts in a roll call. Every agent may hold one at the same time.
const SAMPLE_SIZE: usize = 8;
/// Interval at which undecided hosts are probed again, and the copy is searched for further ones.
const REVIEW_INTERVAL: Duration = Duration::from_secs(3);

/// Keeps the names in `dead`, in lower case, up to date while the agent `is_doubting`. Runs until it is dropped.
pub(super) async fn run(
    agent: &Inner,
    mut members: watch::Receiver<Arc<MemberList>>,
    mut is_doubting: watch::Receiver<bool>,
    dead: watch::Sender<BTreeSet<String>>,
) {
    loop {
        if *is_doubting.borrow_and_update() {
            let current = members.borrow_and_update().clone();
            review(agent, &current, &dead).await;
        } else {
            dead.send_if_modified(|dead| !std::mem::take(dead).is_empty());
        }
        let is_idle = !*is_doubting.borrow();
        tokio::select! {
            Ok(()) = is_doubting.changed() => {}
            Ok(()) = members.changed(), if !is_idle => {}
            () = tokio::time::sleep(REVIEW_INTERVAL), if !is_idle => {}
            else => return,
        }
    }
}

async fn review(agent: &Inner, members: &MemberList, dead: &watch::Sender<BTreeSet<String>>) {
    let name = |member: &Member| member.name.to_ascii_lowercase();
    let others = members.iter().filter(|member| !member.is_server() && member.name != agent.node.options.node_name);
    let with_status = |status| others.clone().filter(move |member| member.status == status);
    let mut known: BTreeSet<String> = with_status(MemberStatus::Left).map(name).collect();
    known.extend(with_status(MemberStatus::Failed).map(name).filter(|name| dead.borrow().contains(name)));
    let publish =
        |known: &BTreeSet<String>| dead.send_if_modified(|dead| std::mem::replace(dead, known.clone()) != *known);
    publish(&known);
    let mut doubted: Vec<Member> =
        with_status(MemberStatus::Failed).filter(|it| !known.contains(&name(it))).cloned().collect();
    if !doubted.is_empty() {
        let state = agent.node.catalog.state();
        let healthy: BTreeSet<_> =
            state.instance_hosts().filter(|(_, has_failed)| !has_failed).map(|(name, _)| name).collect();
        doubted.retain(|member| healthy.contains(name(member).as_str()));
    }
    if doubted.is_empty() {
        return;
    }
    let witnesses: Vec<Member> = with_status(MemberStatus::Alive).chain(&doubted).cloned().collect();
    let roll_call = RollCall::hold(&agent.lan, &witnesses, SAMPLE_SIZE, &doubted, |_| false).await;
    let is_cut_off = roll_call.silent * 100 >= agent.node.options.hold_back.percent * roll_call.asked;
    let is_dead =
        |result: &ProbeResult| *result == ProbeResult::Refused || *result == ProbeResult::Silent && !is_cut_off;
    known.extend(
        roll_call.doubted.iter().filter(|(_, result)| is_dead(result)).map(|(name, _)| name.to_ascii_lowercase()),
    );
    publish(&known);
}
