//! Invariants of every simulation, one file each, with their source.
//!
//! The observer ([`super::observer`]) checks two of them at once: one leader a term, and state machine safety.

pub(super) mod acknowledged;
pub(super) mod apart;
pub(super) mod availability;
pub(super) mod closed;
pub(super) mod completeness;
pub(super) mod convergence;
pub(super) mod false_death;
pub(super) mod healed;
pub(super) mod linearizable;
pub(super) mod log_matching;
pub(super) mod lost_updates;
pub(super) mod monotonic;
pub(super) mod one_holder;
pub(super) mod one_leader;
pub(super) mod one_quorum;
pub(super) mod state_machine;
pub(super) mod truth;
pub(super) mod watchers;

use super::board::SimulationBoard;

/// Checks the invariants that need the whole run.
pub(super) fn judge(shared: &SimulationBoard) -> Vec<String> {
    let mut violations = acknowledged::check(shared);
    violations.extend(linearizable::check(shared));
    violations.extend(monotonic::check(shared));
    violations.extend(lost_updates::check(shared));
    violations
}
