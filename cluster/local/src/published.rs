//! The registrations as readers see them. Check results and withdrawals change them at once, and any other change once it is
//! on disk.
//!
//! ```text
//!   draft ─► changes ─► disk ─► publish
//!                                  ▲
//!   set_result, withdraw ─► readers, and meanwhile kept for the draft
//! ```

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::ArcSwap;
use imbl::OrdMap;
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};
use usher_model::{CheckId, Service, ServiceId};

use super::{
    CheckSpecs, LocalError, LocalState,
    declared_tags::DeclaredTags,
    registrations::{CheckResult, FileChange, OperationEffect, RegistrationOperation, RegistrationTable, ResultChange},
};

pub(crate) struct PublishedTable {
    table: ArcSwap<RegistrationTable>,
    /// Each change of the table holds this lock.
    pending: Mutex<PendingChanges>,
    pub(crate) declared_tags: Arc<DeclaredTags>,
    pub(crate) states: watch::Sender<Arc<LocalState>>,
    /// Results do not change these.
    pub(crate) specs: watch::Sender<CheckSpecs>,
    pub(crate) services: watch::Sender<OrdMap<ServiceId, Arc<Service>>>,
}

/// The changes of files that several operations make, in their order.
pub(crate) type FileChanges = Vec<Vec<FileChange>>;

/// The published changes that the writer does not have.
#[derive(Default)]
struct PendingChanges {
    /// `None` without a draft.
    since_draft: Option<LateChanges>,
    unstored: FileChanges,
}

#[derive(Default)]
struct LateChanges {
    results: BTreeMap<CheckId, CheckResult>,
    withdrawals: Vec<RegistrationOperation>,
}

impl PublishedTable {
    pub(crate) fn new(table: RegistrationTable) -> Self {
        Self {
            states: watch::Sender::new(table.state().clone()),
            specs: watch::Sender::new(table.specs().clone()),
            services: watch::Sender::new(table.state().services.clone()),
            table: ArcSwap::from_pointee(table),
            pending: Mutex::default(),
            declared_tags: Arc::default(),
        }
    }

    pub(crate) fn load(&self) -> Arc<RegistrationTable> {
        self.table.load_full()
    }

    /// Publishes a result, and returns the change that the catalog lacks. Never waits for the disk.
    pub(crate) fn set_result(&self, result: CheckResult) -> Option<ResultChange> {
        if self.table.load().check(&result.spec.id).is_some_and(|check| result.is_shown_by(check)) {
            return None;
        }
        let mut pending = self.pending.lock();
        if let Some(late) = &mut pending.since_draft {
            late.results.insert(result.spec.id.clone(), result.clone());
        }
        let mut next = RegistrationTable::clone(&self.table.load());
        let change = next.set_result(result);
        self.store(next);
        change
    }

    /// Publishes a withdrawal. Its files go with the next draft.
    pub(crate) fn withdraw(&self, operation: RegistrationOperation) -> Result<OperationEffect, LocalError> {
        let mut pending = self.pending.lock();
        let mut next = RegistrationTable::clone(&self.table.load());
        let effect = self.apply_withdrawal(operation.clone(), &mut next, &mut pending.unstored)?;
        if let Some(late) = &mut pending.since_draft {
            late.withdrawals.push(operation);
        }
        self.store(next);
        Ok(effect)
    }

    fn apply_withdrawal(
        &self,
        operation: RegistrationOperation,
        table: &mut RegistrationTable,
        unstored: &mut FileChanges,
    ) -> Result<OperationEffect, LocalError> {
        table.set_time(Instant::now());
        let mut effect = table.apply(operation)?;
        if !effect.files.is_empty() {
            effect.is_ahead_of_disk = true;
            unstored.push(std::mem::take(&mut effect.files));
        }
        self.declared_tags.declare(std::mem::take(&mut effect.declared_tags));
        Ok(effect)
    }

