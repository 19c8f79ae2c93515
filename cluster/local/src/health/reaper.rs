//! Selects services to deregister because a check of theirs has been critical for too long. Pure.

use std::{collections::HashMap, time::Duration};

use tokio::time::Instant;
use usher_model::{CheckId, HealthStatus, check::CheckSpec};
use usher_platform::deadline_queue::DeadlineQueue;

/// Shortest time in critical status before a service is deregistered.
const MIN_REAP_AFTER: Duration = Duration::from_secs(1);
/// Time in critical status within which a deregistered service can return. It is Consul's minimum.
const RETURN_TIME: Duration = Duration::from_secs(60);

/// Critical checks that will have their service deregistered. There are at most as many as checks.
#[derive(Debug, Default)]
pub(super) struct Reaper {
    due: DeadlineQueue<CheckId>,
    /// For each check that may deregister its service.
    last_passes: HashMap<CheckId, LastPass>,
}

/// What was registered when a check last passed. Those instances have not taken its address and port.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastPass {
    pub(super) registration_count: u64,
    pub(super) catalog_index: u64,
}

impl Reaper {
    /// Updates the status of a check. The time runs from its change to critical.
    pub(super) fn on_status(
        &mut self,
        key: &CheckId,
        spec: &CheckSpec,
        status: &HealthStatus,
        minimum: Duration,
        now: Instant,
    ) {
        let Some(after) = reap_after(spec, minimum) else { return };
        if *status != HealthStatus::Critical {
            self.due.remove(key);
        } else if self.due.get(key).is_none() {
            self.due.set(key.clone(), now + after);
        }
    }

    pub(super) fn on_pass(&mut self, key: &CheckId, spec: &CheckSpec, pass: LastPass) {
        if reap_after(spec, Duration::ZERO).is_some() {
            self.last_passes.insert(key.clone(), pass);
        }
    }

    pub(super) fn last_pass(&self, key: &CheckId) -> Option<LastPass> {
        self.last_passes.get(key).copied()
    }

    /// Removes a check.
    pub(super) fn remove(&mut self, key: &CheckId) {
        self.last_passes.remove(key);
        self.due.remove(key);
    }

    /// Takes a check whose service has to be deregistered.
    pub(super) fn reap(&mut self, now: Instant) -> Option<CheckId> {
        self.due.pop(now).map(|(_, key)| key)
    }

    /// Schedules another attempt at `at`.
    pub(super) fn again(&mut self, key: &CheckId, at: Instant) {
        self.due.set(key.clone(), at);
    }

    /// Gives a check its full time again.
    pub(super) fn start_again(&mut self, key: &CheckId, spec: &CheckSpec, now: Instant) {
        if let Some(after) = reap_after(spec, Duration::ZERO) {
            self.due.set(key.clone(), now + after);
        }
    }

    /// Extends all deadlines by `time`, for which this process was paused and could not accept reports.
    pub(super) fn stalled(&mut self, time: Duration) {
        self.due.postpone(time);
    }

    /// Next deadline.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.due.next_due()
    }
}

/// Time after its deregistration in which the service of this check can return, if there is any.
pub(super) fn time_to_return(spec: &CheckSpec, minimum: Duration) -> Option<Duration> {
    RETURN_TIME.checked_sub(reap_after(spec, minimum)?).filter(|time| !time.is_zero())
}

/// Time for which a check may be critical, if it is limited. Node checks deregister nothing.
fn reap_after(spec: &CheckSpec, minimum: Duration) -> Option<Duration> {
    if spec.service_id.is_empty() {
        return None;
    }
    let after = spec.deregister_critical_service_after.filter(|after| !after.is_zero())?;
    Some(after.max(minimum).max(MIN_REAP_AFTER))
}

#[cfg(test)]
mod tests {
    use usher_model::ServiceId;

    use super::*;

    fn spec(after: u64) -> CheckSpec {
        let after = Some(Duration::from_secs(after));
        CheckSpec { service_id: "s".into(), deregister_critical_service_after: after, ..CheckSpec::default() }
    }

    #[test]
    fn services_are_reaped_after_their_time_in_critical_status() {
        let (start, minimum) = (Instant::now(), Duration::from_secs(1));
        let at = |seconds| start + Duration::from_secs(seconds);
        let (mut reaper, critical) = (Reaper::default(), HealthStatus::Critical);
        reaper.on_status(&"a".into(), &spec(10), &critical, minimum, start);
        reaper.on_status(&"b".into(), &spec(10), &critical, minimum, start);
        reaper.on_status(&"never".into(), &spec(0), &critical, minimum, start);
        reaper.on_status(
            &"node".into(),
            &CheckSpec { service_id: ServiceId::default(), ..spec(10) },
            &critical,
            minimum,
            start,
        );
        reaper.on_status(&"a".into(), &spec(10), &critical, minimum, at(5));
        reaper.on_status(&"b".into(), &spec(10), &HealthStatus::Warning, minimum, at(5));
        reaper.on_status(&"b".into(), &spec(10), &critical, minimum, at(6));
        assert_eq!(reaper.reap(at(9)), None);
        assert_eq!(reaper.reap(at(10)).as_deref(), Some("a"));
        assert_eq!(reaper.reap(at(15)), None);
        reaper.stalled(Duration::from_secs(2));
        assert_eq!(reaper.next_due(), Some(at(18)));
        reaper.remove(&"b".into());
        assert_eq!(reaper.reap(at(99)), None);
    }

    #[test]
    fn the_minimum_time_counts() {
        let start = Instant::now();
        let mut reaper = Reaper::default();
        let quick = CheckSpec { deregister_critical_service_after: Some(Duration::from_millis(1)), ..spec(0) };
        reaper.on_status(&"a".into(), &quick, &HealthStatus::Critical, Duration::ZERO, start);
        assert_eq!(reaper.next_due(), Some(start + MIN_REAP_AFTER));
        reaper.on_status(&"b".into(), &quick, &HealthStatus::Critical, Duration::from_secs(60), start);
        reaper.reap(start + MIN_REAP_AFTER);
        assert_eq!(reaper.next_due(), Some(start + Duration::from_secs(60)));
    }
}
