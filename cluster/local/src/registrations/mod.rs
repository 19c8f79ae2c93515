//! Table of this agent's registrations, with the effects of each change on files and catalog. Pure.
//!
//! ```text
//!   RegistrationOperation ─► RegistrationTable::apply ─► OperationEffect: files to change, targets to synchronise
//! ```
//!
//! A clone shares all data, so that a change can be tried on a clone, made durable, and only then published.

mod check_changes;
mod definitions;
mod draining;
mod effect;
mod first_result;
mod maintenance;
mod moves;
mod neighbours;
mod reaped;
mod reload;
mod results;
mod shared_ids;
mod undo;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
};

use imbl::{OrdMap, OrdSet, Vector};
use tokio::time::Instant;
use usher_catalog::{acl::Secret, host_label};
use usher_model::{
    Check, CheckId, HealthStatus, INVALID_DEFINITIONS, Service, ServiceDefinition, ServiceId, ServiceName,
    ServiceOrigin, check::CheckSpec, service::meta::LABEL_META_KEY,
};

pub use self::{
    definitions::{InstanceChanges, RegisteredDefinition},
    effect::SyncTarget,
    maintenance::maintenance_check,
    shared_ids::shared_check_ids,
};
use self::{
    draining::DrainingMarks,
    neighbours::{Arrival, EndpointDepartures},
    reaped::{ReapedService, ReturnedService},
};
pub(crate) use self::{
    draining::StoredDraining,
    effect::{FileChange, OperationEffect, StoredCheck, StoredService},
    first_result::{NO_RESULT_YET, severity},
    moves::AddressMoves,
    reaped::ReturnTerms,
    results::{CheckResult, ResultChange, same_spec},
    undo::UndoRecord,
};
use super::{
    LocalError, LocalState, RegistrationSource,
    check_ids::defined_id,
    from_definition::{self},
    node::OwnNode,
    validate::{self, ScriptPolicy},
};

/// Check definitions by id, without results.
pub type CheckSpecs = OrdMap<CheckId, Arc<CheckSpec>>;

/// Change of the table.
#[derive(Clone, Debug)]
pub(crate) enum RegistrationOperation {
    RegisterService {
        definition: Box<ServiceDefinition>,
        source: RegistrationSource,
        replace_existing_checks: bool,
    },
    RegisterCheck {
        spec: Box<CheckSpec>,
        source: RegistrationSource,
    },
    DeregisterService {
        id: ServiceId,
    },
    DeregisterCheck {
        id: CheckId,
    },
    /// Adopts tags that another writer has set in the catalog, for a service that allows it.
    AdoptTags {
        id: ServiceId,
        tags: Vec<String>,
    },
    /// Enables or disables maintenance mode for a service or the node.
    SetMaintenance {
        service_id: Option<ServiceId>,
        enable: bool,
        reason: String,
        token: String,
    },
    /// Sets or removes the mark that lets a service drain.
    SetDraining {
        id: ServiceId,
        enable: bool,
        until: Option<u64>,
    },
    /// Deregisters a service whose check has been critical for too long, if that is still so.
    Reap {
        check: CheckId,
        spec: Arc<CheckSpec>,
        terms: Option<ReturnTerms>,
    },
    /// Registers a reaped service again, with this result of its check.
    Revive {
        result: CheckResult,
    },
    /// Removes a service that may return or has just done so, because another has its endpoint.
    EndReturn {
        id: ServiceId,
    },
    /// Makes the removal of a service final, if this check has caused it.
    ForgetReaped {
        cause: CheckId,
    },
    /// The same for its return.
    EndProbation {
        cause: CheckId,
    },
    /// Puts the service of this check on probation after a restart.
    ResumeProbation {
        cause: CheckId,
    },
    /// Restores the state before a registration that the catalog refused.
    Undo(Box<UndoRecord>),
    /// Replaces the definitions of configuration files. `keep_api` tells whether registrations of the API survive.
    ///
    /// A check whose service is not registered waits for it.
    Reload {
        services: Vec<ServiceDefinition>,
        checks: Vec<CheckSpec>,
        keep_api: bool,
    },
    /// Changes nothing. The writer stores the earlier withdrawals with it.
    Flush,
}

