//! Learns the applied index of the current server and its last leader contact, whether subscribed data changed or not. The
//! server responds when either changes, so a cluster at rest causes hardly any requests. The applied index is the serial of
//! the DNS zone, which has to be equal on all agents. A server that does not work reports that it has no leader. The agent
//! then switches to one that works, and stays if there is none.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use tokio::time::Instant;
use usher_catalog::proposal::ClusterError;
use usher_platform::ticks::sleep_to_tick;

use super::{SubscriptionContext, upstream_servers::UpstreamServers};
use crate::message::LeaderPresence;

/// Pause between requests.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Pause between requests while the server has no leader.
const LEADERLESS_PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit for a response.
const ANSWER_DEADLINE: Duration = Duration::from_secs(1);
/// Servers asked for their leader at the same time.
const AT_ONCE: usize = 8;

/// Result of the last request.
struct ServerMonitor {
    context: Arc<SubscriptionContext>,
    server: Option<SocketAddr>,
    applied_index: u64,
    is_leaderless: bool,
}

/// Runs until the future is dropped.
pub(super) async fn run(context: Arc<SubscriptionContext>) {
    let mut monitor = ServerMonitor { context, server: None, applied_index: 0, is_leaderless: false };
    let mut failing_since = None;
    let mut move_delay = Duration::ZERO;
    loop {
        let usual = if monitor.is_leaderless { LEADERLESS_PROBE_INTERVAL } else { PROBE_INTERVAL };
        let usual = usual.mul_f64(0.75 + rand::random::<f64>() / 2.0);
        let pause = usual.max(monitor.context.servers.outage_pause(failing_since));
        sleep_to_tick(pause.max(std::mem::take(&mut move_delay))).await;
        let Some(server) = monitor.context.servers.selector.pick() else {
            failing_since = None;
            continue;
        };
        let had_server = monitor.server.is_some();
        let result = monitor.probe(server).await;
        // The connection to the next server waits for this agent's turn, as its subscriptions do.
        if had_server && monitor.server.is_none() && !monitor.context.servers.timeouts.abandons_silent {
            move_delay = monitor.context.servers.move_delay();
        }
        let has_failed = matches!(result, Err(_) | Ok(Some(LeaderPresence::AbsentFor(_))));
        failing_since = has_failed.then(|| failing_since.unwrap_or_else(Instant::now));
        match result {
            Ok(Some(leader)) => monitor.review_server(server, Some(leader)).await,
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(target: "agent.client", %server, %error, "cannot request its applied index");
                if monitor.context.servers.timeouts.abandons_silent {
                    monitor.review_server(server, None).await;
                }
            }
        }
    }
}

impl ServerMonitor {
    /// Takes over the server's applied index, and returns whether it has a leader; `None` if it is gone meanwhile.
    async fn probe(&mut self, server: SocketAddr) -> Result<Option<LeaderPresence>, ClusterError> {
        let SubscriptionContext { catalog, servers, .. } = &*self.context;
        let is_known = self.server.take() == Some(server) && !self.is_leaderless;
        let update = tokio::select! {
            update = servers.upstream.progress(server, is_known.then_some(self.applied_index)) => update?,
            () = servers.wait_until_gone(server) => return Ok(None),
        };
        self.server = Some(server);
        catalog.advance_applied_index(update.applied_index);
        // A growing log has a leader.
        let grows = std::mem::replace(&mut self.applied_index, update.applied_index) < update.applied_index;
        Ok(Some(match update.leader_presence() {
            Some(leader) => leader,
            None if grows => LeaderPresence::Present,
            None => servers.upstream.leader_presence(server, ANSWER_DEADLINE).await?,
        }))
    }

    /// Switches to another server if only that has a leader, or to spread the load.
    /// `leader` is `None` if this one has not responded.
    async fn review_server(&mut self, server: SocketAddr, leader: Option<LeaderPresence>) {
        let servers = &self.context.servers;
        let is_leaderless = leader != Some(LeaderPresence::Present);
        let was_leaderless = std::mem::replace(&mut self.is_leaderless, is_leaderless);
        // Switch only at the second response without a leader: an election is over by then.
        if was_leaderless
            && is_leaderless
            && let Some(better) = server_with_leader(servers, server).await
        {
            tracing::info!(target: "agent.client", %server, %better, "the server has no leader, but another one has");
            servers.switch(server, better);
            self.is_leaderless = false;
        } else if let Some(leader) = leader {
            servers.set_leader(leader);
        }
        if !is_leaderless {
            spread_load(servers, server).await;
        }
    }
}

/// Leaves a server that works when that is due, but only for one to which large packets pass, too.
async fn spread_load(servers: &UpstreamServers, server: SocketAddr) {
    let Some(next) = servers.selector.draw_next().filter(|next| *next != server) else { return };
    servers.upstream.test_path(next);
    if has_leader(servers, next).await {
        servers.rebalance(next);
    }
}

/// Another server that has a leader.
async fn server_with_leader(servers: &UpstreamServers, server: SocketAddr) -> Option<SocketAddr> {
    let if_working = |other: SocketAddr| async move { has_leader(servers, other).await.then_some(other) };
    let others = stream::iter(servers.others_alive(server));
    let results = others.map(if_working).buffer_unordered(AT_ONCE).filter_map(std::future::ready);
    std::pin::pin!(results).next().await
}

async fn has_leader(servers: &UpstreamServers, server: SocketAddr) -> bool {
    servers.upstream.leader_presence(server, ANSWER_DEADLINE).await == Ok(LeaderPresence::Present)
}
