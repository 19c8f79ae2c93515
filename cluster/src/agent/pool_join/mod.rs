//! The way into a gossip pool: one task for each pool, which joins at the start and whenever something is missing.
//!
//! ```text
//!   members, leader ─► missing ─► rounds at growing pauses ─┬─► the configuration: addresses, names, providers
//!                                                           └─► known peers: servers first, then the last to be alive
//! ```
//!
//! The two kinds of rounds run side by side, so that a slow provider or a silent address delays no other. At the start the
//! configuration goes first. Gossip decides which peers are known, and refuses a join that would link two clusters.
//!
//! A missing peer is a state, not an event, so no outage is too long. An agent with an entirely new `retry_join` waits
//! for it, however long that takes: it cannot tell a wrong address from a cluster that responds late, and its former
//! peers may be the wrong cluster.

mod missing;
mod originals;

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use usher_gossip::{Gossip, GossipPool, JoinError, JoinReason, KnownPeers};
use usher_platform::{backoff::Backoff, conditions::ConditionKind, ticks::sleep_to_tick};

use self::missing::Missing;
use super::{GossipPools, Inner};
use crate::{
    auto_join::JoinTargets,
    join::{JoinFailure, JoinOutcome, TargetError},
};

/// Interval at which the leader is looked for. Changes of members count at once.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// First pauses: after a failed join at the start, before a round of the configuration, and before one of known peers.
const START_PAUSE: Duration = Duration::from_millis(250);
const CONFIGURED_PAUSE: Duration = Duration::from_secs(2);
const KNOWN_PAUSE: Duration = Duration::from_millis(100);
/// Further pause for each member, since all of them lose their servers at the same time.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(10);
/// Longest time for which known peers wait for the first attempt of the configuration, unless this agent has left them.
const CONFIGURATION_LEAD: Duration = Duration::from_millis(500);
/// Delay between the attempts of one round of known peers. The first usually ends the round.
const STAGGER: Duration = Duration::from_millis(100);

/// Subject of the conditions that an agent raises while its known peers refuse it.
const KNOWN_PEERS: &str = "known peers";

/// All attempts at the start have failed, and the agent has to exit.
#[derive(Debug, thiserror::Error)]
#[error("agent: max join retry exhausted, exiting ({pool}): {source}")]
struct RetriesExhausted {
    pool: &'static str,
    source: JoinFailure,
}

/// The task of one pool.
pub(super) struct PoolJoin {
    agent: Arc<Inner>,
    pool: GossipPool,
    gossip: Gossip,
    targets: JoinTargets,
    missing: watch::Sender<BTreeSet<Missing>>,
    first_attempt: CancellationToken,
}

impl PoolJoin {
    pub(super) fn new(agent: Arc<Inner>, pool: GossipPool, gossip: Gossip, targets: JoinTargets) -> Self {
        Self {
            agent,
            pool,
            gossip,
            targets,
            missing: watch::Sender::default(),
            first_attempt: CancellationToken::new(),
        }
    }

    /// Is cancelled once each configured agent has been tried.
    pub(super) fn first_attempt(&self) -> CancellationToken {
        self.first_attempt.clone()
    }

    /// Runs until the agent leaves or stops. Ends the agent if the start uses up its attempts.
    pub(super) async fn run(self) {
        let node = &self.agent.node;
        let is_lan_server = self.pool == GossipPool::Lan && node.options.server;
        let watch_originals = originals::watch(&self.gossip, &node.conditions, self.interval());
        tokio::select! {
            () = self.agent.leaving.cancelled() => {}
            () = self.follow_missing() => {}
            Err(error) = self.join_configured() => node.fail(error.to_string()),
            never = self.join_known() => never,
            never = watch_originals, if is_lan_server => never,
        }
    }

