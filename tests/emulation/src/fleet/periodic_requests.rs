//! The requests that every client agent sends by the clock: for the applied index, with its coordinate, and pings.

use std::{net::Ipv4Addr, time::Duration};

use anyhow::Result;
use tokio::time::Instant;
use usher_catalog::{CoordinateEntry, SubscriptionKey};
use usher_model::coordinate::Coordinate;
use usher_net::transport::{frame::RpcFrame, link::PING};
use usher_rpc::message::RpcRequest;

use super::rpc_connection::RpcConnection;

/// Ids of requests. Those below are for subscriptions.
pub(super) const PROGRESS: u64 = 100;
pub(super) const COORDINATE: u64 = 101;

/// The timing of a real agent.
const PROGRESS_PAUSE: Duration = Duration::from_secs(1);
const PING_AFTER: Duration = Duration::from_secs(5);
const MIN_COORDINATE_PAUSE: Duration = Duration::from_secs(15);
const COORDINATES_PER_SECOND: u32 = 64;
/// Longer than any run.
const NEVER: Duration = Duration::from_secs(3600);

/// The timers of one connection.
pub(super) struct PeriodicRequests {
    node: String,
    token: String,
    coordinate_pause: Duration,
    coordinate_at: Instant,
    progress_at: Instant,
    ping_at: Instant,
    applied_index: u64,
}

impl PeriodicRequests {
    /// For one of that many `hosts`.
    pub(super) fn new(node: String, token: String, hosts: u32) -> Self {
        let now = Instant::now();
        let coordinate_pause = (Duration::from_secs(hosts.into()) / COORDINATES_PER_SECOND).max(MIN_COORDINATE_PAUSE);
        let coordinate_at = now + coordinate_pause.mul_f64(rand::random());
        Self {
            node,
            token,
            coordinate_pause,
            coordinate_at,
            progress_at: now,
            ping_at: now + PING_AFTER,
            applied_index: 0,
        }
    }

    pub(super) fn next_due(&self) -> Instant {
        self.progress_at.min(self.coordinate_at).min(self.ping_at)
    }

    pub(super) fn note_input(&mut self) {
        self.ping_at = Instant::now() + PING_AFTER;
    }

    /// Notes the end of the request for the applied index.
    pub(super) fn note_progress(&mut self, index: u64) {
        self.applied_index = index.max(self.applied_index);
        self.progress_at = Instant::now() + PROGRESS_PAUSE.mul_f64(rand::random_range(0.75..1.25));
    }

    /// Queues one request, at [`Self::next_due`].
    pub(super) fn queue_due(&mut self, connection: &mut RpcConnection) -> Result<()> {
        let now = Instant::now();
        if self.progress_at <= now {
            self.progress_at += NEVER;
            let request = RpcRequest::Fetch {
                key: SubscriptionKey::Address(Ipv4Addr::UNSPECIFIED.into()),
                at_least: 0,
                consistent: false,
                tokens: Vec::new(),
                newer_than: Some(self.applied_index),
                cluster_id: None,
            };
            connection.queue_call(PROGRESS, &request)
        } else if self.coordinate_at <= now {
            self.coordinate_at += self.coordinate_pause;
            let coordinate = Coordinate { height: rand::random_range(0.001..0.002), ..Coordinate::default() };
            let entry = CoordinateEntry { node: self.node.as_str().into(), segment: String::new(), coordinate };
            let request = RpcRequest::UpdateCoordinate { entry, min_change: 0.0, token: self.token.clone() };
            connection.queue_call(COORDINATE, &request)
        } else {
            self.ping_at += PING_AFTER;
            connection.queue(RpcFrame::empty(PING, 0));
            Ok(())
        }
    }
}
