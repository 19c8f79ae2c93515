//! Decides when a rolling update may go on to the next agent: once this process has caught up with its cluster.
//!
//! Kubernetes has one readiness signal for both updates and traffic. An agent that restarts during an outage cannot catch up,
//! but its DNS is needed. So the gate also opens if an earlier process of the same revision has caught up, which shows that
//! the restart is no update.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::time::{Instant, timeout};
use usher_platform::datadir::StateFile;

use crate::{options::Options, role::AgentRole};

/// File with the revision that has last caught up.
const FILE: &str = "rollout-revision";
/// Time for a restarted agent to find a leader, after which it assumes an outage.
const OUTAGE_AFTER: Duration = Duration::from_secs(15);
/// Time limit for the leader's confirmation and for the disk, well below the timeout of a probe.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct RolloutGate {
    started: Instant,
    has_caught_up: AtomicBool,
    revision: String,
    file: StateFile,
}

impl RolloutGate {
    pub(super) fn new(options: &Options) -> Self {
        let revision = options.rollout_revision.trim().to_owned();
        let directory = if revision.is_empty() { None } else { options.data_dir.as_deref() };
        let file = StateFile::synced(directory, FILE);
        Self { started: Instant::now(), has_caught_up: AtomicBool::new(false), revision, file }
    }

    /// Once the agent has caught up, the gate stays open, whatever happens to the quorum.
    pub(super) async fn is_open(&self, role: &AgentRole) -> bool {
        if self.has_caught_up.load(Ordering::Relaxed) {
            return true;
        }
        match role {
            AgentRole::Server(server) if server.consensus.leadership().is_known => {
                let is_current = matches!(timeout(STEP_TIMEOUT, role.linearize()).await, Ok(Ok(())));
                let own_id = server.consensus.raft_id();
                let is_voter = server.consensus.status().peers.iter().any(|peer| peer.raft_id == own_id && peer.voter);
                if !is_current || !is_voter {
                    return false;
                }
            }
            AgentRole::Client(client) if client.cache.copy_age() == Some(Duration::ZERO) => {}
            _ => return self.started.elapsed() >= OUTAGE_AFTER && self.is_proven_revision().await,
        }
        if !self.has_caught_up.swap(true, Ordering::Relaxed) {
            self.store_revision().await;
        }
        true
    }

    async fn is_proven_revision(&self) -> bool {
        let stored = timeout(STEP_TIMEOUT, self.file.read::<String>()).await;
        matches!(stored, Ok(Some(revision)) if revision == self.revision)
    }

    async fn store_revision(&self) {
        // A slow write goes on in the background.
        if let Ok(Err(error)) = timeout(STEP_TIMEOUT, self.file.set(Some(self.revision.clone()))).await {
            tracing::warn!(
                target: "agent", %error,
                "Cannot store rollout_revision: after a restart without a leader this agent will not be ready"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::{
        Agent,
        tests::{options, start, until},
    };

    async fn join(agent: &Agent, other: &Agent) {
        agent.pools().join(&[format!("127.0.0.1:{}", other.options().serf_lan_port)], false).await.unwrap();
    }

    /// An update that goes on while its last server is a learner can lose the quorum.
    #[tokio::test]
    async fn a_server_is_ready_only_as_a_current_voter() {
        let mut settings = options("n1");
        settings.autopilot.server_stabilization_time = Duration::from_secs(3600);
        let leader = start(settings).await;
        let learner = start(Options { bootstrap_expect: 0, ..options("n2") }).await;
        let is_ready = async |agent: &Agent| RolloutGate::new(agent.options()).is_open(&agent.inner.role).await;
        join(&learner, &leader).await;
        until("the learner is current", async || learner.linearize().await.is_ok()).await;
        assert!(!is_ready(&learner).await);
        until("the leader is ready", async || is_ready(&leader).await).await;
        leader.catalog().withhold();
        assert!(!is_ready(&leader).await);
        learner.shutdown().await;
        leader.shutdown().await;
    }

    #[tokio::test]
    async fn in_an_outage_only_the_revision_that_has_caught_up_is_ready() {
        let directory = tempfile::tempdir().unwrap();
        let gate = |revision: &str, started| {
            let data_dir = Some(directory.path().to_owned());
            let options = Options { rollout_revision: revision.to_owned(), data_dir, ..options("n1") };
            RolloutGate { started, ..RolloutGate::new(&options) }
        };
        let long_ago = Instant::now() - OUTAGE_AFTER;
        let not_yet = Instant::now() + Duration::from_secs(3600);
        let leader = start(options("n1")).await;
        let leaderless = start(Options { bootstrap_expect: 0, ..options("n2") }).await;
        let client = start(Options { server: false, bootstrap_expect: 0, serf_wan_port: None, ..options("c1") }).await;
        let running = gate("one", long_ago);
        assert!(!running.is_open(&client.inner.role).await);
        join(&client, &leader).await;
        until("the client agent is ready", async || running.is_open(&client.inner.role).await).await;

        let outage = &leaderless.inner.role;
        assert!(running.is_open(outage).await);
        until("a restart is ready", async || gate("one", long_ago).is_open(outage).await).await;
        assert!(!gate("one", not_yet).is_open(outage).await);
        assert!(!gate("two", long_ago).is_open(outage).await);
        for agent in [client, leaderless, leader] {
            agent.shutdown().await;
        }
    }
}