#[derive(Clone, Debug)]
struct LocalService {
    source: RegistrationSource,
    origin: ServiceOrigin,
    token: String,
    service: Arc<Service>,
    /// Tags of the definition, if others may change them: `service` may have tags of theirs.
    declared_tags: Option<Vec<String>>,
    /// Whether the definition lets it drain. `service` also does by a mark.
    declares_draining: bool,
    /// Ids of its checks.
    checks: Vec<CheckId>,
    arrival: Arrival,
    /// When it was first registered with its present definition.
    defined_at: Instant,
}

#[derive(Clone, Debug)]
struct LocalCheck {
    source: RegistrationSource,
    spec: Arc<CheckSpec>,
    check: Arc<Check>,
    /// Whether status and output come from a run of `spec`, rather than being the initial values.
    has_result: bool,
    /// Whether its output has changed since its status did.
    has_new_output: bool,
}

/// All registrations of an agent.
#[derive(Clone, Debug)]
pub struct RegistrationTable {
    /// The node at the start. Its name and place never change.
    node: Arc<OwnNode>,
    services: OrdMap<ServiceId, LocalService>,
    checks: OrdMap<CheckId, LocalCheck>,
    /// Ids of those that belong to no service.
    node_checks: OrdSet<CheckId>,
    /// Definitions of `checks`, and of those of the `reaped`. Kept separately, so that the runner can skip
    /// result-only updates with a pointer comparison.
    specs: CheckSpecs,
    reaped: OrdMap<ServiceId, ReapedService>,
    /// Reaped services that have returned, and are on probation.
    returned: OrdMap<ServiceId, ReturnedService>,
    /// The last services that a check or a lease has removed, with that check.
    expired: Vector<(ServiceId, CheckId)>,
    departures: EndpointDepartures,
    /// The time of the present change.
    now: Instant,
    /// Saved checks whose services are not registered yet. After the configuration files were read, these are only
    /// the marks of maintenance that wait for a successor.
    orphaned_checks: OrdMap<CheckId, OrphanedCheck>,
    /// Checks of configuration files whose services are not registered.
    waiting_checks: Vec<CheckSpec>,
    /// The services of the configuration files with their names, also those that were replaced or deregistered since.
    configured: OrdMap<ServiceId, (ServiceName, ServiceOrigin)>,
    draining: DrainingMarks,
    moves: Arc<AddressMoves>,
    /// Whether the configuration files were read. From then on a reload changes a running agent.
    is_configured: bool,
    state: Arc<LocalState>,
}

/// A saved check, and whether it may run.
#[derive(Clone, Debug)]
struct OrphanedCheck {
    stored: StoredCheck,
    may_run: bool,
}

impl RegistrationTable {
    /// Empty table for the node `node`.
    pub(crate) fn new(node: &OwnNode) -> Self {
        Self {
            node: Arc::new(node.clone()),
            services: OrdMap::new(),
            checks: OrdMap::new(),
            node_checks: OrdSet::new(),
            specs: OrdMap::new(),
            reaped: OrdMap::new(),
            returned: OrdMap::new(),
            expired: Vector::new(),
            departures: EndpointDepartures::default(),
            now: Instant::now(),
            orphaned_checks: OrdMap::new(),
            waiting_checks: Vec::new(),
            configured: OrdMap::new(),
            draining: DrainingMarks::default(),
            moves: Arc::default(),
            is_configured: false,
            state: Arc::default(),
        }
    }

