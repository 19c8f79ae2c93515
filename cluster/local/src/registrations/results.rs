//! Check results in the table. Pure.
//!
//! A result is discarded if the check's definition has changed since the run.

use std::sync::Arc;

use usher_model::{Check, CheckId, HealthStatus, check::CheckSpec};

use super::RegistrationTable;

/// Latest result of a check.
#[derive(Clone, Debug)]
pub(crate) struct CheckResult {
    pub(crate) spec: Arc<CheckSpec>,
    pub(crate) status: HealthStatus,
    pub(crate) output: String,
}

impl CheckResult {
    #[cfg(test)]
    pub(crate) fn new(spec: &Arc<CheckSpec>, status: HealthStatus, output: String) -> Self {
        Self { spec: spec.clone(), status, output }
    }

    /// Whether the check has this result.
    pub(crate) fn is_shown_by(&self, check: &Check) -> bool {
        check.status == self.status && check.output == self.output
    }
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
    /// Applies a result, and returns the change if there is one.
    pub(crate) fn set_result(&mut self, result: CheckResult) -> Option<ResultChange> {
        let key = result.spec.id.clone();
        let Some(entry) = self.checks.get(&key) else {
            self.keep_for_return(result);
            return None;
        };
        if !same_spec(&entry.spec, &result.spec) || result.is_shown_by(&entry.check) {
            return None;
        }
        let CheckResult { status, output, .. } = result;
        let has_new_output = entry.check.status == status && entry.has_result;
        let is_second_reason = status != HealthStatus::Passing && !entry.has_new_output;
        let is_urgent = !has_new_output || is_second_reason;
        let check = Arc::new(Check { status, output, ..(*entry.check).clone() });
        let entry = super::LocalCheck { check: check.clone(), has_result: true, has_new_output, ..entry.clone() };
        Arc::make_mut(&mut self.state).checks.insert(check.id.to_string(), check);
        self.checks.insert(key.clone(), entry);
        Some(ResultChange { key, is_urgent })
    }
}

/// Whether two definitions are equal. A check that was removed and registered again unchanged counts as the same.
pub(crate) fn same_spec(left: &Arc<CheckSpec>, right: &Arc<CheckSpec>) -> bool {
    Arc::ptr_eq(left, right) || left == right
}
