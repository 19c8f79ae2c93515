//! The definitions of the instances as they are registered now, with what only this agent knows of them. Pure.

use std::{collections::HashSet, sync::Arc};

use tokio::time::Instant;
use usher_model::{Check, Service, ServiceId, ServiceName, ServiceOrigin, check::CheckSpec};

use super::{RegistrationTable, SyncTarget};

#[derive(Clone, Debug)]
pub struct RegisteredDefinition {
    pub service: Arc<Service>,
    pub origin: ServiceOrigin,
    /// When it was first registered as it is now.
    pub defined_at: Instant,
    /// Whether it drains although its definition does not say so.
    pub has_draining_mark: bool,
    /// Each with its last result.
    pub checks: Vec<(Arc<CheckSpec>, Arc<Check>)>,
}

/// The instances that differ between two versions of the table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InstanceChanges {
    pub added: Vec<ServiceId>,
    pub changed: Vec<ServiceId>,
    pub removed: Vec<ServiceId>,
}

impl RegistrationTable {
    /// The changes of the instances among these `targets`.
    pub(crate) fn changes_since(&self, before: &Self, targets: &[SyncTarget]) -> InstanceChanges {
        let mut changes = InstanceChanges::default();
        for target in targets {
            let SyncTarget::Service(id) = target else { continue };
            match (before.compared_parts(id), self.compared_parts(id)) {
                (None, Some(_)) => changes.added.push(id.clone()),
                (Some(_), None) => changes.removed.push(id.clone()),
                (former, present) if former != present => changes.changed.push(id.clone()),
                _ => {}
            }
        }
        changes
    }

    fn compared_parts(&self, id: &ServiceId) -> Option<(&Service, &str, HashSet<&CheckSpec>)> {
        let entry = self.services.get(id)?;
        let specs = entry.checks.iter().filter_map(|key| self.checks.get(key)).map(|check| &*check.spec);
        Some((&entry.service, &entry.token, specs.collect()))
    }

    pub(crate) fn definition(&self, id: &ServiceId) -> Option<RegisteredDefinition> {
        let entry = self.services.get(id)?;
        let checks = entry.checks.iter().filter_map(|key| self.checks.get(key));
        Some(RegisteredDefinition {
            service: entry.service.clone(),
            origin: entry.origin.clone(),
            defined_at: entry.defined_at,
            has_draining_mark: entry.service.draining && !entry.declares_draining,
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
