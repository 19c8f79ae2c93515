//! Raises the conditions of the parts that belong to the process: its threads, its recursors and its audit log.

use std::{sync::Arc, time::Duration};

use usher_dns::serve::DnsHandle;
use usher_platform::{
    conditions::{ConditionKind, ConditionRegistry},
    supervisor,
    ticks::sleep_to_tick,
};
use usher_telemetry::audit::AuditGaps;

const INTERVAL: Duration = Duration::from_secs(4);

/// Runs until it is dropped.
pub(crate) async fn observe(conditions: ConditionRegistry, dns: Option<DnsHandle>, audit_gaps: Arc<AuditGaps>) {
    loop {
        sleep_to_tick(INTERVAL).await;
        for location in supervisor::panic_locations() {
            conditions.raise(ConditionKind::TaskEnded, &location, format!("panic at {location}"));
        }
        let recursors = dns.iter().flat_map(DnsHandle::unreachable_recursors).map(|address| address.to_string());
        conditions.set(ConditionKind::RecursorsUnreachable, "", listed(recursors.collect()));
        conditions.set(ConditionKind::AuditLogFailing, "", listed(audit_gaps.failing_sinks()));
    }
}

fn listed(names: Vec<String>) -> Option<String> {
    (!names.is_empty()).then(|| names.join(", "))
}
