//! The definitions of the instances as they are registered now, with what only this agent knows of them. Pure.

use std::sync::Arc;

use tokio::time::Instant;
use usher_model::{Check, Service, ServiceId, ServiceName, ServiceOrigin, check::CheckSpec};

use super::RegistrationTable;

#[derive(Clone, Debug)]
pub struct RegisteredDefinition {
    pub service: Arc<Service>,
    pub origin: ServiceOrigin,
    /// When it was first registered as it is now.
    pub defined_at: Instant,
    /// Each with its last result.
    pub checks: Vec<(Arc<CheckSpec>, Arc<Check>)>,
}

impl RegistrationTable {
    pub(crate) fn definition(&self, id: &ServiceId) -> Option<RegisteredDefinition> {
        let entry = self.services.get(id)?;
        let checks = entry.checks.iter().filter_map(|key| self.checks.get(key));
        Some(RegisteredDefinition {
            service: entry.service.clone(),
            origin: entry.origin.clone(),
            defined_at: entry.defined_at,
            checks: checks.map(|entry| (entry.spec.clone(), entry.check.clone())).collect(),
        })
    }

    /// Those who will register this id again, each with the name that it gives the service.
    pub(crate) fn origins(&self, id: &ServiceId) -> Vec<(ServiceName, ServiceOrigin)> {
        let present = self.services.get(id).filter(|entry| entry.origin.file().is_none());
        let present = present.map(|entry| (entry.service.name.clone(), entry.origin.clone()));
        present.into_iter().chain(self.configured.get(id).cloned()).collect()
    }
}
