//! Settings of autopilot: when a server counts as healthy, when a new one gets a vote, and whether dead ones are
//! removed. They are replicated like the rest of the catalog.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::outcome::CommandRefusal;

/// Settings of Consul's `/v1/operator/autopilot/configuration`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AutopilotConfig {
    /// Whether failed servers are removed once a new one has joined, as long as a quorum remains.
    pub cleanup_dead_servers: bool,
    /// Maximum time since the last contact with a healthy server.
    pub last_contact_threshold: Duration,
    /// Maximum number of log entries a healthy server may be behind.
    pub max_trailing_logs: u64,
    /// Minimum number of servers that remain when dead ones are removed; 0 for no limit besides the quorum.
    pub min_quorum: u64,
    /// How long a new server must be healthy before it gets a vote.
    pub server_stabilization_time: Duration,
}

impl Default for AutopilotConfig {
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold: Duration::from_millis(200),
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time: Duration::from_secs(10),
        }
    }
}

/// The settings as stored in the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredAutopilotConfig {
    pub config: AutopilotConfig,
    /// The Raft index that first set them.
    pub create_index: u64,
    /// The Raft index that last changed them.
    pub modify_index: u64,
}

/// New settings of autopilot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AutopilotChange {
    pub config: AutopilotConfig,
    /// Applies only if this Raft index last changed the current settings.
    pub cas: Option<u64>,
    /// Applies only if no settings were ever stored (a leader's first settings, from its configuration).
    pub initial: bool,
}

/// Replaces the settings.
pub(crate) fn apply(
    stored: &mut StoredAutopilotConfig,
    index: u64,
    change: AutopilotChange,
) -> Result<(), CommandRefusal> {
    let AutopilotChange { config, cas, initial } = change;
    if initial && stored.modify_index > 0 {
        return Ok(());
    }
    if cas.is_some_and(|cas| cas != stored.modify_index) {
        return Err(CommandRefusal::Stale);
    }
    if stored.modify_index > 0 && stored.config == config {
        return Ok(());
    }
    let create_index = if stored.create_index == 0 { index } else { stored.create_index };
    *stored = StoredAutopilotConfig { config, create_index, modify_index: index };
    Ok(())
}
