//! Network coordinates on their way into the catalog: agents report them periodically, servers write them in batches.
//!
//! ```text
//!   agent: gossip's measurements ─► periodically ─┐
//!   `PUT /v1/coordinate/update` ──────────────────┴► any server: CoordinateBatch ─► changed ones ─► one command ─► the log
//! ```
//!
//! A lost report is not repeated: the next one replaces it.
//!
//! A node whose coordinates change constantly is written less and less often, unless they have moved by a full round-trip
//! time. So the log hardly grows.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use usher_catalog::{CoordinateEntry, proposal::ClusterError};
use usher_gossip::PoolCoordinates;
use usher_model::coordinate::Coordinate;

use super::Inner;
use crate::role::AgentRole;

/// Pause before an agent's first report, when it has some measurements, and the shortest between two.
const MIN_INTERVAL: Duration = Duration::from_secs(15);
/// Random delay of up to this much is added, so that agents that start together do not report together.
const SPREAD: Duration = Duration::from_secs(5);
/// For this long after an update only a move by more than a whole round trip is written again; later a tenth of one is
/// enough. Doubles with each update, from `MIN_UPDATE_DELAY` to `MAX_UPDATE_DELAY`: on a busy host the coordinate never
/// settles.
const MIN_UPDATE_DELAY: Duration = Duration::from_secs(15);
const MAX_UPDATE_DELAY: Duration = Duration::from_secs(600);
/// Smallest change worth writing, in seconds.
const MIN_CHANGE: f64 = 100.0e-6;
/// Reports of all agents together, per second (Consul's rate).
const UPDATES_PER_SECOND: u32 = 64;

/// The agent's last report, which determines how large the next change must be.
#[derive(Debug, Default)]
struct CoordinateReports {
    last_sent: Option<(Coordinate, Instant)>,
    /// How long after `last_sent` only a large change is written.
    update_delay: Duration,
}

impl CoordinateReports {
    /// Distance in seconds by which the agent must have moved for its coordinate to be written.
    fn min_change(&mut self, now: Instant, coordinates: &PoolCoordinates) -> f64 {
        let is_soon = self.last_sent.is_some_and(|(_, at)| now.duration_since(at) < self.update_delay);
        let min_change = if is_soon { coordinates.round_trip } else { coordinates.round_trip / 10.0 }.max(MIN_CHANGE);
        if self.last_sent.is_none_or(|(last, _)| last.displacement_to(&coordinates.own) >= min_change) {
            self.last_sent = Some((coordinates.own, now));
            self.update_delay = (2 * self.update_delay).clamp(MIN_UPDATE_DELAY, MAX_UPDATE_DELAY);
        }
        min_change
    }
}

impl Inner {
    /// Has a server write a node's coordinate to the catalog within seconds.
    pub(super) async fn update_coordinate(
        &self,
        entry: CoordinateEntry,
        min_change: f64,
        token: &str,
    ) -> Result<(), ClusterError> {
        match &self.role {
            AgentRole::Client(servers) => servers.update_coordinate(entry, min_change, token.to_owned()).await,
            AgentRole::Server(server) if server.coordinates.add(entry, min_change) => Ok(()),
            AgentRole::Server(_) => Err(ClusterError::Busy),
        }
    }

    /// Reports this agent's coordinate periodically, until `stop`.
    pub(super) async fn report_coordinate(self: Arc<Self>, stop: CancellationToken) {
        let reporting = async {
            let mut pause = MIN_INTERVAL;
            let mut reports = CoordinateReports::default();
            loop {
                tokio::time::sleep(pause + SPREAD.mul_f64(rand::random::<f64>())).await;
                let coordinates = self.pools.lan.coordinates().await;
                let entry = CoordinateEntry {
                    node: self.node.options.node_name.as_str().into(),
                    segment: String::new(),
                    coordinate: coordinates.own,
                };
                let min_change = reports.min_change(Instant::now(), &coordinates);
                let token = self.node.acl_resolver.agent_tokens().agent_token().clone();
                if let Err(error) = self.update_coordinate(entry, min_change, token.reveal()).await {
                    tracing::debug!(target: "agent", %error, "cannot send this agent's coordinate to the servers");
                }
                pause = interval(self.pools.lan.members().alive_count());
            }
        };
        stop.run_until_cancelled(reporting).await;
    }
}

/// Pause between the reports of one agent, by the size of the pool.
fn interval(agents: usize) -> Duration {
    let agents = u32::try_from(agents).unwrap_or(u32::MAX);
    (Duration::from_secs(1) * agents / UPDATES_PER_SECOND).max(MIN_INTERVAL)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_oscillating_coordinate_is_written_less_and_less_often() {
        let (start, mut reports, mut written) = (Instant::now(), CoordinateReports::default(), Vec::new());
        let mut catalog: Option<Coordinate> = None;
        for turn in 0..240_u32 {
            let now = start + Duration::from_secs(15) * turn;
            // The node oscillates by half a round trip; after half an hour it moves permanently.
            let position = f64::from(turn % 2) + if turn >= 120 { 50.0 } else { 0.0 };
            let mut own = Coordinate { error: 0.1, ..Coordinate::default() };
            own.vec[0] = position / 1e3;
            let coordinates = PoolCoordinates { own, round_trip: 0.002, ..PoolCoordinates::default() };
            let min_change = reports.min_change(now, &coordinates);
            if catalog.is_none_or(|known| known.displacement_to(&coordinates.own) >= min_change) {
                catalog = Some(coordinates.own);
                written.push(turn / 4);
            }
        }
        assert_eq!(written, [0, 0, 1, 2, 4, 8, 17, 27, 30, 40, 50], "in these minutes");
    }

    #[test]
    fn agents_of_large_pools_report_less_often() {
        for (agents, seconds) in [(1, 15), (900, 15), (1920, 30), (6400, 100)] {
            assert_eq!(interval(agents), Duration::from_secs(seconds), "{agents}");
        }
    }
}
