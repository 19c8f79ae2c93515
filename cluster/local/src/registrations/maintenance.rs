//! Maintenance mode: a critical check that a user sets for a service or for the node. It is saved and synchronised like
//! a registered check, and survives reloads and registrations of its service. Pure.
//!
//! An instance with a lease ends whenever its program does. Its mark then stays on this agent, for a successor with its id,
//! or for the next copy if its id was for one start only.

use usher_model::{
    Check, CheckId, HealthStatus, NODE_MAINTENANCE_ID, SERVICE_MAINTENANCE_PREFIX, Service, ServiceId, ServiceName,
    check::CheckSpec, service::exec_id::names_no_copy,
};

use super::{
    FileChange, LocalError, LocalService, OperationEffect, OrphanedCheck, RegistrationSource, RegistrationTable,
    StoredCheck,
};
use crate::{check_ids::is_lease, from_definition};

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
                if let Some(key) = self.kept_mark_id(service_id) {
                    if !enable {
                        self.orphaned_checks.remove(&key);
                        effect.files.push(FileChange::RemoveCheck(key));
                    }
                    return Ok(());
                }
                // The mode must hold if a reaped service recovers.
                self.revive(service_id, effect)?;
                let service = self.service(service_id);
                let service = service.ok_or_else(|| LocalError::NoSuchService(service_id.to_string()))?;
                check_id(&service.id)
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

    /// The marks that wait for a successor.
    pub(crate) fn kept_maintenance(&self) -> Vec<Check> {
        let check = |StoredCheck { spec, ended_service, .. }: &StoredCheck| {
            let service = Service { id: spec.service_id.clone(), name: ended_service.clone()?, ..Service::default() };
            Some(from_definition::check(&self.node.name, spec, KIND, Some(&service), None))
        };
        self.orphaned_checks.values().filter_map(|orphan| check(&orphan.stored)).collect()
    }

    /// The mark to keep if this instance ends.
    pub(super) fn maintenance_of_leased(
        &self,
        LocalService { service, checks, .. }: &LocalService,
    ) -> Option<StoredCheck> {
        let mark = self.checks.get(&self.own_id(&check_id(&service.id), &service.id))?;
        let stored =
            StoredCheck { ended_service: Some(service.name.clone()), ..StoredCheck::new(&mark.spec, &mark.check) };
        checks.iter().any(|check| is_lease(check, &service.id)).then_some(stored)
    }

    pub(super) fn keep_maintenance(&mut self, stored: StoredCheck, effect: &mut OperationEffect) {
        effect.files.push(FileChange::WriteCheck(stored.spec.id.clone(), Box::new(stored.clone())));
        self.orphaned_checks.insert(stored.spec.id.clone(), OrphanedCheck { stored, may_run: true });
    }

    /// Gives a new instance the mark that was kept for its id.
    pub(super) fn resume_maintenance(&mut self, id: &ServiceId, effect: &mut OperationEffect) {
        if let Some(mark) = self.kept_mark_id(id).and_then(|key| self.orphaned_checks.remove(&key)) {
            self.put_stored(&mark, effect);
        }
    }

    /// Gives a new instance without a mark one of its service that no instance will claim by its ID.
    pub(super) fn inherit_maintenance(&mut self, id: &ServiceId, name: &ServiceName, effect: &mut OperationEffect) {
        let is_unclaimed = |mark: &&StoredCheck| {
            mark.ended_service.as_ref() == Some(name) && names_no_copy(&mark.spec.service_id, name)
        };
        let found = self.orphaned_checks.values().map(|orphan| &orphan.stored).find(is_unclaimed);
        if let Some(former) = found.map(|mark| mark.spec.clone())
            && self.checks_of(id).all(|check| !check.is_maintenance())
        {
            self.orphaned_checks.remove(&former.id);
            effect.files.push(FileChange::RemoveCheck(former.id));
            self.put_check(
                spec(check_id(id), Some(id), &former.notes, &former.token),
                RegistrationSource::Api,
                None,
                effect,
            );
        }
    }

    fn kept_mark_id(&self, id: &ServiceId) -> Option<CheckId> {
        let key = self.own_id(&check_id(id), id);
        self.orphaned_checks.get(&key)?.stored.ended_service.is_some().then_some(key)
    }
}

/// The check that puts an instance into maintenance mode, as the catalog has it.
pub fn maintenance_check(node: &str, service: &Service, reason: &str) -> Check {
    from_definition::check(node, &spec(check_id(&service.id), Some(&service.id), reason, ""), KIND, Some(service), None)
}

fn check_id(service: &ServiceId) -> CheckId {
    format!("{SERVICE_MAINTENANCE_PREFIX}{service}").into()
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
