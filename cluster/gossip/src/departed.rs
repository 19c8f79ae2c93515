//! Limits the members that are gone. Where hosts are replaced all the time they would outnumber the live ones, cost
//! every agent memory and time, and at last fill the table, so that nobody could join. Above the limits those that have
//! been gone longest are reaped before their time. Pure.
//!
//! Others may reap them later, or not early at all, and go on reporting them. So a member remembers up to which time it has
//! reaped, and ignores unknown members that went before.

use std::{net::SocketAddr, time::Duration};

use tokio::time::Instant;

use crate::{
    membership::MemberStatus,
    record::{LeaveIntent, MemberRecord},
    table::{MAX_MEMBERS, MemberEntry, MemberTable},
};

/// No member is reaped early before it has been gone for this long. By then the whole pool knows of it, and a host that only
/// restarts is back.
const MIN_TIME_GONE: Duration = Duration::from_secs(3600);
/// Time by which members may differ about when another one went.
const TOLERANCE: Duration = Duration::from_secs(30);

/// Numbers above which members are reaped early.
#[derive(Clone, Copy, Debug)]
pub(super) struct DepartedLimits {
    /// Members that have left, tombstones included.
    pub(super) left: usize,
    /// All members. Only above this are failed ones reaped: they may be cut off and well, and their nodes go with them.
    pub(super) members: usize,
}

impl DepartedLimits {
    pub(super) const DEFAULT: Self = Self { left: 2048, members: MAX_MEMBERS - 4000 };
}

/// The latest times of departure among the members that were reaped early.
#[derive(Debug, Default)]
pub(super) struct EarlyReaping {
    left_until: Option<Instant>,
    failed_until: Option<Instant>,
}

impl EarlyReaping {
    /// Selects the members above the limits, which the caller has to remove. Failed servers stay: they are the way back to
    /// the cluster.
    pub(super) fn select(&mut self, table: &MemberTable, limits: DepartedLimits) -> Vec<SocketAddr> {
        let left: Vec<_> = table.entries().filter(|entry| has_left(entry)).collect();
        let excess = table.entries().count().saturating_sub(limits.members);
        let excess_left = left.len().saturating_sub(limits.left).max(excess);
        let mut selected = longest_gone(left, excess_left, table.now());
        let failed = table.entries().filter(|it| it.status == MemberStatus::Failed && !it.record.alive.is_server());
        selected.extend(longest_gone(failed.collect(), excess.saturating_sub(selected.len()), table.now()));
        for entry in &selected {
            let until = if is_staying(&entry.record) { &mut self.failed_until } else { &mut self.left_until };
            *until = Some(entry.since).max(*until);
        }
        selected.into_iter().map(|entry| entry.record.address).collect()
    }

    /// Whether a member that has been gone for this long went before one that was reaped early.
    pub(super) fn covers(&self, record: &MemberRecord, time_gone: Duration, now: Instant) -> bool {
        let until = if is_staying(record) { self.failed_until } else { self.left_until };
        until.is_some_and(|until| time_gone + TOLERANCE >= now.saturating_duration_since(until))
    }
}

fn is_staying(record: &MemberRecord) -> bool {
    record.leave_intent == LeaveIntent::Staying
}

fn has_left(entry: &MemberEntry) -> bool {
    matches!(entry.status, MemberStatus::Left | MemberStatus::None) && !is_staying(&entry.record)
}

/// At most `count` of the entries.
fn longest_gone(mut entries: Vec<&MemberEntry>, count: usize, now: Instant) -> Vec<&MemberEntry> {
    entries.retain(|entry| now.saturating_duration_since(entry.since) >= MIN_TIME_GONE);
    if count < entries.len() {
        entries.select_nth_unstable_by_key(count, |entry| entry.since);
        entries.truncate(count);
    }
    entries
}
