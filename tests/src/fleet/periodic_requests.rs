//! The requests that every client agent sends by the clock: for the applied index, with its coordinate, and pings.

use std::time::Duration;

use anyhow::Result;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::rpc_connection::{CALL, PING, RpcConnection};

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

#[derive(Deserialize)]
pub(super) enum CallResponse {
    View { as_of: u64 },
    Applied { outcome: Result<serde::de::IgnoredAny, Value> },
    Done,
}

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
            let key = json!({"Address": {"V4": [0, 0, 0, 0]}});
            let fetch = json!({"interest": key, "at_least": 0, "consistent": false, "newer_than": self.applied_index});
            connection.queue(CALL, PROGRESS, &[], Some(&json!({"Fetch": fetch})))
        } else if self.coordinate_at <= now {
            self.coordinate_at += self.coordinate_pause;
            let located = json!({"node": self.node, "coordinate": {"height": rand::random_range(0.001..0.002)}});
            let request = json!({"Locate": {"located": located, "hair": 0.0, "token": self.token}});
            connection.queue(CALL, COORDINATE, &[], Some(&request))
        } else {
            self.ping_at += PING_AFTER;
            connection.queue(PING, 0, &[], None)
        }
    }
}