    async fn follow_missing(&self) {
        let mut members = self.gossip.watch_members();
        let mut lan = self.agent.pools.lan.watch_members();
        loop {
            if self.pool == GossipPool::Lan && members.borrow().len() > 1 {
                self.agent.node.conditions.clear(ConditionKind::JoinRefused, KNOWN_PEERS);
            }
            let missing = self.find_missing();
            self.missing.send_if_modified(|before| std::mem::replace(before, missing) != *before);
            let changed = tokio::select! {
                changed = members.changed() => changed,
                changed = lan.changed(), if self.pool == GossipPool::Wan => changed,
                () = sleep_to_tick(POLL_INTERVAL) => Ok(()),
            };
            if changed.is_err() {
                return;
            }
        }
    }

    fn find_missing(&self) -> BTreeSet<Missing> {
        let Inner { node, role, pools: GossipPools { lan, .. }, .. } = &*self.agent;
        if self.pool == GossipPool::Wan {
            return missing::in_wan(&self.gossip.members(), &lan.members(), &self.gossip.known_peers());
        }
        let (has_leader, peers) = match role.consensus() {
            Some(consensus) => (consensus.leader().is_some(), consensus.status().peers),
            None => (node.catalog.freshness().is_current(), Vec::new()),
        };
        missing::in_lan(&lan.members(), &node.options.node_name, has_leader, &peers)
    }

    /// Repeats `round` until nothing is missing. Whatever else goes missing begins the pauses again.
    async fn repeat_while_missing<F: Future<Output = ()>>(&self, first_pause: Duration, round: impl Fn() -> F) {
        let mut changes = self.missing.subscribe();
        while !changes.borrow_and_update().is_empty() {
            let mut before = changes.borrow().clone();
            let is_news = |now: &BTreeSet<Missing>| {
                now.is_empty() || !now.is_subset(&std::mem::replace(&mut before, now.clone()))
            };
            let members = u32::try_from(self.gossip.members().len()).unwrap_or(u32::MAX);
            let mut pauses = self.pauses_from(first_pause + PAUSE_PER_MEMBER * members);
            let rounds = async {
                loop {
                    sleep(pauses.next_pause().mul_f64(rand::random_range(0.5..1.0))).await;
                    round().await;
                }
            };
            tokio::select! {
                _ = changes.wait_for(is_news) => {}
                () = rounds => {}
            }
        }
    }

    async fn wait_until_missing(&self) {
        // The sender is in `self`, so the wait cannot fail.
        let _is_missing = self.missing.subscribe().wait_for(|missing| !missing.is_empty()).await.is_ok();
    }

    /// `retry_interval`, but never so short that rounds without addresses would keep a CPU busy.
    fn interval(&self) -> Duration {
        self.targets.options.interval.max(KNOWN_PAUSE)
    }

    fn pauses_from(&self, first: Duration) -> Backoff {
        Backoff::new(first.min(self.interval()), self.interval())
    }

    async fn join_configured(&self) -> Result<!, RetriesExhausted> {
        if self.targets.is_empty() {
            self.first_attempt.cancel();
            return std::future::pending().await;
        }
        self.join_at_start().await?;
        loop {
            self.repeat_while_missing(CONFIGURED_PAUSE, || self.retry_configured()).await;
            match self.pool {
                GossipPool::Lan => {
                    self.agent.node.conditions.clear(ConditionKind::JoinRefused, "");
                    self.wait_until_missing().await;
                }
                // An address may belong to a datacenter that was never reached.
                GossipPool::Wan => {
                    if timeout(self.interval(), self.wait_until_missing()).await.is_err() {
                        self.retry_configured().await;
                    }
                }
            }
        }
    }

    async fn retry_configured(&self) {
        if let Err(error) = self.try_configured().await.into_result() {
            tracing::debug!(target: "agent", error = %error.to_string().trim_end(), "No configured agent can be joined");
        }
    }

