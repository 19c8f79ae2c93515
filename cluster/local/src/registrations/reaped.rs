//! Services that were deregistered because a check was critical for too long. Pure.
//!
//! Programs ask for a few seconds, and rely on Consul's minimum of a minute. So such a service leaves on time, but is kept
//! in memory for the rest of that minute. The definitions of its checks stay in the table, so that they go on running.

use std::{collections::BTreeMap, sync::Arc};

use tokio::time::Instant;
use usher_model::{CheckId, Service, ServiceId, check::CheckSpec};

use super::{
    CheckResult, LocalError, OperationEffect, RegistrationSource, RegistrationTable, UndoRecord, results::same,
};
use crate::lease_check_id;

/// A service that returns if its check recovers.
#[derive(Clone, Debug)]
pub(super) struct ReapedService {
    service: Arc<Service>,
    source: RegistrationSource,
    /// The check that has removed it.
    cause: CheckId,
    /// All its checks, with their results since then.
    results: BTreeMap<CheckId, Option<CheckResult>>,
    until: Instant,
    registration: UndoRecord,
    /// Its mark for draining, with the end of that.
    draining: Option<Option<u64>>,
}

impl RegistrationTable {
    /// The service with this id, if it may return.
    pub(crate) fn reaped_service(&self, id: &ServiceId) -> Option<&Arc<Service>> {
        self.reaped.get(id).map(|reaped| &reaped.service)
    }

    /// Whether a service returns if this check recovers.
    pub(crate) fn has_reaped(&self, spec: &CheckSpec) -> bool {
        self.reaped.get(&spec.service_id).is_some_and(|reaped| reaped.cause == spec.id)
    }

    /// Keeps a result for the return of its service, if that is reaped.
    pub(super) fn keep_for_return(&mut self, result: CheckResult) {
        let reaped = self.reaped.get_mut(&result.spec.service_id);
        if let Some(kept) = reaped.and_then(|reaped| reaped.results.get_mut(&result.spec.id)) {
            *kept = Some(result);
        }
    }

    /// The reaped service that has this check.
    pub(crate) fn reaped_service_with(&self, check: &CheckId) -> Option<&Arc<Service>> {
        if self.reaped.is_empty() { None } else { self.reaped_service(&self.specs.get(check)?.service_id) }
    }

    /// Deregisters the service of a critical check; `false` if the check has recovered. Unless the service has a lease, it
    /// may return before `kept_until`.
    pub(super) fn reap(
        &mut self,
        key: &CheckId,
        spec: &Arc<CheckSpec>,
        kept_until: Option<Instant>,
        effect: &mut OperationEffect,
    ) -> bool {
        let id = &spec.service_id;
        if !self.checks.get(key).is_some_and(|entry| same(&entry.spec, spec) && entry.check.counts_as_critical()) {
            return false;
        }
        let Some(entry) = self.services.get(id) else { return false };
        // A script that is not allowed has no definition here, and must not get one by a return.
        let specs: Option<Vec<_>> = entry.checks.iter().map(|key| self.specs.get(key).cloned()).collect();
        let has_lease = entry.checks.contains(&lease_check_id(id).into());
        let reaped = kept_until.map(|until| ReapedService {
            service: entry.service.clone(),
            source: entry.source,
            cause: key.clone(),
            results: entry.checks.iter().map(|key| (key.clone(), None)).collect(),
            until,
            registration: self.undo_record_of_service(id, &[]),
            draining: self.draining.marked.get(id).copied(),
        });
        self.draining.allow_return(id);
        self.remove_service(id, effect);
        if let (Some(reaped), Some(specs), false) = (reaped, specs, has_lease) {
            self.specs.extend(specs.into_iter().map(|spec| (spec.id.clone(), spec)));
            self.reaped.insert(id.clone(), reaped);
        }
        true
    }

    /// Registers a reaped service again, as it was; `false` if it is gone for good.
    pub(super) fn revive(&mut self, id: &ServiceId, effect: &mut OperationEffect) -> Result<bool, LocalError> {
        let Some(ReapedService { mut registration, source, results, draining, .. }) = self.take_reaped(id) else {
            return Ok(false);
        };
        if source == RegistrationSource::Api {
            // They wait for the service, and a reload may have changed them.
            registration.forget_checks_of_files();
        }
        self.undo(registration, effect);
        self.adopt_waiting_checks(id, effect);
        self.set_results(results.into_iter().filter_map(|(key, result)| Some((key, result?))));
        if let Some(until) = draining {
            self.set_draining(id, true, until, effect)?;
        }
        Ok(true)
    }

    /// Makes the removal of a service final, and stops its checks.
    pub(super) fn take_reaped(&mut self, id: &ServiceId) -> Option<ReapedService> {
        let reaped = self.reaped.remove(id)?;
        for key in reaped.results.keys() {
            self.specs.remove(key);
        }
        Some(reaped)
    }

    /// The same by the id of one of them.
    pub(super) fn forget_reaped_with(&mut self, check: &CheckId) {
        if let Some(service) = self.reaped_service_with(check).cloned() {
            self.take_reaped(&service.id);
        }
    }

    /// The same if its time is over. It may have returned and been reaped again.
    pub(super) fn expire_reaped(&mut self, id: &ServiceId, now: Instant) {
        if self.reaped.get(id).is_some_and(|reaped| reaped.until <= now) {
            self.take_reaped(id);
        }
    }

    /// The same for all services whose definitions a reload replaces.
    pub(super) fn forget_reaped_from(&mut self, is_replaced: impl Fn(RegistrationSource) -> bool) {
        for (id, _) in self.reaped.clone().iter().filter(|(_, reaped)| is_replaced(reaped.source)) {
            self.take_reaped(id);
        }
    }
}
