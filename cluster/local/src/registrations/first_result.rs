//! The status with which a check starts when the definition of a running instance changes. Pure.
//!
//! An edit never improves health, and a reload does not take a healthy instance out of DNS.

use usher_model::{Check, HealthStatus, ServiceId, check::CheckSpec, lease_check_id};

use super::{RegistrationSource, RegistrationTable, maintenance::is_maintenance_id};

const NO_RESULT_YET: &str = "No result yet: the status stays until there is one";

impl RegistrationTable {
    /// The worst status of an instance's checks, apart from its maintenance and its lease, which a registration renews.
    /// `None` if it is not registered.
    pub(super) fn health_of(&self, key: &ServiceId) -> Option<HealthStatus> {
        let checks = || self.checks_of(key).filter(|it| !is_maintenance_id(&it.id) && !is_lease(&it.id, key));
        let mut failures = [HealthStatus::Critical, HealthStatus::Warning].into_iter();
        let worst = failures.find(|status| checks().any(|check| check.status == *status));
        self.services.contains_key(key).then(|| worst.unwrap_or(HealthStatus::Passing))
    }

    /// The result of a check whose instance had this `health` before the edit. `None` if it keeps its own, or starts as
    /// it is defined.
    pub(super) fn first_result(
        &self,
        spec: &CheckSpec,
        source: RegistrationSource,
        health: &HealthStatus,
    ) -> Option<Check> {
        let former = self.checks.get(&spec.id);
        let inherits = match (former, health) {
            _ if is_lease(&spec.id, &spec.service_id) => false,
            (Some(former), _) => *former.spec != *spec && former.check.status != *health,
            (None, HealthStatus::Critical) if spec.status == Some(HealthStatus::Passing) => true,
            (None, _) => source == RegistrationSource::Config && spec.status.is_none(),
        };
        inherits.then(|| Check { status: health.clone(), output: NO_RESULT_YET.to_owned(), ..Check::default() })
    }
}

fn is_lease(check: &str, service: &str) -> bool {
    check == lease_check_id(service)
}