    /// Joins until an agent is reached. Attempts within one `retry_interval` count and are logged as one: hosts that start
    /// together should not wait half a minute for each other.
    async fn join_at_start(&self) -> Result<(), RetriesExhausted> {
        let pool = if self.pool == GossipPool::Lan { "LAN" } else { "WAN" };
        let options = &self.targets.options;
        tracing::info!(target: "agent", "Joining cluster...: cluster={pool}");
        let mut pauses = self.pauses_from(START_PAUSE);
        let mut next_counted = Instant::now();
        let mut attempts = 0_usize;
        loop {
            let outcome = self.try_configured().await;
            self.first_attempt.cancel();
            match outcome.into_result() {
                // A provider may list only this agent: it is the first of its hosts.
                Ok(0) => {
                    tracing::info!(target: "agent", "No other agents to join yet: cluster={pool}");
                    sleep(options.interval).await;
                    continue;
                }
                Ok(joined) => {
                    tracing::info!(
                        target: "agent",
                        "Join cluster completed. Synced with initial agents: cluster={pool} num_agents={joined}"
                    );
                    return Ok(());
                }
                Err(source) if Instant::now() >= next_counted => {
                    attempts = attempts.saturating_add(1);
                    if attempts == options.max_attempts {
                        return Err(RetriesExhausted { pool, source });
                    }
                    tracing::warn!(
                        target: "agent",
                        error = %source.to_string().trim_end(),
                        "Join cluster failed, will retry: cluster={pool} retry_interval={}s",
                        options.interval.as_secs_f64()
                    );
                    next_counted = Instant::now() + options.interval;
                }
                Err(_) => {}
            }
            sleep_until(next_counted.min(Instant::now() + pauses.next_pause())).await;
        }
    }

    /// Tries each configured agent once, and raises or clears the pool's condition.
    async fn try_configured(&self) -> JoinOutcome {
        let mut outcome = self.targets.join(&self.gossip).await;
        if self.find_missing().contains(&Missing::Servers) {
            self.join_successor(&mut outcome).await;
        }
        let (kind, error) = match self.pool {
            GossipPool::Lan => (ConditionKind::JoinRefused, outcome.errors.iter().find(|error| error.is_refusal())),
            GossipPool::Wan => {
                let has_lost_one = self.find_missing().iter().any(|it| matches!(it, Missing::Datacenter(_)));
                (ConditionKind::WanJoinFailing, outcome.errors.first().filter(|_| outcome.joined == 0 || has_lost_one))
            }
        };
        self.agent.node.conditions.set(kind, "", error.map(ToString::to_string));
        outcome
    }

    /// Joins the configured agents of another cluster, which may have replaced this agent's. While the configuration still
    /// leads to its own servers, they may return, and only a server with one of their names does.
    async fn join_successor(&self, outcome: &mut JoinOutcome) {
        let known = self.gossip.known_peers();
        let may_return = outcome.errors.iter().any(|error| match error {
            TargetError::Join(JoinError::Unreachable { address, .. }) => {
                known.servers.iter().any(|server| server.address == *address)
            }
            TargetError::Resolve { .. } | TargetError::Provider { .. } => !known.servers.is_empty(),
            _ => false,
        });
        for error in std::mem::take(&mut outcome.errors) {
            let joined = match error {
                TargetError::Join(JoinError::OtherCluster { address }) if may_return => {
                    self.join_by_name(&known, address).await.is_ok()
                }
                TargetError::Join(JoinError::OtherCluster { address }) => {
                    self.gossip.join_for(JoinReason::Configured, address).await.is_ok()
                }
                _ => false,
            };
            if joined { outcome.joined += 1 } else { outcome.errors.push(error) }
        }
    }

