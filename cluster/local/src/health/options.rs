//! Settings of health checks.

use std::time::Duration;

use usher_probe::ProbeOptions;

/// Settings of health checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub probe: ProbeOptions,
    /// Minimum time between updates of the catalog if only a check's output changes (`check_update_interval`); 0
    /// updates at once.
    pub update_interval: Duration,
    /// Whether output is discarded (`discard_check_output`).
    pub discard_output: bool,
    /// Minimum `deregister_critical_service_after` (`check_deregister_interval_min`); at least a second.
    pub deregister_min: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            probe: ProbeOptions::default(),
            update_interval: Duration::from_secs(300),
            discard_output: false,
            deregister_min: Duration::from_secs(1),
        }
    }
}
