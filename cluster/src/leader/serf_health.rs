//! The check `serfHealth`: whether a node's agent is alive, as gossip knows it.
//!
//! The check also records that a node is only restored, so that every later leader can tell it from a node that is
//! unreachable after a restart in a partition.

use usher_catalog::NodeEntry;
use usher_model::{Check, HealthStatus, SERF_HEALTH};

use crate::liveness::OutReason;

/// Output for a node from a snapshot whose agent has not been a member since.
pub(super) const RESTORED_OUTPUT: &str = "Restored from a snapshot, and its agent has not joined yet";

/// Whether a snapshot has brought the node, and its agent has not been a member since.
pub fn is_only_restored(entry: &NodeEntry) -> bool {
    entry.host_check().is_some_and(|check| check.output == RESTORED_OUTPUT)
}

/// The check of a node whose agent is alive.
pub(super) fn alive_check(node: &str) -> Check {
    serf_health_check(node, HealthStatus::Passing, "Agent alive and reachable")
}

/// The check of a node whose agent is alive, but cannot report to a server.
pub(super) fn cut_off_check(node: &str) -> Check {
    serf_health_check(
        node,
        HealthStatus::Warning,
        "Agent alive, but it reaches no server: its services may have changed",
    )
}

/// The check of a node that is out.
pub(super) fn out_check(node: &str, reason: OutReason) -> Check {
    serf_health_check(node, HealthStatus::Critical, &reason.output("Agent not live or unreachable"))
}

/// The check that gossip updates on each node with an agent.
pub(super) fn serf_health_check(node: &str, status: HealthStatus, output: &str) -> Check {
    Check {
        node: node.into(),
        id: SERF_HEALTH.into(),
        name: "Serf Health Status".to_owned(),
        status,
        output: output.to_owned(),
        ..Check::default()
    }
}
