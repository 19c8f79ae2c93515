//! The registrations as readers see them. A check result changes them at once, and any other change once it is on disk.
//!
//! ```text
//!   draft ─► changes ─► disk ─► publish
//!                                  ▲
//!   set_result ─► readers, and meanwhile kept for the draft
//! ```

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::watch;
use usher_model::CheckId;

use super::{
    CheckSpecs, LocalState,
    registrations::{CheckResult, RegistrationTable, ResultChange},
};

pub(crate) struct PublishedTable {
    table: ArcSwap<RegistrationTable>,
    /// The results that the draft lacks, while there is one. Each change of the table holds this lock.
    late_results: Mutex<Option<BTreeMap<CheckId, CheckResult>>>,
    pub(crate) states: watch::Sender<Arc<LocalState>>,
    /// Results do not change these.
    pub(crate) specs: watch::Sender<CheckSpecs>,
}

impl PublishedTable {
    pub(crate) fn new(table: RegistrationTable) -> Self {
        Self {
            states: watch::Sender::new(table.state().clone()),
            specs: watch::Sender::new(table.specs().clone()),
            table: ArcSwap::from_pointee(table),
            late_results: Mutex::default(),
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
        let mut late_results = self.late_results.lock();
        if let Some(results) = &mut *late_results {
            results.insert(result.spec.id.clone(), result.clone());
        }
        let mut next = RegistrationTable::clone(&self.table.load());
        let change = next.set_result(result);
        self.store(next);
        change
    }

    /// A copy for further changes. It replaces an earlier draft.
    pub(crate) fn draft(&self) -> RegistrationTable {
        let mut late_results = self.late_results.lock();
        *late_results = Some(BTreeMap::new());
        RegistrationTable::clone(&self.table.load())
    }

    /// Publishes the last draft, with the results that have arrived since it was made.
    pub(crate) fn publish(&self, mut draft: RegistrationTable) {
        let mut late_results = self.late_results.lock();
        for result in late_results.take().unwrap_or_default().into_values() {
            draft.set_result(result);
        }
        self.store(draft);
    }

    fn store(&self, next: RegistrationTable) {
        let (state, specs) = (next.state().clone(), next.specs().clone());
        self.table.store(Arc::new(next));
        self.states.send_if_modified(|before| !Arc::ptr_eq(&std::mem::replace(before, state), before));
        self.specs.send_if_modified(|before| !std::mem::replace(before, specs).ptr_eq(before));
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
        let mut draft = published.draft();
        define(&mut draft, "edited", 2);
        for spec in &specs {
            published.set_result(CheckResult::new(spec, HealthStatus::Warning, String::new()));
            let pass = || published.set_result(CheckResult::new(spec, HealthStatus::Passing, String::new()));
            assert_eq!([pass().is_some(), pass().is_some()], [true, false]);
        }
        assert_eq!(statuses(), [HealthStatus::Passing, HealthStatus::Passing]);
        published.publish(draft);
        assert_eq!(statuses(), [HealthStatus::Critical, HealthStatus::Passing]);
    }
}
