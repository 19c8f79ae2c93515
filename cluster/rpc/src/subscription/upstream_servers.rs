//! The servers that subscriptions use: the current one, those that are alive, and whether they have a leader.
//!
//! Pauses in an outage grow with the datacenter. Thousands of requests a second would keep the servers from electing a
//! leader. Small clusters recover as fast as with fixed pauses.
//!
//! After a server fails, its agents wait a random time before they subscribe elsewhere. Thousands of initial snapshots
//! would starve the election. Agents answer from their cache meanwhile. A first query does not wait for that time, and
//! the agent does not count as cut off during it.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::StreamExt;
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use super::{server_selector::ServerSelector, upstream::SubscriptionUpstream};
use crate::message::LeaderPresence;

/// Longest pause in an outage for each agent of the datacenter, and in any case. So a thousand agents together make a few
/// hundred requests a second.
const OUTAGE_PAUSE_EACH: Duration = Duration::from_millis(10);
const MAX_OUTAGE_PAUSE: Duration = Duration::from_secs(10);
/// Time over which the agents of a lost server move to the others, for each agent of the datacenter.
pub const MOVE_TIME_EACH: Duration = Duration::from_micros(750);

/// Time limits for servers.
#[derive(Clone, Copy, Debug)]
pub(super) struct ServerTimeouts {
    /// Time after which another server is asked, too, if one has not responded at all.
    pub(super) response: Duration,
    /// Longest pause between attempts, in a small datacenter.
    pub(super) retry_pause_max: Duration,
    /// Whether a query waits for a server while none is alive, until the agent knows that it is cut off.
    pub(super) waits_for_server: bool,
    /// Whether a server that does not report its progress is abandoned as one without a leader is. A relay fails so when
    /// it is cut off from the other datacenter, while gossip shows it as alive.
    pub(super) abandons_silent: bool,
}

impl ServerTimeouts {
    /// For servers of this datacenter. Many agents move to the remaining servers at the same time.
    pub(super) const LOCAL: Self = Self {
        response: Duration::from_secs(2),
        retry_pause_max: Duration::from_secs(2),
        waits_for_server: true,
        abandons_silent: false,
    };
    /// For other datacenters. A round trip may take a second, and few agents make one.
    pub(super) const REMOTE: Self = Self {
        response: Duration::from_secs(4),
        retry_pause_max: Duration::from_millis(500),
        waits_for_server: false,
        abandons_silent: true,
    };
}

/// The servers of one datacenter, and the RPCs to them.
pub(super) struct UpstreamServers {
    pub(super) selector: Arc<dyn ServerSelector>,
    pub(super) upstream: Arc<dyn SubscriptionUpstream>,
    pub(super) timeouts: ServerTimeouts,
    alive: watch::Sender<Vec<SocketAddr>>,
    /// The server that was abandoned last for one with a leader.
    abandoned: watch::Sender<Option<SocketAddr>>,
    /// Since when the current server has had no leader.
    leaderless_since: Mutex<Option<Instant>>,
    /// This agent's place among those that move to another server, in 0..1.
    pub(super) move_position: f64,
}

impl UpstreamServers {
    pub(super) fn new(
        selector: Arc<dyn ServerSelector>,
        upstream: Arc<dyn SubscriptionUpstream>,
        timeouts: ServerTimeouts,
    ) -> Self {
        Self {
            selector,
            upstream,
            timeouts,
            alive: watch::Sender::default(),
            abandoned: watch::Sender::default(),
            leaderless_since: Mutex::default(),
            move_position: rand::random(),
        }
    }

    /// Pause before the subscriptions of a lost server move to another. It is the same for all of them, and differs between
    /// agents, so that the remaining servers get one agent after the other.
    pub(super) fn move_delay(&self) -> Duration {
        let agents = u32::try_from(self.selector.agent_count()).unwrap_or(u32::MAX);
        MOVE_TIME_EACH.saturating_mul(agents).min(MAX_OUTAGE_PAUSE).mul_f64(self.move_position)
    }

