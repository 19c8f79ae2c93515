//! For how long a result from before the start of this process counts. Pure.
//!
//! A restart within the grace extends its time once. The deadline is stored with the result, so that further starts
//! extend nothing: only a heartbeat or a successful run does.
//!
//! A TTL check gets one TTL. Any other gets the grace and three intervals, or one more than `failures_before_critical`. After a
//! longer downtime than the grace, the time counts from the stop. After a boot only the TTL checks of the node itself keep
//! their results.

use std::{
    path::PathBuf,
    time::{Duration, SystemTime},
};

use usher_model::check::CheckSpec;

/// Runs that a check may miss before its last result counts for nothing.
const MAX_MISSED_RUNS: u32 = 3;

/// Where results are kept between starts, and what decides on their worth then.
#[derive(Clone, Debug)]
pub struct ResultStorage {
    pub data_dir: PathBuf,
    pub restart_grace: Duration,
    /// A text that differs after each boot of the host; empty if there is none.
    pub boot_id: String,
}

/// The time between the former process and this one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Downtime {
    pub(super) began: SystemTime,
    pub(super) now: SystemTime,
    pub(super) restart_grace: Duration,
    pub(super) has_booted: bool,
}

impl Downtime {
    /// The time that a result has left; `None` for a check that is neither run nor reported. `stored` is the deadline
    /// that an earlier start has given it.
    pub(super) fn time_left(&self, spec: &CheckSpec, stored: Option<SystemTime>) -> Option<Duration> {
        // Zero if the clock was set back.
        let length = self.now.duration_since(self.began).unwrap_or_default();
        let is_restart = length <= self.restart_grace && !self.has_booted;
        let left = match (spec.ttl, spec.interval) {
            (None, None) => return None,
            // Services end with their host. A TTL check of the host itself may be that of a daily job.
            (ttl, _) if self.has_booted && (ttl.is_none() || !spec.service_id.is_empty()) => Duration::ZERO,
            (Some(ttl), _) if is_restart => ttl,
            (Some(ttl), _) => ttl.saturating_sub(length),
            (None, Some(interval)) => {
                let runs =
                    interval.saturating_mul(spec.failures_before_critical.saturating_add(1).max(MAX_MISSED_RUNS));
                runs.saturating_add(if is_restart { self.restart_grace } else { Duration::ZERO }).saturating_sub(length)
            }
        };
        Some(stored.map_or(left, |deadline| deadline.duration_since(self.now).unwrap_or_default().min(left)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_extends_the_time_of_a_result_once() {
        let seconds = Duration::from_secs;
        let ttl = CheckSpec { ttl: Some(seconds(10)), ..CheckSpec::default() };
        let long_ttl = CheckSpec { ttl: Some(seconds(100)), ..CheckSpec::default() };
        let run = CheckSpec { interval: Some(seconds(10)), ..CheckSpec::default() };
        let patient = CheckSpec { failures_before_critical: 5, ..run.clone() };
        let now = SystemTime::UNIX_EPOCH + seconds(1000);
        // The downtime, whether the host has booted, the stored deadline, and the time left.
        for (spec, length, has_booted, stored, expected) in [
            (&ttl, 20, false, None, Some(10)),
            (&ttl, 21, false, None, Some(0)),
            (&ttl, 1, false, Some(1004), Some(4)),
            (&ttl, 1, false, Some(999), Some(0)),
            (&ttl, 1, false, Some(9999), Some(10)),
            (&long_ttl, 60, false, None, Some(40)),
            (&long_ttl, 15, true, None, Some(85)),
            (&CheckSpec { service_id: "web".into(), ..long_ttl.clone() }, 15, true, None, Some(0)),
            (&run, 14, false, None, Some(36)),
            (&run, 29, false, None, Some(1)),
            (&run, 30, false, None, Some(0)),
            (&run, 1, true, None, Some(0)),
            (&run, 1, false, Some(1000), Some(0)),
            (&patient, 30, false, None, Some(30)),
            (&CheckSpec::default(), 999, true, None, None),
        ] {
            let downtime = Downtime { began: now - seconds(length), now, restart_grace: seconds(20), has_booted };
            let stored = stored.map(|time| SystemTime::UNIX_EPOCH + seconds(time));
            assert_eq!(downtime.time_left(spec, stored), expected.map(seconds), "{downtime:?} {stored:?} {spec:?}");
        }
    }
}
