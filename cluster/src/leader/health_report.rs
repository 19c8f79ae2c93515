//! Autopilot's report on the health of the servers, for operators.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use arc_swap::ArcSwapOption;

use usher_gossip::membership::MemberStatus;

/// Health of the cluster (Consul's `/v1/operator/autopilot/health`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterHealth {
    /// Whether all servers are healthy.
    pub healthy: bool,
    /// Number of voters that may fail before the quorum is lost.
    pub failure_tolerance: usize,
    /// Health of each server.
    pub servers: Vec<ServerHealth>,
}

/// Health of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerHealth {
    /// The node's UUID.
    pub id: String,
    /// The node's name.
    pub name: String,
    /// Address of its server port.
    pub address: String,
    /// Its status in gossip.
    pub status: MemberStatus,
    /// Version of Consul whose API it has.
    pub version: String,
    /// Whether it is the leader.
    pub leader: bool,
    /// Time since its last response; `None` if there was none.
    pub last_contact: Option<Duration>,
    /// Term of the leader.
    pub last_term: u64,
    /// Index of its last log entry.
    pub last_index: u64,
    /// Whether it is healthy.
    pub healthy: bool,
    /// Whether it is a voter.
    pub voter: bool,
    /// Time of the last change of `healthy`.
    pub stable_since: SystemTime,
}

/// The newest report, while this server is the leader. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct HealthReport(pub(super) Arc<ArcSwapOption<ClusterHealth>>);

impl HealthReport {
    /// The newest report.
    pub(crate) fn get(&self) -> Option<ClusterHealth> {
        self.0.load().as_deref().cloned()
    }

    pub(super) fn clear(&self) {
        self.0.store(None);
    }
}
