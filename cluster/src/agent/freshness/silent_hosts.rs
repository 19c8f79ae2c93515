//! Finds the hosts that give way to others, although their death is not proven: those that gossip has as failed.
//!
//! Gossip reports a partition, and its end, one host at a time. Meanwhile the few hosts that it has as alive would get all
//! clients. Its word therefore counts only as far as roll calls agree with it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};
use usher_gossip::{
    ProbeResult,
    membership::{Member, MemberList},
};
use usher_model::NodeName;

use super::dead_hosts::{SAMPLE_SIZE, healthy_hosts};
use crate::{
    agent::Inner,
    liveness::{
        HostEvidence,
        roll_call::RollCall,
        times::{REVIEW_INTERVAL, SETTLING_TIME},
    },
};

pub(super) type HostNames = BTreeSet<NodeName>;

/// Lets `silent` follow the hosts that gossip has as `failed`. Runs until it is dropped.
pub(super) async fn run(
    agent: &Inner,
    members: watch::Receiver<Arc<MemberList>>,
    mut failed: watch::Receiver<HostNames>,
    silent: watch::Sender<HostNames>,
) {
    loop {
        let (current, since) = (failed.borrow().clone(), Instant::now());
        while *silent.borrow() != current && *failed.borrow() == current {
            let members = members.borrow().clone();
            let calls = RollCalls::hold(agent, &members, &current).await;
            silent.send_modify(|silent| *silent = calls.silent_hosts(&current, since.elapsed(), silent));
            if *silent.borrow() != current {
                tokio::time::sleep(REVIEW_INTERVAL).await;
            }
        }
        if failed.wait_for(|failed| *failed != current).await.is_err() {
            return;
        }
    }
}

/// The roll calls of the hosts that gossip has as alive, and of those that it has as failed.
#[derive(Default)]
struct RollCalls {
    living: RollCall,
    lost: RollCall,
}

impl RollCalls {
    async fn hold(agent: &Inner, members: &MemberList, failed: &HostNames) -> Self {
        if failed.is_empty() {
            return Self::default();
        }
        let others = members.iter().filter(|member| member.name != agent.node.options.node_name);
        let witnesses = others.filter(|member| HostEvidence::of(member).is_witness()).cloned();
        let (mut lost, living): (Vec<Member>, Vec<Member>) = witnesses.partition(|it| failed.contains(&it.node_name()));
        // Gossip also has hosts that failed days ago.
        let healthy = healthy_hosts(agent);
        lost.retain(|member| healthy.contains(&member.node_name()));
        // In this order, a partition that ends between the two cannot look like an agreement.
        let living = RollCall::hold(&agent.pools.lan, &living, SAMPLE_SIZE, &[], |_| false).await;
        let lost = RollCall::hold(&agent.pools.lan, &[], 0, &lost, |_| false).await;
        Self { living, lost }
    }

    /// The silent ones among the hosts that have been the `failed` ones for the time `lasted`.
    fn silent_hosts(&self, failed: &HostNames, lasted: Duration, formerly: &HostNames) -> HostNames {
        let Self { living, lost } = self;
        // A member that stays alive without responding to this agent is behind a firewall, and others reach it.
        let has_settled = lasted >= SETTLING_TIME && living.silent < living.asked;
        let has_all_failures = living.silent == 0 || has_settled;
        let is_return = |result: &ProbeResult| *result == ProbeResult::Answered;
        let have_most_returned = lost.doubted.values().filter(|it| is_return(it)).count() * 2 > lost.doubted.len();
        let absent =
            failed.iter().filter(|name| !lost.doubted.get(name.as_str()).map_or(have_most_returned, is_return));
        absent.filter(|name| has_all_failures || formerly.contains(*name)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(names: &str) -> HostNames {
        names.split_whitespace().map(NodeName::from).collect()
    }

    #[test]
    fn a_host_falls_silent_only_when_gossip_has_all_failures() {
        // The silent ones of four living members, the time for which the same hosts have failed, and the result.
        for (silent, lasted, expected) in [
            (0, Duration::ZERO, "new still"),
            (1, Duration::ZERO, "still"),
            (3, SETTLING_TIME, "new still"),
            (4, SETTLING_TIME, "still"),
        ] {
            let calls =
                RollCalls { living: RollCall { asked: 4, silent, ..RollCall::default() }, ..RollCalls::default() };
            let found = calls.silent_hosts(&hosts("new still"), lasted, &hosts("returned still"));
            assert_eq!(found, hosts(expected), "{silent} {lasted:?}");
        }
    }

    #[test]
    fn a_host_returns_by_its_own_answer_or_else_with_most_others() {
        use ProbeResult::{Answered, Replaced, Silent};
        let failed = hosts("a b c unasked");
        for (results, expected) in [([Answered, Answered, Silent], "c"), ([Answered, Replaced, Silent], "b c unasked")]
        {
            let doubted = ["a", "b", "c"].map(str::to_owned).into_iter().zip(results).collect();
            let calls = RollCalls { lost: RollCall { doubted, ..RollCall::default() }, ..RollCalls::default() };
            assert_eq!(calls.silent_hosts(&failed, Duration::ZERO, &failed), hosts(expected));
        }
    }
}