    /// Restores saved registrations. Checks with commands that are not allowed any more do not run: they are critical,
    /// and their output says why. Checks of unknown services wait for configuration files to declare these.
    pub(crate) fn restore(
        node: &OwnNode,
        moves: AddressMoves,
        services: Vec<StoredService>,
        checks: Vec<StoredCheck>,
        scripts: ScriptPolicy,
    ) -> Self {
        let mut records = Self { moves: Arc::new(moves), ..Self::new(node) };
        for StoredService { definition } in services {
            records.put_service(&definition, RegistrationSource::Api, &mut OperationEffect::default());
        }
        for mut stored in checks {
            let refusal = validate::validate_script_allowed(&stored.spec, RegistrationSource::Api, scripts).err();
            if let Some(reason) = &refusal {
                tracing::warn!(target: "agent", "Check is not run: check={} error={reason}", stored.spec.id);
                (stored.status, stored.output) = (HealthStatus::Critical, reason.to_string());
            }
            let orphan = OrphanedCheck { stored, may_run: refusal.is_none() };
            if !records.put_stored(&orphan, &mut OperationEffect::default()) {
                records.orphaned_checks.insert(orphan.stored.spec.id.clone(), orphan);
            }
        }
        records
    }

    /// Restores a saved check. Returns `false` if its service is not registered.
    fn put_stored(&mut self, OrphanedCheck { stored, may_run }: &OrphanedCheck, effect: &mut OperationEffect) -> bool {
        let result = Check { status: stored.status.clone(), output: stored.output.clone(), ..Check::default() };
        let put = self.put_check(stored.spec.clone(), RegistrationSource::Api, Some(&result), effect);
        if put && !may_run {
            self.specs.remove(&stored.spec.id);
        }
        put
    }

    /// Snapshot for readers.
    pub(crate) fn state(&self) -> &Arc<LocalState> {
        &self.state
    }

    /// Sets the time of the next changes.
    pub(crate) fn set_time(&mut self, now: Instant) {
        self.now = now;
    }

    /// Applies a change. On an error nothing has changed.
    pub(crate) fn apply(&mut self, operation: RegistrationOperation) -> Result<OperationEffect, LocalError> {
        let mut effect = OperationEffect { existed: true, ..OperationEffect::default() };
        match operation {
            RegistrationOperation::RegisterService { definition, source, replace_existing_checks } => {
                let health = self.health_of(&definition.effective_id());
                let specs = from_definition::checks(&definition);
                self.register_service(
                    &definition,
                    specs,
                    source,
                    replace_existing_checks,
                    health.as_ref(),
                    &mut effect,
                );
                self.adopt_waiting_checks(&definition.effective_id(), &mut effect);
                effect.has_changed = !effect.files.is_empty();
                if let Some(entry) = self.services.get_mut(&definition.effective_id()).filter(|_| effect.has_changed) {
                    entry.defined_at = self.now;
                }
            }
            RegistrationOperation::RegisterCheck { spec, source } => self.register_check(*spec, source, &mut effect)?,
            RegistrationOperation::DeregisterService { id } => effect.existed = self.remove_service(&id, &mut effect),
            RegistrationOperation::DeregisterCheck { id } => effect.existed = self.remove_check(&id, &mut effect),
            RegistrationOperation::AdoptTags { id, tags } => effect.existed = self.adopt_tags(&id, tags),
            RegistrationOperation::SetMaintenance { service_id, enable, reason, token } => {
                self.set_maintenance(service_id.as_ref(), enable, &reason, &token, &mut effect)?;
            }
            RegistrationOperation::SetDraining { id, enable, until } => {
                self.set_draining(&id, enable, until, &mut effect)?
            }
            RegistrationOperation::Reap { check, spec, terms } => {
                effect.existed = self.reap(&check, &spec, terms, &mut effect);
            }
            RegistrationOperation::Revive { result } => {
                effect.existed = self.revive_on_probation(result, &mut effect)?
            }
            RegistrationOperation::EndReturn { id } => self.end_return(&id, &mut effect),
            RegistrationOperation::ForgetReaped { cause } => self.forget_reaped_with(&cause),
            RegistrationOperation::EndProbation { cause } => self.end_probation(&cause),
            RegistrationOperation::ResumeProbation { cause } => self.resume_probation(cause),
            RegistrationOperation::Undo(before) => self.undo(*before, &mut effect),
            RegistrationOperation::Reload { services, checks, keep_api } => {
                self.reload(&services, checks, keep_api, &mut effect);
            }
            RegistrationOperation::Flush => {}
        }
        effect.targets.sort_unstable();
        effect.targets.dedup();
        Ok(effect)
    }