    /// A copy for further changes, and what the disk lacks of it.
    pub(crate) fn draft(&self) -> (RegistrationTable, FileChanges) {
        let mut pending = self.pending.lock();
        pending.since_draft = Some(LateChanges::default());
        (RegistrationTable::clone(&self.table.load()), std::mem::take(&mut pending.unstored))
    }

    /// Ends the draft. It is published with the changes since it was made, or dropped if it is `None`. The disk still lacks
    /// `unstored`.
    pub(crate) fn end_draft(&self, draft: Option<RegistrationTable>, mut unstored: FileChanges) {
        let mut pending = self.pending.lock();
        let late = pending.since_draft.take().unwrap_or_default();
        match draft {
            None => unstored.append(&mut pending.unstored),
            Some(mut draft) => {
                for operation in late.withdrawals {
                    // It fails only if the draft has removed its service.
                    let _is_gone = self.apply_withdrawal(operation, &mut draft, &mut unstored).is_err();
                }
                for result in late.results.into_values() {
                    draft.set_result(result);
                }
                self.store(draft);
            }
        }
        pending.unstored = unstored;
    }

    fn store(&self, next: RegistrationTable) {
        let (state, specs) = (next.state().clone(), next.specs().clone());
        let services = state.services.clone();
        self.table.store(Arc::new(next));
        self.states.send_if_modified(|before| !Arc::ptr_eq(&std::mem::replace(before, state), before));
        self.specs.send_if_modified(|before| !std::mem::replace(before, specs).ptr_eq(before));
        self.services.send_if_modified(|before| !std::mem::replace(before, services).ptr_eq(before));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use usher_model::{HealthStatus, check::CheckSpec};

    use super::*;
    use crate::{OwnNode, RegistrationSource, registrations::RegistrationOperation};

    fn define(table: &mut RegistrationTable, id: &str, seconds: u64) -> Arc<CheckSpec> {
        let spec =
            Box::new(CheckSpec { id: id.into(), ttl: Some(Duration::from_secs(seconds)), ..CheckSpec::default() });
        table.apply(RegistrationOperation::RegisterCheck { spec, source: RegistrationSource::Api }).unwrap();
        table.specs()[&CheckId::from(id)].clone()
    }

    #[test]
    fn a_result_during_a_write_shows_at_once_and_stays_unless_its_check_was_edited() {
        let mut table = RegistrationTable::new(&OwnNode::named("n1"));
        let specs = ["edited", "kept"].map(|id| define(&mut table, id, 1));
        let published = PublishedTable::new(table);
        let statuses = || Vec::from_iter(published.states.borrow().checks.values().map(|check| check.status.clone()));
        let (mut draft, unstored) = published.draft();
        define(&mut draft, "edited", 2);
        for spec in &specs {
            published.set_result(CheckResult::new(spec, HealthStatus::Warning, String::new()));
            let pass = || published.set_result(CheckResult::new(spec, HealthStatus::Passing, String::new()));
            assert_eq!([pass().is_some(), pass().is_some()], [true, false]);
        }
        assert_eq!(statuses(), [HealthStatus::Passing, HealthStatus::Passing]);
        published.end_draft(Some(draft), unstored);
        assert_eq!(statuses(), [HealthStatus::Critical, HealthStatus::Passing]);
    }

    #[test]
    fn a_withdrawal_during_a_write_shows_at_once_and_outlasts_either_outcome() {
        for is_written in [true, false] {
            let published = PublishedTable::new(RegistrationTable::new(&OwnNode::named("n1")));
            let (mut draft, unstored) = published.draft();
            define(&mut draft, "new", 1);
            let (reason, token) = Default::default();
            published
                .withdraw(RegistrationOperation::SetMaintenance { service_id: None, enable: true, reason, token })
                .unwrap();
            let check_count = || published.states.borrow().checks.len();
            assert_eq!(check_count(), 1);
            published.end_draft(is_written.then_some(draft), unstored);
            assert_eq!((check_count(), published.draft().1.len()), (1 + usize::from(is_written), 1));
        }
    }
}
