//! Retry-join: repeats joining until an agent is reached, and again whenever this agent has lost its servers.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use usher_gossip::{
    Gossip,
    membership::{MemberList, MemberStatus},
};
use usher_platform::{
    backoff::Backoff,
    conditions::{ConditionKind, ConditionRegistry},
};

use super::{auto_join::JoinTargets, join::JoinFailure};
use crate::server_member::ServerMember;

/// Pauses after the first failed attempts, as long as they are shorter than the interval.
const SOON: Backoff = Backoff::new(Duration::from_millis(250), Duration::MAX);

/// All attempts have failed, and the agent has to exit.
#[derive(Debug, thiserror::Error)]
#[error("agent: max join retry exhausted, exiting ({pool}): {source}")]
pub(super) struct RetriesExhausted {
    pool: &'static str,
    source: JoinFailure,
}

/// Repeats joining until an agent is reached.
pub(super) struct RetryJoinTask {
    pub(super) gossip: Gossip,
    /// Port for addresses without one.
    pub(super) port: u16,
    pub(super) join_targets: JoinTargets,
    /// `LAN` or `WAN`, for the log.
    pub(super) pool: &'static str,
    /// For the WAN pool. In the LAN pool a failure shows as a lack of servers.
    pub(super) conditions: Option<ConditionRegistry>,
}

impl RetryJoinTask {
    /// Runs until an agent is reached, or until `stop`. Fails after `max_attempts`.
    pub(super) async fn run(&self, stop: CancellationToken) -> Result<(), RetriesExhausted> {
        stop.run_until_cancelled(self.until_joined()).await.unwrap_or(Ok(()))
    }

    /// Joins again, at each interval, while none of the servers in `members` is alive, the agent `own` aside. They may have
    /// new addresses and not know this agent, so that neither side would find the other. Runs until the future is dropped.
    pub(super) async fn rejoin_lost_servers(&self, own: &str, mut members: watch::Receiver<Arc<MemberList>>) {
        while members.wait_for(|members| has_lost_servers(members, own)).await.is_ok() {
            // All agents lose their servers at the same time: spread the load.
            tokio::time::sleep(self.interval().mul_f64(0.5 + rand::random::<f64>() / 2.0)).await;
            if !has_lost_servers(&members.borrow(), own) {
                continue;
            }
            if let Err(error) = self.join_targets.join(&self.gossip, self.port).await {
                tracing::debug!(target: "agent", error = %error.to_string().trim_end(), "No server is alive or can be joined");
            }
        }
    }

    fn interval(&self) -> Duration {
        self.join_targets.options.interval
    }

    async fn until_joined(&self) -> Result<(), RetriesExhausted> {
        let pool = self.pool;
        tracing::info!(target: "agent", "Joining cluster...: cluster={pool}");
        let mut attempts = 0_usize;
        let mut soon = SOON;
        let failing = self.conditions.as_ref().map(|conditions| conditions.guard(ConditionKind::WanJoinFailing, ""));
        loop {
            let error = match self.join_targets.join(&self.gossip, self.port).await {
                // A provider may list only this agent: it is the first of its hosts.
                Ok(0) if !self.join_targets.options.providers.is_empty() => {
                    tracing::info!(target: "agent", "No other agents to join yet: cluster={pool}");
                    tokio::time::sleep(self.interval()).await;
                    continue;
                }
                Ok(joined) => {
                    tracing::info!(
                        target: "agent",
                        "Join cluster completed. Synced with initial agents: cluster={pool} num_agents={joined}"
                    );
                    return Ok(());
                }
                Err(error) => error,
            };
            failing.iter().for_each(|failing| failing.set(Some(error.to_string())));
            attempts = attempts.saturating_add(1);
            if attempts == self.join_targets.options.max_attempts {
                return Err(RetriesExhausted { pool, source: error });
            }
            tracing::warn!(
                target: "agent",
                error = %error.to_string().trim_end(),
                "Join cluster failed, will retry: cluster={pool} retry_interval={}s",
                self.interval().as_secs_f64()
            );
            if let Some(joined) = self.retry_soon(&mut soon).await {
                tracing::info!(
                    target: "agent",
                    "Join cluster completed. Synced with initial agents: cluster={pool} num_agents={joined}"
                );
                return Ok(());
            }
        }
    }

    /// Waits for the interval, and tries to join meanwhile as long as the pauses of `soon` fit into it: hosts that start
    /// together should not wait half a minute for each other.
    async fn retry_soon(&self, soon: &mut Backoff) -> Option<usize> {
        let until = Instant::now() + self.interval();
        loop {
            let pause = soon.next_pause();
            if pause >= until.saturating_duration_since(Instant::now()) {
                break;
            }
            tokio::time::sleep(pause).await;
            if let Ok(joined @ 1..) = self.join_targets.join(&self.gossip, self.port).await {
                return Some(joined);
            }
        }
        tokio::time::sleep_until(until).await;
        None
    }
}

/// Whether no server other than `own` is alive. A server that bootstraps alone and knows no other has lost none.
fn has_lost_servers(members: &MemberList, own: &str) -> bool {
    match members.servers() {
        [only] if only.name == own && ServerMember::of(only).is_some_and(|server| server.bootstrap) => false,
        servers => servers.iter().all(|server| server.name == own || server.status != MemberStatus::Alive),
    }
}