    /// Whether a change takes instances out of answers.
    pub(crate) fn is_withdrawal(&self, operation: &RegistrationOperation) -> bool {
        match operation {
            RegistrationOperation::DeregisterService { .. }
            | RegistrationOperation::Reap { .. }
            | RegistrationOperation::EndReturn { .. } => true,
            RegistrationOperation::SetMaintenance { enable, .. }
            | RegistrationOperation::SetDraining { enable, .. } => *enable,
            RegistrationOperation::RegisterService { definition, .. } => {
                definition.draining && self.service(&definition.effective_id()).is_some_and(|known| !known.draining)
            }
            _ => false,
        }
    }

    /// Check definitions.
    pub(crate) fn specs(&self) -> &CheckSpecs {
        &self.specs
    }

    /// Service by its id.
    pub(crate) fn service(&self, key: &ServiceId) -> Option<&Arc<Service>> {
        self.services.get(key).map(|entry| &entry.service)
    }

    /// Checks of the service with this id.
    pub(crate) fn checks_of(&self, key: &ServiceId) -> impl Iterator<Item = &Arc<Check>> {
        let keys = self.services.get(key).map_or_default(|entry| entry.checks.as_slice());
        keys.iter().filter_map(|key| self.check(key))
    }

    /// Check by its id.
    pub(crate) fn check(&self, key: &CheckId) -> Option<&Arc<Check>> {
        self.checks.get(key).map(|entry| &entry.check)
    }

    /// Ids of all services.
    pub(crate) fn service_keys(&self) -> impl Iterator<Item = &ServiceId> {
        self.services.keys()
    }

    /// Ids of the node checks.
    pub(crate) fn node_check_keys(&self) -> impl Iterator<Item = &CheckId> {
        self.node_checks.iter()
    }

    /// The names of the services that have a token of their own, by that token.
    pub(crate) fn services_by_token(&self) -> BTreeMap<Secret, BTreeSet<String>> {
        let mut services = BTreeMap::<_, BTreeSet<_>>::new();
        for entry in self.services.values().filter(|entry| !entry.token.is_empty()) {
            services.entry(entry.token.as_str().into()).or_default().insert(entry.service.name.to_string());
        }
        services
    }

    /// The name of each service with its token, and with those of its checks.
    pub(crate) fn service_tokens(&self) -> impl Iterator<Item = (&str, &str)> {
        self.services.values().flat_map(|entry| {
            let of_checks = entry.checks.iter().filter_map(|key| self.checks.get(key)).map(|check| &check.spec.token);
            of_checks.chain([&entry.token]).map(|token| (entry.service.name.as_str(), token.as_str()))
        })
    }

    /// Token that a target was registered with, and whether a configuration file declares it; `None` if it is not
    /// registered.
    pub(crate) fn token_of(&self, target: &SyncTarget) -> Option<(String, bool)> {
        match target {
            SyncTarget::Node => None,
            SyncTarget::Service(key) => {
                self.services.get(key).map(|entry| (entry.token.clone(), entry.source == RegistrationSource::Config))
            }
            SyncTarget::Check(key) => {
                let token = self
                    .checks
                    .get(key)
                    .map(|entry| (entry.spec.token.clone(), entry.source == RegistrationSource::Config));
                // The agent makes this check itself, so it writes it with its own token, as it does its node.
                token.filter(|(_, is_from_config)| !(*is_from_config && key == INVALID_DEFINITIONS))
            }
        }
    }