    async fn join_known(&self) -> ! {
        tokio::select! {
            () = self.first_attempt.cancelled() => {}
            () = sleep(CONFIGURATION_LEAD), if !self.gossip.had_left() => {}
        }
        loop {
            self.wait_until_missing().await;
            match self.pool {
                GossipPool::Lan => {
                    self.repeat_while_missing(KNOWN_PAUSE, || self.try_known_in_lan()).await;
                    self.report_refusals(&[]);
                }
                GossipPool::Wan => self.repeat_while_missing(KNOWN_PAUSE, || self.try_known_in_wan()).await,
            }
        }
    }

    async fn try_known_in_lan(&self) {
        let known = self.gossip.known_peers();
        let join = |address| self.gossip.join_for(JoinReason::Remembered, address);
        self.report_refusals(&self.try_each(known.addresses().collect(), join).await);
        // Servers that were rebuilt under their names are another cluster. Without a configuration they are the only way.
        if self.targets.is_empty() && !self.agent.node.options.server && self.find_missing().contains(&Missing::Servers)
        {
            let servers = known.servers.iter().map(|server| server.address).collect();
            self.try_each(servers, |address| self.join_by_name(&known, address)).await;
        }
    }

    fn report_refusals(&self, refusals: &[JoinError]) {
        let conditions = &self.agent.node.conditions;
        let in_use = refusals.iter().find(|error| matches!(error, JoinError::IdentityInUse { .. }));
        conditions.set(ConditionKind::DuplicateNode, KNOWN_PEERS, in_use.map(ToString::to_string));
        // Former peers may have moved to another cluster, which matters only to an agent that has no others.
        if self.gossip.members().len() <= 1 {
            conditions.set(ConditionKind::JoinRefused, KNOWN_PEERS, refusals.first().map(ToString::to_string));
        }
    }

    async fn try_known_in_wan(&self) {
        let known = self.gossip.known_peers();
        let missing = self.find_missing();
        let own_servers = missing.iter().filter_map(|it| match it {
            Missing::WanMember(address) => Some(*address),
            _ => None,
        });
        tokio::join!(
            self.try_each(own_servers.collect(), |address| self.gossip.join_for(JoinReason::Configured, address)),
            self.try_each(missing::servers_of_datacenters(&known, &missing), |address| self
                .join_by_name(&known, address)),
        );
    }

    /// Joins the agent at a server's former address, unless it has a name that no known server had. One with other gossip
    /// keys tells no name, and is joined only if the keys were changed meanwhile.
    async fn join_by_name(&self, known: &KnownPeers, address: SocketAddr) -> Result<(), JoinError> {
        match self.gossip.identify(address).await.map(|agent| agent.name) {
            Ok(name) if known.servers.iter().any(|server| server.name == name) => {
                self.gossip.join_for(JoinReason::Configured, address).await
            }
            Ok(name) => Err(JoinError::Refused { address, reason: format!("'{name}' has taken the address") }),
            Err(JoinError::Refused { .. }) => self.gossip.join_for(JoinReason::Remembered, address).await,
            Err(error) => Err(error),
        }
    }

    /// Tries the addresses that no live member has, each a moment after the one before. Returns the refusals.
    async fn try_each<F: Future<Output = Result<(), JoinError>>>(
        &self,
        mut addresses: Vec<SocketAddr>,
        join: impl Fn(SocketAddr) -> F,
    ) -> Vec<JoinError> {
        let is_absent = |address: SocketAddr| !self.gossip.members().has_alive_at(address);
        addresses.retain(|address| is_absent(*address));
        let join = &join;
        let attempts = (0..).zip(addresses).map(|(position, address)| async move {
            sleep(STAGGER * position).await;
            if !is_absent(address) {
                return None;
            }
            let result = join(address).await;
            match &result {
                Ok(()) => tracing::info!(target: "agent", "Joined {address}, which this agent knew before"),
                Err(error) => {
                    tracing::debug!(target: "agent", %error, "Cannot join an agent that this one knew before")
                }
            }
            result.err()
        });
        join_all(attempts).await.into_iter().flatten().filter(JoinError::is_refusal).collect()
    }
}
