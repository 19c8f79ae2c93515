//! Self-preservation, as Eureka has it: if nearly all renewals stop at once, the fault is more likely on their way, and no
//! lease expires. Pure.

use std::{collections::HashSet, time::Duration};

use tokio::time::Instant;
use usher_model::FoldedName;
use usher_platform::deadline_queue::DeadlineQueue;

use crate::liveness::hold_back::{HoldBackOptions, HoldChange, HoldPhase};

/// Finds the leases whose renewals have stopped, and decides whether all are held.
#[derive(Debug, Default)]
pub(super) struct LeasePreservation {
    options: HoldBackOptions,
    phase: HoldPhase,
    /// The times by which clients renew: half of their leases.
    renewals_due: DeadlineQueue<FoldedName>,
    /// Leases that have missed that time.
    overdue: HashSet<FoldedName>,
}

impl LeasePreservation {
    pub(super) fn new(options: HoldBackOptions) -> Self {
        Self { options, ..Self::default() }
    }

    /// Records a registration or a renewal.
    pub(super) fn renew(&mut self, name: &FoldedName, lease: Duration, now: Instant) {
        self.overdue.remove(name);
        self.renewals_due.set(name.clone(), now + lease / 2);
    }

    pub(super) fn remove(&mut self, name: &FoldedName) {
        self.overdue.remove(name);
        self.renewals_due.remove(name);
    }

    /// Weighs the renewals of all `leases`. Holding begins only when one of them `is_expiring`.
    pub(super) fn review(&mut self, leases: usize, is_expiring: bool, now: Instant) -> Option<HoldChange> {
        self.overdue.extend(std::iter::from_fn(|| self.renewals_due.pop(now)).map(|(_, name)| name));
        let matters = is_expiring || self.phase != HoldPhase::Watching;
        self.phase.advance(
            matters && self.options.is_nearly_all(self.overdue.len(), leases),
            self.options.max_time,
            now,
        )
    }

    /// The number of overdue leases, while all are held.
    pub(super) fn held(&self) -> Option<usize> {
        self.phase.is_holding().then_some(self.overdue.len())
    }
}
