//! Sizes and intervals of reports. They follow the number of agents, so that the load of a server does not.

use std::time::Duration;

/// Memory for the reports of all live agents together, and the most for one. Rare names are left out of a larger one.
const SHARED_BYTES: usize = 48 * 1024 * 1024;
const MAX_REPORT_BYTES: usize = 1024 * 1024;
/// Memory for all reports on a server, with those of agents that are gone. Above it the oldest are dropped.
pub(super) const MAX_TABLE_BYTES: usize = 64 * 1024 * 1024;
/// Time for which a report is kept. That of a host that has left or failed still shows who was hit.
pub const KEEP_TIME: Duration = Duration::from_secs(3600);

/// Reports of all agents together, per second: their number and their size.
const REPORTS_PER_SECOND: usize = 50;
const BYTES_PER_SECOND: usize = 1024 * 1024;
/// Shortest time between two periodic reports of an agent.
pub const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// Time after which a report is sent again although nothing has changed, for servers that lack it.
pub const REPEAT_AFTER: Duration = Duration::from_secs(30);

/// Maximum size of one agent's report, as it is in memory.
pub fn report_bytes(agents: usize) -> usize {
    (SHARED_BYTES / agents.max(1)).min(MAX_REPORT_BYTES)
}

/// Time between two reports of that size.
pub fn interval(agents: usize, bytes: usize) -> Duration {
    let seconds = (agents / REPORTS_PER_SECOND).max(agents.saturating_mul(bytes) / BYTES_PER_SECOND);
    Duration::from_secs(seconds as u64).max(MIN_INTERVAL)
}

/// Age from which a report is overdue: two in a row were lost.
pub(super) fn max_age(agents: usize) -> Duration {
    3 * interval(agents, report_bytes(agents)).max(REPEAT_AFTER)
}
