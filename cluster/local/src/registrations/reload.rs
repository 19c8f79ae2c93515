//! Reload: replaces the definitions of configuration files. Unchanged ones stay as they are. Pure.

use std::collections::HashSet;

use usher_model::{Check, HealthStatus, ServiceDefinition, check::CheckSpec};

use super::{
    super::from_definition::{self},
    FileChange, OperationEffect, RegistrationSource, RegistrationTable,
    maintenance::is_maintenance_id,
};

/// Initial output of a check that a reload adds to an existing service or node.
const NO_RESULT_YET: &str = "No result yet: the status stays until there is one";

impl RegistrationTable {
    /// Replaces the definitions of configuration files.
    pub(super) fn reload(
        &mut self,
        services: &[ServiceDefinition],
        checks: Vec<CheckSpec>,
        keep_api: bool,
        effect: &mut OperationEffect,
    ) {
        let services_now: HashSet<_> = services.iter().map(|it| it.effective_id()).collect();
        let checks_now: HashSet<_> = services
            .iter()
            .flat_map(from_definition::checks)
            .chain(checks.iter().cloned())
            .map(|spec| spec.effective_id())
            .collect();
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
            .filter(|(key, entry)| is_replaced(entry.source) && !checks_now.contains(*key) && !is_maintenance_id(key))
            .map(|(key, _)| key.clone())
            .collect();
        for key in removed {
            self.remove_check(&key, effect);
        }
        self.waiting_checks.clear();
        let unchanged = Check { status: HealthStatus::Passing, output: NO_RESULT_YET.to_owned(), ..Check::default() };
        let running: HashSet<_> = self.services.keys().filter(|_| self.is_configured).cloned().collect();
        for definition in services {
            let is_running = running.contains(&definition.effective_id());
            let first_result = is_running.then_some(&unchanged);
            self.register_service(definition, RegistrationSource::Config, false, first_result, effect);
        }
        for mut spec in checks {
            spec.id = spec.effective_id();
            let service_key = spec.service_id.clone();
            if !spec.service_id.is_empty() && !self.services.contains_key(&service_key) {
                self.waiting_checks.push(spec);
                continue;
            }
            let is_running =
                if spec.service_id.is_empty() { self.is_configured } else { running.contains(&service_key) };
            let first_result = (is_running && self.is_undecided(&spec)).then_some(&unchanged);
            self.put_check(spec, RegistrationSource::Config, first_result, effect);
        }
        self.adopt_orphaned_checks(effect);
        self.remove_orphaned_marks(effect);
        if !self.is_configured {
            // Only the catalog knows which tags others have set before this start.
            effect.declared_tags.clear();
            self.is_configured = true;
        }
    }

    /// Adds the saved checks whose services the configuration files declare. All services are known now, so the others
    /// are removed.
    fn adopt_orphaned_checks(&mut self, effect: &mut OperationEffect) {
        for orphan in std::mem::take(&mut self.orphaned_checks) {
            let key = orphan.stored.spec.id.clone();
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
