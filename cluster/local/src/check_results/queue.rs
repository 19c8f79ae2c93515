//! Queue of check results for the writer. Only the newest result of each check waits, so that the queue has at most one
//! entry per check, and submitting a result never blocks.
//!
//! ```text
//!   submit ─► unchanged results are dropped ─► waiting ─► taken by the writer ─► published ─► done
//! ```
//!
//! Results bypass the queue of registrations: they are frequent, and need no sync.

use std::{collections::BTreeMap, sync::Arc};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use usher_model::{Check, CheckId, HealthStatus};

use crate::registrations::{CheckResult, RegistrationTable};

/// Results that wait for the writer or are being published.
pub(crate) struct CheckResultQueue {
    records: Arc<ArcSwap<RegistrationTable>>,
    state: Mutex<State>,
    arrived: Notify,
}

#[derive(Default)]
struct State {
    /// Number of results accepted so far, which is the number of the last one.
    last: u64,
    /// Waiting results by check id.
    waiting: BTreeMap<CheckId, CheckResult>,
    /// Results that the writer has taken and not published yet.
    taken: BTreeMap<CheckId, CheckResult>,
}

/// Number of an accepted result, with which its publication is awaited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResultTicket(u64);

/// Receives the number of the last result that was published.
pub(crate) type PublishedNumber = watch::Receiver<u64>;

impl CheckResultQueue {
    pub(crate) fn new(records: Arc<ArcSwap<RegistrationTable>>) -> Self {
        Self { records, state: Mutex::default(), arrived: Notify::new() }
    }

    /// Queues a result of the check with this id; `None` if it changes nothing.
    pub(crate) fn submit(&self, key: &CheckId, result: CheckResult) -> Option<ResultTicket> {
        let mut state = self.state.lock();
        // Waiting results are newer than taken ones, and those are newer than published ones.
        let known = match state.waiting.get(key).or_else(|| state.taken.get(key)) {
            Some(newest) => result.repeats(newest),
            None => self.records.load().check(key).is_some_and(|check| result.is_shown_by(check)),
        };
        if known {
            return None;
        }
        state.last += 1;
        let ticket = ResultTicket(state.last);
        state.waiting.insert(key.clone(), result);
        drop(state);
        self.arrived.notify_one();
        Some(ticket)
    }

    /// Newest status of a check, published or not.
    pub(crate) fn latest_status(&self, key: &CheckId) -> Option<HealthStatus> {
        self.latest(key, |result| result.status.clone(), |check| check.status.clone())
    }

    pub(crate) fn latest_output(&self, key: &CheckId) -> Option<String> {
        self.latest(key, |result| result.output.clone(), |check| check.output.clone())
    }

    fn latest<T>(&self, key: &CheckId, of_result: fn(&CheckResult) -> T, of_check: fn(&Check) -> T) -> Option<T> {
        let state = self.state.lock();
        match state.waiting.get(key).or_else(|| state.taken.get(key)) {
            Some(newest) => Some(of_result(newest)),
            None => self.records.load().check(key).map(|check| of_check(check)),
        }
    }

    /// Waits until there are results to take.
    pub(crate) async fn arrived(&self) {
        self.arrived.notified().await;
    }

    /// Takes all waiting results. Returns them by check id, with the number of the last one.
    pub(crate) fn take(&self) -> (BTreeMap<CheckId, CheckResult>, u64) {
        let mut state = self.state.lock();
        state.taken = std::mem::take(&mut state.waiting);
        (state.taken.clone(), state.last)
    }

    /// Removes the taken results, which are published now.
    pub(crate) fn published(&self) {
        self.state.lock().taken.clear();
    }
}

impl ResultTicket {
    /// Waits until the result is published. An error means that the writer has ended.
    pub(crate) async fn wait(self, mut done: PublishedNumber) -> Result<(), watch::error::RecvError> {
        done.wait_for(|done| *done >= self.0).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use usher_model::{AnyCase, HealthStatus, check::CheckSpec};

    use super::*;
    use crate::{
        RegistrationSource,
        registrations::{RegistrationOperation, ResultChange},
    };

    fn table() -> (Arc<ArcSwap<RegistrationTable>>, Arc<CheckSpec>) {
        let mut records = RegistrationTable::new(&crate::OwnNode::named("n1"));
        let spec = CheckSpec {
            id: "c".into(),
            name: "c".to_owned(),
            ttl: Some(Duration::from_secs(1)),
            ..CheckSpec::default()
        };
        records
            .apply(RegistrationOperation::RegisterCheck { spec: Box::new(spec), source: RegistrationSource::Api })
            .unwrap();
        let spec = records.specs().get(&AnyCase("c")).unwrap().clone();
        (Arc::new(ArcSwap::from_pointee(records)), spec)
    }

    #[test]
    fn unchanged_results_are_dropped() {
        let (records, spec) = table();
        let queue = CheckResultQueue::new(records.clone());
        let submit = |status: HealthStatus, output: &str| {
            queue.submit(&"c".into(), CheckResult::new(&spec, status, output.to_owned())).is_some()
        };
        assert!(!submit(HealthStatus::Critical, ""), "what it began with");
        assert!(submit(HealthStatus::Passing, ""));
        assert!(!submit(HealthStatus::Passing, ""), "while it waits");
        let mut next = RegistrationTable::clone(&records.load());
        let (results, last) = queue.take();
        let changes = next.set_results(results);
        assert_eq!((changes, last), (vec![ResultChange { key: "c".into(), is_urgent: true }], 1));
        assert!(!submit(HealthStatus::Passing, ""), "while it is being published");
        assert!(submit(HealthStatus::Critical, ""), "although that is what is published still");
        records.store(Arc::new(next));
        queue.published();
        let mut next = RegistrationTable::clone(&records.load());
        assert_eq!(next.set_results(queue.take().0).len(), 1);
        assert_eq!(next.check(&"c".into()).unwrap().status, HealthStatus::Critical);
        assert_eq!(queue.latest_status(&"c".into()), Some(HealthStatus::Critical));
    }

    #[test]
    fn the_newest_result_of_the_current_definition_counts() {
        let (records, spec) = table();
        let queue = CheckResultQueue::new(records.clone());
        queue.submit(&"c".into(), CheckResult::new(&spec, HealthStatus::Passing, "a".to_owned()));
        queue.submit(&"c".into(), CheckResult::new(&spec, HealthStatus::Warning, "b".to_owned()));
        let mut next = RegistrationTable::clone(&records.load());
        next.set_results(queue.take().0);
        let check = next.check(&"c".into()).unwrap();
        assert_eq!((check.status.clone(), check.output.as_str()), (HealthStatus::Warning, "b"));
        let other = Arc::new(CheckSpec { notes: "other".to_owned(), ..CheckSpec::clone(&spec) });
        queue.submit(&"c".into(), CheckResult::new(&other, HealthStatus::Passing, "c".to_owned()));
        assert_eq!(next.set_results(queue.take().0), []);
    }
}