    /// The shortest pause before the next attempt, if servers have failed or been without a leader `since` then. It grows
    /// with that time and with the number of agents: the servers may be slow because all of them are trying.
    pub(super) fn outage_pause(&self, since: Option<Instant>) -> Duration {
        let agents = u32::try_from(self.selector.agent_count()).unwrap_or(u32::MAX);
        let longest = OUTAGE_PAUSE_EACH.saturating_mul(agents).min(MAX_OUTAGE_PAUSE);
        let outage = since.map_or(Duration::ZERO, |since| since.elapsed());
        outage.min(longest).mul_f64(0.5 + rand::random::<f64>() / 2.0)
    }

    /// Keeps the list of live servers up to date.
    pub(super) async fn track_alive(&self) {
        let mut alive = self.selector.watch_alive();
        while let Some(mut alive) = alive.next().await {
            alive.sort_unstable();
            self.alive.send_if_modified(|known| {
                let changed = *known != alive;
                *known = alive;
                changed
            });
        }
    }

    /// Waits until gossip has a live server, at most for `limit`.
    pub(super) async fn wait_for_server(&self, limit: Duration) {
        let mut alive = self.alive.subscribe();
        let _ = tokio::time::timeout(limit, alive.wait_for(|alive| !alive.is_empty())).await;
    }

    /// The live servers other than `server`.
    pub(super) fn others_alive(&self, server: SocketAddr) -> Vec<SocketAddr> {
        self.alive.borrow().iter().filter(|other| **other != server).copied().collect()
    }

    /// Waits until a server fails, or is abandoned for a better one. It may send no more updates then, without an
    /// error.
    pub(super) async fn wait_until_gone(&self, server: SocketAddr) {
        let mut alive = self.alive.subscribe();
        let mut abandoned = self.abandoned.subscribe();
        let failed = async {
            alive.wait_for(|alive| alive.contains(&server)).await?;
            alive.wait_for(|alive| !alive.contains(&server)).await.map(drop)
        };
        let abandoned = async {
            loop {
                abandoned.changed().await?;
                if *abandoned.borrow_and_update() == Some(server) {
                    return Ok::<_, watch::error::RecvError>(());
                }
            }
        };
        let gone = tokio::select! {
            gone = failed => gone,
            gone = abandoned => gone,
        };
        if gone.is_err() {
            // The senders live in `self`.
            std::future::pending::<()>().await;
        }
    }

    /// Moves all subscriptions from `server` to `better`.
    pub(super) fn switch(&self, server: SocketAddr, better: SocketAddr) {
        self.selector.prefer(better);
        self.abandoned.send_replace(Some(server));
    }

    /// Sends further requests to `next`. Those in progress stay where they are.
    pub(super) fn rebalance(&self, next: SocketAddr) {
        self.abandoned.send_replace(None);
        self.selector.prefer(next);
    }

    /// Waits until the agent has left `server` for one that works.
    pub(super) async fn wait_until_abandoned(&self, server: SocketAddr) {
        let is_left =
            |abandoned: &Option<SocketAddr>| *abandoned == Some(server) && self.selector.pick() != Some(server);
        // The sender lives in `self`.
        let _left = self.abandoned.subscribe().wait_for(is_left).await.is_ok();
    }

    /// Records whether the current server has a leader.
    pub(super) fn set_leader(&self, leader: LeaderPresence) {
        let now = Instant::now();
        *self.leaderless_since.lock() = match leader {
            LeaderPresence::Present => None,
            LeaderPresence::AbsentFor(silence) => Some(now.checked_sub(silence).unwrap_or(now)),
        };
    }

    /// Since when the current server has had no leader; `None` while it has one.
    pub(super) fn leaderless_since(&self) -> Option<Instant> {
        *self.leaderless_since.lock()
    }
}