    /// Checks of configuration files whose services are not registered.
    pub(crate) fn waiting_checks(&self) -> &[CheckSpec] {
        &self.waiting_checks
    }

    /// Target with which a check is synchronised: its service, or the check alone.
    pub(crate) fn target_of_check(&self, key: &CheckId) -> Option<SyncTarget> {
        self.check(key).map(|check| target_of(check))
    }

    fn register_service(
        &mut self,
        definition: &ServiceDefinition,
        mut specs: Vec<CheckSpec>,
        source: RegistrationSource,
        replace: bool,
        health: Option<&HealthStatus>,
        effect: &mut OperationEffect,
    ) {
        let former = self.service(&definition.effective_id()).cloned();
        let key = self.put_service(definition, source, effect);
        self.claim_endpoint(&key, former.as_deref(), effect);
        self.resume_maintenance(&key, effect);
        if former.is_none() && definition.has_exec_id() {
            self.inherit_maintenance(&key, &definition.name, effect);
        }
        for spec in &mut specs {
            spec.id = self.own_id(&spec.id, &key);
        }
        if replace {
            let declared: HashSet<CheckId> = specs.iter().map(|spec| spec.id.clone()).collect();
            let old = self.services.get(&key).map_or_default(|entry| entry.checks.clone());
            for check in old.iter().filter(|check| !declared.contains(*check) && !maintenance::is_maintenance_id(check))
            {
                self.remove_check(check, effect);
            }
        }
        if let Some(former) = &former {
            self.redirect_checks(&key, former, &specs, effect);
        }
        for spec in specs {
            let first_result = health.and_then(|health| self.first_result(&spec, source, health));
            self.put_check(spec, source, first_result.as_ref(), effect);
        }
    }

    /// Adds or replaces a service without its checks. Returns its id.
    fn put_service(
        &mut self,
        definition: &ServiceDefinition,
        source: RegistrationSource,
        effect: &mut OperationEffect,
    ) -> ServiceId {
        let definition = &*self.label_further_copy(definition);
        let mut service = from_definition::service(&self.follow_node(definition));
        self.node.locate(&mut service);
        if definition.has_exec_id() {
            service.meta.entry(LABEL_META_KEY.to_owned()).or_insert_with(|| host_label(&self.node.name));
        }
        let key = service.id.clone();
        self.take_reaped(&key);
        let declares_draining = service.draining;
        service.draining |= self.draining.marked.contains_key(&key);
        self.draining.allow_return(&key);
        let old = self.services.get(&key).cloned();
        let declared_tags = service.enable_tag_override.then(|| service.tags.clone());
        match old.as_ref().filter(|old| old.declared_tags.is_some() && old.declared_tags == declared_tags) {
            // Tags that others have set stay until the definition has new ones.
            Some(old) => service.tags.clone_from(&old.service.tags),
            None if declared_tags.is_some() => effect.declared_tags.push((key.clone(), declared_tags.clone())),
            None => {}
        }
        let service = Arc::new(service);
        let unchanged = old.as_ref().is_some_and(|old| {
            old.source == source
                && old.origin == definition.origin
                && old.token == definition.token
                && old.declares_draining == declares_draining
                && *old.service == *service
        });
        effect.targets.push(SyncTarget::Service(key.clone()));
        if unchanged {
            return key;
        }
        if source == RegistrationSource::Api {
            let definition = ServiceDefinition { checks: Vec::new(), ..definition.clone() };
            effect.files.push(FileChange::WriteService(key.clone(), Box::new(StoredService { definition })));
        } else if old.as_ref().is_some_and(|old| old.source == RegistrationSource::Api) {
            effect.files.push(FileChange::RemoveService(key.clone()));
        }
        let snapshot = Arc::make_mut(&mut self.state);
        if let Some(old) = &old {
            snapshot.services.remove(&old.service.id);
        }
        snapshot.services.insert(service.id.clone(), service.clone());
        let (checks, arrival) = old.map_or_default(|old| (old.checks, old.arrival));
        let (origin, token) = (definition.origin.clone(), definition.token.clone());
        let entry = LocalService {
            source,
            origin,
            token,
            service,
            declared_tags,
            declares_draining,
            checks,
            arrival,
            defined_at: self.now,
        };
        self.services.insert(key.clone(), entry);
        self.refresh_checks_of(&key);
        key
    }

