//! Asks the voters for their health, and transfers leadership when [`VoterSurvey`] finds a better server.

use std::{collections::BTreeMap, net::SocketAddr, sync::atomic::Ordering, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use usher_raft::Consensus;
use usher_rpc::{
    ServerConnections,
    message::{Identity, RpcRequest, RpcResponse},
};

use super::{
    LeaderContext,
    succession::{VoterHealth, VoterSurvey},
};

const SURVEY_INTERVAL: Duration = Duration::from_millis(500);
/// A voter that responds later is too busy to take over.
const ANSWER_TIME: Duration = Duration::from_secs(1);
/// Pause after a transfer has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Runs until it is dropped, and publishes whether requests reach this leader.
pub(super) async fn hand_over_when_faulty(context: &LeaderContext, is_reachable: watch::Sender<bool>) {
    let consensus = &context.consensus;
    let connections = ServerConnections::with_short_timeouts(context.node.transport.clone());
    let mut surveyor = VoterSurveyor { consensus, connections, steady_since: BTreeMap::new() };
    let mut reachability = Reachability::default();
    loop {
        let next_survey = Instant::now() + SURVEY_INTERVAL;
        let survey = surveyor.survey().await;
        let calls = context.node.received_calls.load(Ordering::Relaxed);
        is_reachable.send_replace(reachability.observe(
            survey.is_leader_reachable(),
            consensus.leadership().is_known,
            calls,
        ));
        if let Some((fault, successors)) = survey.find_successors() {
            tracing::warn!(target: "agent.server", "{fault}: transferring leadership");
            if consensus.resign(&successors).await {
                // No successor has been heard of. This server's next campaign ends its term.
                sleep(RETRY_PAUSE).await;
            }
        }
        tokio::select! {
            () = sleep_until(next_survey) => {}
            // The rest of the log's file may last for less than the interval.
            () = consensus.wait_until_disk_full(), if !consensus.is_disk_full() => {}
        }
    }
}

/// Whether requests reach this leader. If only servers cannot reach it, client agents come here with their renewals, provided
/// that it works.
#[derive(Default)]
struct Reachability {
    /// The count of calls from client agents when servers ceased to reach it, or when it last did not work.
    calls_before_fault: Option<u64>,
}

impl Reachability {
    fn observe(&mut self, is_reached_by_servers: bool, works: bool, calls: u64) -> bool {
        if is_reached_by_servers {
            self.calls_before_fault = None;
        } else if self.calls_before_fault.is_none() || !works {
            self.calls_before_fault = Some(calls);
        }
        self.calls_before_fault != Some(calls)
    }
}

struct VoterSurveyor<'c> {
    consensus: &'c Consensus,
    /// They carry only small messages, which pass where probes and entries do not.
    connections: ServerConnections,
    /// See [`VoterHealth::steady_for`].
    steady_since: BTreeMap<u64, Instant>,
}

impl VoterSurveyor<'_> {
    async fn survey(&mut self) -> VoterSurvey {
        let others = self.consensus.other_voters();
        let identities = join_all(others.iter().map(|(id, address)| self.identify(*id, *address))).await;
        let leader = self.consensus.raft_id();
        let own = VoterHealth {
            progress: self.consensus.progress_report(),
            is_disk_full: self.consensus.is_disk_full(),
            ..VoterHealth::default()
        };
        let mut voters = BTreeMap::from([(leader, Some(own))]);
        let steady_before = std::mem::take(&mut self.steady_since);
        for ((id, _), identity) in others.into_iter().zip(identities) {
            let health = identity.map(|Identity { progress, is_disk_full, .. }| {
                let progress = progress.unwrap_or_default();
                let since = steady_before.get(&id).copied().unwrap_or_else(Instant::now);
                self.steady_since.extend((!progress.is_behind).then_some((id, since)));
                VoterHealth { progress, is_disk_full, steady_for: since.elapsed() }
            });
            voters.insert(id, health);
        }
        VoterSurvey { leader, voters }
    }

    async fn identify(&self, raft_id: u64, address: SocketAddr) -> Option<Identity> {
        match self.connections.call_aside(address, &RpcRequest::Identify, ANSWER_TIME).await {
            Ok(RpcResponse::Identity(identity)) if identity.server.raft_id == raft_id => Some(identity),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_during_the_present_fault_show_that_agents_reach_the_leader() {
        let mut reachability = Reachability::default();
        for (step, (by_servers, works, calls, expected)) in [
            (true, true, 5, true),
            (false, true, 6, false),
            (false, true, 7, true),
            (false, false, 8, false),
            (true, true, 8, true),
            (false, true, 9, false),
        ]
        .into_iter()
        .enumerate()
        {
            assert_eq!(reachability.observe(by_servers, works, calls), expected, "step {step}");
        }
    }
}
