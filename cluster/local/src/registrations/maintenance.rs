//! Maintenance mode: a critical check that a user sets for a service or for the node. It is saved and synchronised like
//! a registered check, and survives reloads and registrations of its service. Pure.

use usher_model::{
    Check, CheckId, HealthStatus, NODE_MAINTENANCE_ID, SERVICE_MAINTENANCE_PREFIX, Service, ServiceId, check::CheckSpec,
};

use super::{LocalError, OperationEffect, RegistrationSource, RegistrationTable};
use crate::from_definition;

/// Kind as shown in the catalog.
pub(super) const KIND: &str = "maintenance";

/// Whether `id` is that of a maintenance check, in any spelling.
pub(super) fn is_maintenance_id(id: &CheckId) -> bool {
    usher_model::is_maintenance(&id.folded())
}

impl RegistrationTable {
    /// Enables or disables maintenance mode for the service with this id, or for the node. If it is enabled already,
    /// its reason stays, as in Consul.
    pub(super) fn set_maintenance(
        &mut self,
        service_id: Option<&ServiceId>,
        enable: bool,
        reason: &str,
        token: &str,
        effect: &mut OperationEffect,
    ) -> Result<(), LocalError> {
        let id: CheckId = match service_id {
            None => NODE_MAINTENANCE_ID.into(),
            Some(service_id) => {
                // The mode must hold if a reaped service recovers.
                self.revive(service_id, effect)?;
                let service = self.service(service_id);
                let service = service.ok_or_else(|| LocalError::NoSuchService(service_id.to_string()))?;
                check_id(service)
            }
        };
        let id = self.own_id(&id, &service_id.cloned().unwrap_or_default());
        if !enable {
            self.remove_check(&id, effect);
            return Ok(());
        }
        if self.check(&id).is_none() {
            self.put_check(spec(id, service_id, reason, token), RegistrationSource::Api, None, effect);
        }
        Ok(())
    }
}

/// The check that puts an instance into maintenance mode, as the catalog has it.
pub fn maintenance_check(node: &str, service: &Service, reason: &str) -> Check {
    from_definition::check(node, &spec(check_id(service), Some(&service.id), reason, ""), KIND, Some(service), None)
}

fn check_id(service: &Service) -> CheckId {
    format!("{SERVICE_MAINTENANCE_PREFIX}{}", service.id).into()
}

fn spec(id: CheckId, service_id: Option<&ServiceId>, reason: &str, token: &str) -> CheckSpec {
    let (kind, name) = match service_id {
        Some(_) => ("service", "Service Maintenance Mode"),
        None => ("node", "Node Maintenance Mode"),
    };
    let notes = match reason {
        "" => {
            format!(
                "Maintenance mode is enabled for this {kind}, but no reason was provided. This is a default message."
            )
        }
        reason => reason.to_owned(),
    };
    CheckSpec {
        id,
        name: name.to_owned(),
        notes,
        service_id: service_id.cloned().unwrap_or_default(),
        status: Some(HealthStatus::Critical),
        token: token.to_owned(),
        ..CheckSpec::default()
    }
}
