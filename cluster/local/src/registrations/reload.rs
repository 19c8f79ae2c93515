//! Reload: replaces the definitions of configuration files. Unchanged ones stay as they are. Pure.

use std::collections::{HashMap, HashSet};

use usher_model::{Check, CheckId, HealthStatus, ServiceDefinition, check::CheckSpec};

use super::{
    super::{check_ids::defined_id, from_definition},
    FileChange, OperationEffect, RegistrationSource, RegistrationTable,
    first_result::worst,
    maintenance::is_maintenance_id,
    shared_ids::shared_check_ids,
};

impl RegistrationTable {
    /// Replaces the definitions of configuration files.
    pub(super) fn reload(
        &mut self,
        services: &[ServiceDefinition],
        mut checks: Vec<CheckSpec>,
        keep_api: bool,
        effect: &mut OperationEffect,
    ) {
        let services_now: HashSet<_> = services.iter().map(|it| it.effective_id()).collect();
        let mut own_checks: Vec<_> = services.iter().map(from_definition::checks).collect();
        checks.iter_mut().for_each(|spec| spec.id = spec.effective_id());
        let shared = shared_check_ids(own_checks.iter().flatten().chain(&checks));
        let declared = own_checks.iter().flatten().chain(&checks);
        let checks_now: HashSet<_> =
            declared.map(|spec| (spec.service_id.clone(), self.own_id(&spec.id, &spec.service_id))).collect();
        let is_declared = |spec: &CheckSpec| checks_now.contains(&(spec.service_id.clone(), spec.id.clone()));
        // Before their checks are removed.
        let running = self.services.keys().filter(|_| self.is_configured);
        let mut health: HashMap<_, _> = running.filter_map(|key| Some((key.clone(), self.health_of(key)?))).collect();
        let leaving =
            self.checks.values().filter(|it| it.source == RegistrationSource::Config && !is_declared(&it.spec));
        let left_behind = statuses_by_defined_id(leaving.map(|entry| &*entry.check));
        let is_replaced = |source: RegistrationSource| source == RegistrationSource::Config || !keep_api;
        self.forget_reaped_from(is_replaced);
        let removed: Vec<_> = self
            .services
            .iter()
            .filter(|(key, entry)| is_replaced(entry.source) && !services_now.contains(*key))
            .map(|(key, _)| key.clone())
            .collect();
        for key in removed {
            self.remove_service(&key, effect);
        }
        let removed: Vec<_> = self
            .checks
            .iter()
            .filter(|(key, entry)| is_replaced(entry.source) && !is_declared(&entry.spec) && !is_maintenance_id(key))
            .map(|(key, _)| key.clone())
            .collect();
        // A node check that is renamed, or moved into a service, passes its status on.
        let of_node = removed.iter().filter_map(|key| self.check(key)).filter(|check| check.service_id.is_empty());
        let node_health = worst(of_node.map(|check| &check.status));
        health.values_mut().for_each(|health| *health = worst([&*health, &node_health]));
        for key in removed {
            self.remove_check(&key, effect);
        }
        self.waiting_checks.clear();
        health.retain(|key, _| self.services.contains_key(key));
        for spec in own_checks.iter_mut().flatten() {
            spec.id = self.own_id_in_files(spec, &shared);
        }
        for (definition, specs) in services.iter().zip(own_checks) {
            let health = health.get(&definition.effective_id());
            self.register_service(definition, specs, RegistrationSource::Config, false, health, effect);
        }
        for mut spec in checks {
            let service_key = spec.service_id.clone();
            if !spec.service_id.is_empty() && !self.services.contains_key(&service_key) {
                self.waiting_checks.push(spec);
                continue;
            }
            // So does one that moves from a service to the node.
            let node_health = worst(left_behind.get(&spec.id).into_iter().chain([&node_health]));
            spec.id = self.own_id_in_files(&spec, &shared);
            let is_new_for_node =
                spec.service_id.is_empty() && self.is_configured && !self.checks.contains_key(&spec.id);
            let health = if is_new_for_node { Some(&node_health) } else { health.get(&service_key) };
            let first_result = health.and_then(|health| self.first_result(&spec, RegistrationSource::Config, health));
            self.put_check(spec, RegistrationSource::Config, first_result.as_ref(), effect);
        }
        self.configured = services.iter().map(|it| (it.effective_id(), (it.name.clone(), it.origin.clone()))).collect();
        self.adopt_orphaned_checks(effect);
        self.remove_orphaned_marks(effect);
        if !self.is_configured {
            // Only the catalog knows which tags others have set before this start.
            effect.declared_tags.clear();
            self.finish_move();
            self.is_configured = true;
        }
    }

    /// Adds the saved checks whose services the configuration files declare. All services are known now, so the others
    /// are removed.
    fn adopt_orphaned_checks(&mut self, effect: &mut OperationEffect) {
        for (key, orphan) in std::mem::take(&mut self.orphaned_checks) {
            if orphan.stored.ended_service.is_some() {
                self.orphaned_checks.insert(key, orphan);
                continue;
            }
            // The check's file does not change, only its target.
            let mut put = OperationEffect::default();
            // A definition in a configuration file takes precedence over a saved one with the same id.
            if self.checks.contains_key(&key) || !self.put_stored(&orphan, &mut put) {
                effect.files.push(FileChange::RemoveCheck(key));
            }
            effect.targets.append(&mut put.targets);
        }
    }
}

/// The worst status of the checks that were defined with each id.
fn statuses_by_defined_id<'a>(checks: impl Iterator<Item = &'a Check>) -> HashMap<CheckId, HealthStatus> {
    let mut statuses = HashMap::new();
    for check in checks {
        let status = statuses.entry(defined_id(&check.id, &check.service_id)).or_insert(HealthStatus::Passing);
        *status = worst([&*status, &check.status]);
    }
    statuses
}
