//! Wall clock, for times that must outlive the process. `tokio::time` measures elapsed time.

use std::time::SystemTime;

/// Current wall clock time; a simulated host has its own.
pub fn now() -> SystemTime {
    #[cfg(feature = "simulation")]
    if let Some(now) = crate::simulation::wall_clock() {
        return now;
    }
    SystemTime::now()
}