    /// Other hosts have the same generated ID, so such an instance is named after its node. A further copy on the node gets a
    /// label of its own, which is stored with it.
    fn label_further_copy<'d>(&self, definition: &'d ServiceDefinition) -> Cow<'d, ServiceDefinition> {
        if !definition.has_exec_id() || definition.meta.contains_key(LABEL_META_KEY) {
            return Cow::Borrowed(definition);
        }
        let (of_node, own) =
            (host_label(&self.node.name), host_label(&format!("{}-{}", self.node.name, definition.id)));
        let is_further = |other: &Service| {
            let label = if other.id == definition.id { &own } else { &of_node };
            other.name == definition.name && other.meta.get(LABEL_META_KEY) == Some(label)
        };
        if !self.services.values().any(|entry| is_further(&entry.service)) {
            return Cow::Borrowed(definition);
        }
        let mut labelled = definition.clone();
        labelled.meta.insert(LABEL_META_KEY.to_owned(), own);
        Cow::Owned(labelled)
    }

    fn remove_service(&mut self, key: &ServiceId, effect: &mut OperationEffect) -> bool {
        self.take_reaped(key);
        self.returned.remove(key);
        let Some(entry) = self.services.get(key).cloned() else {
            return false;
        };
        if let Some(former) = self.expired.iter().position(|(service, _)| service == key) {
            self.expired.remove(former);
        }
        effect.targets.push(SyncTarget::Service(key.clone()));
        if entry.source == RegistrationSource::Api {
            effect.files.push(FileChange::RemoveService(key.clone()));
        }
        let maintenance = self.maintenance_of_leased(&entry);
        for check in &entry.checks {
            // A check that a file declares for a service of the API returns with the service.
            let declared = self
                .checks
                .get(check)
                .filter(|check| entry.source == RegistrationSource::Api && check.source == RegistrationSource::Config);
            self.waiting_checks.extend(
                declared.map(|LocalCheck { spec, .. }| CheckSpec {
                    id: defined_id(&spec.id, key),
                    ..CheckSpec::clone(spec)
                }),
            );
            self.remove_check(check, effect);
        }
        if let Some(mark) = maintenance {
            self.keep_maintenance(mark, effect);
        }
        if entry.declared_tags.is_some() {
            effect.declared_tags.push((key.clone(), None));
        }
        self.draining.remove(key, effect);
        self.leave_endpoint(&entry.service, entry.arrival);
        self.services.remove(key);
        Arc::make_mut(&mut self.state).services.remove(&entry.service.id);
        true
    }

    fn adopt_tags(&mut self, key: &ServiceId, tags: Vec<String>) -> bool {
        let Some(entry) = self.services.get_mut(key) else {
            return false;
        };
        let service = Arc::new(Service { tags, ..(*entry.service).clone() });
        entry.service = service.clone();
        Arc::make_mut(&mut self.state).services.insert(service.id.clone(), service);
        self.refresh_checks_of(key);
        true
    }
}

fn target_of(check: &Check) -> SyncTarget {
    if check.service_id.is_empty() {
        SyncTarget::Check(check.id.clone())
    } else {
        SyncTarget::Service(check.service_id.clone())
    }
}

#[cfg(test)]
mod tests;
