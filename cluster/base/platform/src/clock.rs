//! Wall clock, for times that must outlive the process. `tokio::time` measures elapsed time.

use std::time::{Duration, SystemTime};

/// Current wall clock time; a simulated host has its own.
pub fn now() -> SystemTime {
    #[cfg(feature = "simulation")]
    if let Some(now) = crate::simulation::wall_clock() {
        return now;
    }
    SystemTime::now()
}

/// Time from 1970 until `time`; zero for an earlier one.
pub fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// Time from 1970 until [`now`].
pub fn unix_time() -> Duration {
    since_1970(now())
}

/// [`unix_time`] in seconds.
pub fn unix_seconds() -> u64 {
    unix_time().as_secs()
}

/// [`unix_time`] in milliseconds.
pub fn unix_millis() -> u64 {
    u64::try_from(unix_time().as_millis()).unwrap_or(u64::MAX)
}
