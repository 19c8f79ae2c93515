//! Check results in the table. They replace status and output, and nothing else. Pure.
//!
//! A result is discarded if the check's definition has changed since the run.

use std::sync::Arc;

use usher_model::{AnyCase, Check, CheckId, HealthStatus, check::CheckSpec};

use super::{OperationEffect, RegistrationTable};

/// Latest result of a check.
#[derive(Clone, Debug)]
pub(crate) struct CheckResult {
    pub(crate) spec: Arc<CheckSpec>,
    pub(crate) status: HealthStatus,
    pub(crate) output: String,
}

/// A check whose result changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResultChange {
    /// Id of the check.
    pub(crate) key: CheckId,
    /// Whether to sync immediately: for a status change, the first result of a check, and the first new output of a
    /// failing check. Other output changes are deferred.
    pub(crate) is_urgent: bool,
}

impl RegistrationTable {
    /// Applies results. Returns the checks that changed.
    pub(crate) fn set_results(
        &mut self,
        results: impl IntoIterator<Item = (CheckId, CheckResult)>,
    ) -> Vec<ResultChange> {
        let mut changes = Vec::new();
        for (key, CheckResult { spec, status, output }) in results {
            let Some(entry) = self.checks.get(&AnyCase(&key)) else { continue };
            if !same(&entry.spec, &spec) || (entry.check.status == status && entry.check.output == output) {
                continue;
            }
            let has_new_output = entry.check.status == status && entry.has_result;
            let is_second_reason = status != HealthStatus::Passing && !entry.has_new_output;
            let is_urgent = !has_new_output || is_second_reason;
            let check = Arc::new(Check { status, output, ..(*entry.check).clone() });
            let entry = super::LocalCheck { check: check.clone(), has_result: true, has_new_output, ..entry.clone() };
            Arc::make_mut(&mut self.state).checks.insert(check.id.to_string(), check);
            self.checks.insert(key.clone(), entry);
            changes.push(ResultChange { key, is_urgent });
        }
        changes
    }

    /// Deregisters the service of a critical check; `false` if the check is not critical any more.
    pub(super) fn reap(&mut self, key: &CheckId, spec: &Arc<CheckSpec>, effect: &mut OperationEffect) -> bool {
        let Some(entry) = self.checks.get(key).filter(|entry| same(&entry.spec, spec)) else { return false };
        if entry.check.status != HealthStatus::Critical || entry.check.service_id.is_empty() {
            return false;
        }
        let service = entry.check.service_id.clone();
        self.draining.allow_return(&service);
        self.remove_service(&service, effect)
    }
}

/// Whether two definitions are equal. A check that was removed and registered again unchanged counts as the same.
fn same(left: &Arc<CheckSpec>, right: &Arc<CheckSpec>) -> bool {
    Arc::ptr_eq(left, right) || left == right
}
