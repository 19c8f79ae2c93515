//! Services that were deregistered because a check was critical for too long. Pure.
//!
//! Programs ask for a few seconds, and rely on Consul's minimum of a minute. So such a service leaves on time, but is kept
//! in memory for the rest of that minute. The definition of that one check stays in the table, so that it goes on running.

use std::sync::Arc;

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
    check: CheckId,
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

    /// The service that returns if this check recovers.
    pub(crate) fn service_reaped_by(&self, check: &CheckId) -> Option<&Arc<Service>> {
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
        let failing = self.checks.get(key).filter(|entry| same(&entry.spec, spec) && entry.check.counts_as_critical());
        let Some((failing, entry)) = failing.zip(self.services.get(id)) else { return false };
        let running_spec = failing.spec.clone();
        let has_lease = entry.checks.contains(&lease_check_id(id).into());
        let reaped = kept_until.map(|until| ReapedService {
            service: entry.service.clone(),
            source: entry.source,
            check: key.clone(),
            until,
            registration: self.undo_record_of_service(id, &[]),
            draining: self.draining.marked.get(id).copied(),
        });
        self.draining.allow_return(id);
        self.remove_service(id, effect);
        if let (Some(reaped), false) = (reaped, has_lease) {
            self.specs.insert(key.clone(), running_spec);
            self.reaped.insert(id.clone(), reaped);
        }
        true
    }

    /// Registers a reaped service again, as it was; `false` if it is gone for good.
    pub(super) fn revive(&mut self, result: CheckResult, effect: &mut OperationEffect) -> Result<bool, LocalError> {
        let id = &result.spec.service_id.clone();
        let Some(ReapedService { mut registration, source, check, draining, .. }) = self.take_reaped(id) else {
            return Ok(false);
        };
        // Others may have taken the ids of its checks. Those that files declare for a service of the API wait for it.
        registration.retain_checks(|key, of_check| {
            let is_waiting = source == RegistrationSource::Api && of_check == RegistrationSource::Config;
            !is_waiting && !self.checks.contains_key(key)
        });
        self.undo(registration, effect);
        self.adopt_waiting_checks(id, effect);
        self.set_results([(check, result)]);
        if let Some(until) = draining {
            self.set_draining(id, true, until, effect)?;
        }
        Ok(true)
    }

    /// Makes the removal of a service final, and stops its check.
    pub(super) fn take_reaped(&mut self, id: &ServiceId) -> Option<ReapedService> {
        let reaped = self.reaped.remove(id)?;
        self.specs.remove(&reaped.check);
        Some(reaped)
    }

    /// The same by the id of the check.
    pub(super) fn forget_reaped_by(&mut self, check: &CheckId) {
        if let Some(service) = self.service_reaped_by(check).cloned() {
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
