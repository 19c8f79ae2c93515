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
    pub healthy: bool,
    /// Number of voters that may fail before the quorum is lost.
    pub failure_tolerance: usize,
    pub servers: Vec<ServerHealth>,
}

/// Health of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerHealth {
    pub id: String,
    pub name: String,
    pub address: String,
    pub status: MemberStatus,
    /// Version of Consul whose API it has.
    pub version: String,
    pub leader: bool,
    /// Time since its last response; `None` if there was none.
    pub last_contact: Option<Duration>,
    pub last_term: u64,
    pub last_index: u64,
    pub healthy: bool,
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
