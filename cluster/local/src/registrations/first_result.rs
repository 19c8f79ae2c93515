//! The status with which a check starts when the definition of a running instance changes. Pure.
//!
//! An edit never improves health, and a reload does not take a healthy instance out of DNS.

use usher_model::{Check, HealthStatus, ServiceId, check::CheckSpec};

use super::{RegistrationSource, RegistrationTable, maintenance::is_maintenance_id};
use crate::check_ids::is_lease;

pub(crate) const NO_RESULT_YET: &str = "No result yet: the status stays until there is one";

impl RegistrationTable {
    /// The worst status of an instance's checks, apart from its maintenance and its lease, which a registration renews.
    /// `None` if it is not registered.
    pub(super) fn health_of(&self, key: &ServiceId) -> Option<HealthStatus> {
        let checks = self.checks_of(key).filter(|it| !is_maintenance_id(&it.id) && !is_lease(&it.id, key));
        self.services.contains_key(key).then(|| worst(checks.map(|check| &check.status)))
    }

    /// The result of a check whose instance had this `health` before the edit. `None` if it keeps its own, or starts as
    /// it is defined.
    pub(super) fn first_result(
        &self,
        spec: &CheckSpec,
        source: RegistrationSource,
        health: &HealthStatus,
    ) -> Option<Check> {
        let inherits = match (self.checks.get(&spec.id), &spec.status) {
            _ if is_lease(&spec.id, &spec.service_id) => false,
            (Some(former), _) => *former.spec != *spec && severity(&former.check.status) < severity(health),
            (None, Some(initial)) => *health == HealthStatus::Critical && initial != health,
            (None, None) => source == RegistrationSource::Config,
        };
        inherits.then(|| Check { status: health.clone(), output: NO_RESULT_YET.to_owned(), ..Check::default() })
    }
}

/// Passing unless one has a warning or is critical.
pub(super) fn worst<'a>(statuses: impl IntoIterator<Item = &'a HealthStatus>) -> HealthStatus {
    let failures = statuses.into_iter().filter(|status| severity(status) > 0);
    failures.max_by_key(|status| severity(status)).cloned().unwrap_or(HealthStatus::Passing)
}

pub(crate) fn severity(status: &HealthStatus) -> u8 {
    match status {
        HealthStatus::Passing | HealthStatus::Other(_) => 0,
        HealthStatus::Warning => 1,
        HealthStatus::Critical => 2,
    }
}
