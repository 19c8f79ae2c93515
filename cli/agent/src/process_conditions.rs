//! Raises the conditions of the parts that belong to the process: its threads, its recursors and its audit log.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use usher_dns::serve::DnsHandle;
use usher_platform::{
    conditions::{ConditionKind, ConditionRegistry},
    supervisor,
    ticks::sleep_to_tick,
};
use usher_telemetry::audit::AuditGaps;

const INTERVAL: Duration = Duration::from_secs(4);
/// Time for which a panic is reported, unless it repeats.
const PANIC_REPORT_TIME: Duration = Duration::from_secs(600);

/// Runs until it is dropped.
pub(crate) async fn observe(conditions: ConditionRegistry, dns: Option<DnsHandle>, audit_gaps: Arc<AuditGaps>) {
    loop {
        sleep_to_tick(INTERVAL).await;
        report_panics(&conditions, &supervisor::last_panics(), Instant::now());
        let recursors = dns.iter().flat_map(DnsHandle::unreachable_recursors).map(|address| address.to_string());
        conditions.set(ConditionKind::RecursorsUnreachable, "", listed(recursors.collect()));
        conditions.set(ConditionKind::AuditLogFailing, "", listed(audit_gaps.failing_sinks()));
    }
}

fn report_panics(conditions: &ConditionRegistry, last_panics: &BTreeMap<String, Instant>, now: Instant) {
    for (location, at) in last_panics {
        let is_recent = now < *at + PANIC_REPORT_TIME;
        conditions.set(ConditionKind::TaskEnded, location, is_recent.then(|| format!("panic at {location}")));
    }
}

fn listed(names: Vec<String>) -> Option<String> {
    (!names.is_empty()).then(|| names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_is_reported_until_it_has_not_repeated_for_a_while() {
        let conditions = ConditionRegistry::default();
        let start = Instant::now();
        let last_panics = BTreeMap::from([("a.rs".to_owned(), start), ("b.rs".to_owned(), start + INTERVAL)]);
        let details_after = |time: Duration| {
            report_panics(&conditions, &last_panics, start + time);
            conditions.active().into_iter().map(|condition| condition.detail).collect::<Vec<_>>()
        };
        assert_eq!(details_after(INTERVAL), ["panic at a.rs", "panic at b.rs"]);
        assert_eq!(details_after(PANIC_REPORT_TIME), ["panic at b.rs"]);
        assert_eq!(details_after(PANIC_REPORT_TIME + INTERVAL), [""; 0]);
    }
}
