//! Adds checks to the table, and removes them. Pure.

use std::sync::Arc;

use usher_model::{Check, CheckId, Service, ServiceId, check::CheckSpec};
use usher_probe::follow_service;

use super::{
    FileChange, LocalCheck, LocalError, LocalService, OperationEffect, RegistrationSource, RegistrationTable,
    StoredCheck, maintenance, target_of,
};
use crate::from_definition;

impl RegistrationTable {
    /// Lets the checks that a service keeps probe its new address and port. Those of files say what they mean.
    pub(super) fn redirect_checks(
        &mut self,
        key: &ServiceId,
        former: &Service,
        declared: &[CheckSpec],
        effect: &mut OperationEffect,
    ) {
        let has_moved =
            |entry: &&LocalService| (&entry.service.address, entry.service.port) != (&former.address, former.port);
        let Some(entry) = self.services.get(key).filter(has_moved) else { return };
        let kept = entry.checks.iter().filter(|id| declared.iter().all(|spec| spec.id != **id));
        let kept = kept.filter_map(|id| self.checks.get(id)).filter(|check| check.source == RegistrationSource::Api);
        let follow = |check: &LocalCheck| follow_service(&check.spec, former, &entry.service, &self.node.address);
        let moved: Vec<_> = kept.filter_map(follow).collect();
        for spec in moved {
            self.put_check(spec, RegistrationSource::Api, None, effect);
        }
    }

    pub(super) fn register_check(
        &mut self,
        mut spec: CheckSpec,
        source: RegistrationSource,
        effect: &mut OperationEffect,
    ) -> Result<(), LocalError> {
        spec.id = spec.effective_id();
        let service_id = spec.service_id.clone();
        self.put_check(spec, source, None, effect).ok_or_else(|| LocalError::UnknownService(service_id.to_string()))
    }

    /// Adds a check, or replaces one of the same owner, which keeps a known result. Returns `false` if its service is not registered.
    pub(super) fn put_check(
        &mut self,
        mut spec: CheckSpec,
        source: RegistrationSource,
        result: Option<&Check>,
        effect: &mut OperationEffect,
    ) -> bool {
        spec.id = self.own_id(&spec.id, &spec.service_id);
        let key = spec.id.clone();
        let service_key = spec.service_id.clone();
        let service = self.services.get(&service_key).map(|entry| entry.service.clone());
        if service.is_none() && !spec.service_id.is_empty() {
            return false;
        }
        if let Some(service) = &service {
            spec.service_id.clone_from(&service.id);
        }
        let old = self.checks.get(&key).cloned();
        // Consul shows no type for a node check of a configuration file.
        let kind = match spec.kind() {
            _ if source == RegistrationSource::Config && service.is_none() => "",
            Some(kind) => kind.name(),
            None if maintenance::is_maintenance_id(&key) => maintenance::KIND,
            None => "",
        };
        let spec = Arc::new(spec);
        // An equal definition keeps its `Arc`, so that the runner does not restart the check.
        let spec = old.as_ref().map(|old| &old.spec).filter(|old| **old == spec).cloned().unwrap_or(spec);
        let has_result = old.as_ref().is_some_and(|old| old.has_result && Arc::ptr_eq(&old.spec, &spec));
        let prior = result.or(old.as_ref().map(|old| old.check.as_ref()));
        let shared_tags = self.checks_of(&service_key).next().map(|other| other.service_tags.clone());
        let service_tags = shared_tags.or_else(|| Some(service.as_ref()?.tags.as_slice().into())).unwrap_or_default();
        let check = from_definition::check(&self.node.name, &spec, kind, service.as_deref(), prior);
        let check = Arc::new(Check { service_tags, ..check });
        effect.targets.push(target_of(&check));
        if old.as_ref().is_some_and(|old| old.source == source && Arc::ptr_eq(&old.spec, &spec) && *old.check == *check)
        {
            return true;
        }
        self.note_check_file(&key, &spec, source, &check, old.as_ref(), effect);
        if let Some(old) = &old {
            self.unlink_check(&key, old);
        }
        match self.services.get_mut(&service_key) {
            Some(entry) => entry.checks.push(key.clone()),
            None => _ = self.node_checks.insert(key.clone()),
        }
        Arc::make_mut(&mut self.state).checks.insert(check.id.to_string(), check.clone());
        if !self.specs.get(&key).is_some_and(|known| Arc::ptr_eq(known, &spec)) {
            self.specs.insert(key.clone(), spec.clone());
        }
        self.checks.insert(key, LocalCheck { source, spec, check, has_result, has_new_output: false });
        true
    }

    fn note_check_file(
        &self,
        key: &CheckId,
        spec: &CheckSpec,
        source: RegistrationSource,
        check: &Check,
        old: Option<&LocalCheck>,
        effect: &mut OperationEffect,
    ) {
        if source == RegistrationSource::Api {
            effect.files.push(FileChange::WriteCheck(key.clone(), Box::new(StoredCheck::new(spec, check))));
        } else if old.is_some_and(|old| old.source == RegistrationSource::Api) {
            effect.files.push(FileChange::RemoveCheck(key.clone()));
        }
    }

    pub(super) fn remove_check(&mut self, key: &CheckId, effect: &mut OperationEffect) -> bool {
        self.forget_reaped_with(key);
        self.end_probation(key);
        let Some(entry) = self.checks.get(key).cloned() else {
            return false;
        };
        effect.targets.push(target_of(&entry.check));
        if entry.source == RegistrationSource::Api {
            effect.files.push(FileChange::RemoveCheck(key.clone()));
        }
        self.unlink_check(key, &entry);
        self.checks.remove(key);
        self.specs.remove(key);
        true
    }

    /// Removes a check from its service or its node, and from the snapshot.
    fn unlink_check(&mut self, key: &CheckId, entry: &LocalCheck) {
        match self.services.get_mut(&entry.check.service_id) {
            Some(service) => service.checks.retain(|check| check != key),
            None => _ = self.node_checks.remove(key),
        }
        Arc::make_mut(&mut self.state).checks.remove(entry.check.id.as_str());
    }

    /// Adds the checks that waited for this service.
    pub(super) fn adopt_waiting_checks(&mut self, service_key: &ServiceId, effect: &mut OperationEffect) {
        let adopted: Vec<CheckSpec> =
            self.waiting_checks.extract_if(.., |spec| spec.service_id == *service_key).collect();
        for spec in adopted {
            self.put_check(spec, RegistrationSource::Config, None, effect);
        }
    }

    /// Copies id, name and tags of a service to its checks.
    pub(super) fn refresh_checks_of(&mut self, key: &ServiceId) {
        let Some(entry) = self.services.get(key).cloned() else {
            return;
        };
        let tags: Arc<[String]> = entry.service.tags.as_slice().into();
        for check_key in &entry.checks {
            let Some(check_entry) = self.checks.get_mut(check_key) else { continue };
            let mut check = (*check_entry.check).clone();
            check.service_id.clone_from(&entry.service.id);
            check.service_name.clone_from(&entry.service.name);
            check.service_tags = tags.clone();
            check_entry.check = Arc::new(check);
            let check = check_entry.check.clone();
            Arc::make_mut(&mut self.state).checks.insert(check.id.to_string(), check);
        }
    }
}
