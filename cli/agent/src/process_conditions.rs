//! Raises the conditions of the parts that belong to the process: its threads, its recursors and its audit log.

use std::{sync::Arc, time::Duration};

use usher_dns::serve::DnsHandle;
use usher_platform::conditions::{ConditionKind, ConditionRegistry};
use usher_telemetry::audit::AuditGaps;

const INTERVAL: Duration = Duration::from_secs(2);

/// Has every panic raise a condition. It ends its task or thread, and nothing starts that again.
pub(crate) fn report_panics(conditions: ConditionRegistry) {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // The message may have data of users.
        let location = panic.location().map(ToString::to_string).unwrap_or_default();
        conditions.raise(ConditionKind::TaskEnded, &location, format!("panic at {location}"));
        print(panic);
    }));
}

/// Runs until it is dropped.
pub(crate) async fn observe(conditions: ConditionRegistry, dns: Option<DnsHandle>, audit_gaps: Arc<AuditGaps>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let recursors = dns.iter().flat_map(DnsHandle::unreachable_recursors).map(|address| address.to_string());
        conditions.set(ConditionKind::RecursorsUnreachable, "", listed(recursors.collect()));
        conditions.set(ConditionKind::AuditLogFailing, "", listed(audit_gaps.failing_sinks()));
    }
}

fn listed(names: Vec<String>) -> Option<String> {
    (!names.is_empty()).then(|| names.join(", "))
}
