//! The only task that changes the registrations: takes the queued requests, tries them on a clone, makes them durable
//! in one batch, publishes the result and replies. Check results do not wait for the disk: they are published during a
//! write, too. After a failed write it probes the disk until that works again.

use std::{collections::BTreeMap, io, pin::pin, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use futures_util::future::OptionFuture;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;
use usher_model::CheckId;
use usher_platform::{
    conditions::{ConditionKind, ConditionRegistry},
    datadir::is_disk_full,
};

use super::{
    CheckSpecs, LocalError, LocalState,
    check_results::{queue::CheckResultQueue, schedule::CheckSchedule},
    declared_tags::DeclaredTags,
    registrations::{CheckResult, OperationEffect, RegistrationOperation, RegistrationTable},
    store::RegistrationStore,
};

/// Requests per batch.
const MAX_BATCH: usize = 256;

/// Requests queued for the writer; further callers wait.
const MAX_REQUESTS: usize = 1024;

/// Pause between a failed write and the next probe of the disk.
const PROBE_PAUSE: Duration = Duration::from_secs(4);

/// Subject of the writer's conditions.
const SUBJECT: &str = "registrations";

/// A change, and the channel for its effect.
struct WriteRequest {
    operation: RegistrationOperation,
    reply: oneshot::Sender<Result<OperationEffect, LocalError>>,
}

/// Reads the registrations, and has the writer change them. Clones share them.
#[derive(Clone)]
pub(crate) struct RegistrationEditor {
    records: Arc<ArcSwap<RegistrationTable>>,
    requests: mpsc::Sender<WriteRequest>,
}

/// The queue of the requests for the writer.
pub(crate) struct WriteRequests(mpsc::Receiver<WriteRequest>);

impl RegistrationEditor {
    /// An editor of these registrations, and the queue for their writer.
    pub(crate) fn new(records: Arc<ArcSwap<RegistrationTable>>) -> (Self, WriteRequests) {
        let (requests, queue) = mpsc::channel(MAX_REQUESTS);
        (Self { records, requests }, WriteRequests(queue))
    }

    /// The current registrations.
    pub(crate) fn load(&self) -> Arc<RegistrationTable> {
        self.records.load_full()
    }

    /// Sends a change to the writer. When this returns, it is on disk and published.
    pub(crate) async fn change(&self, operation: RegistrationOperation) -> Result<OperationEffect, LocalError> {
        let (reply, effect) = oneshot::channel();
        self.requests.send(WriteRequest { operation, reply }).await.map_err(|_| LocalError::Stopped)?;
        effect.await.map_err(|_| LocalError::Stopped)?
    }
}

/// State of the writer.
pub(crate) struct RegistrationWriter {
    pub(crate) records: Arc<ArcSwap<RegistrationTable>>,
    pub(crate) states: watch::Sender<Arc<LocalState>>,
    pub(crate) specs: watch::Sender<CheckSpecs>,
    pub(crate) results: Arc<CheckResultQueue>,
    /// The number of the last result that was published.
    pub(crate) published_results: watch::Sender<u64>,
    pub(crate) check_schedule: Arc<CheckSchedule>,
    pub(crate) declared_tags: Arc<DeclaredTags>,
    pub(crate) store: Option<RegistrationStore>,
    pub(crate) conditions: ConditionRegistry,
}

impl RegistrationWriter {
    /// Runs until `stop`, and then until all queued requests have a reply.
    pub(crate) async fn run(self, WriteRequests(mut requests): WriteRequests, stop: CancellationToken) {
        let mut batch = Vec::new();
        let mut next_probe = None;
        loop {
            tokio::select! {
                biased;
                received = requests.recv_many(&mut batch, MAX_BATCH) => if received == 0 { return },
                Some(()) = OptionFuture::from(next_probe.map(sleep_until)) => {
                    let probed = self.write(RegistrationStore::probe, drop).await;
                    next_probe = probed.is_err().then(|| Instant::now() + PROBE_PAUSE);
                    continue;
                }
                () = self.results.arrived() => {}
                () = stop.cancelled(), if !requests.is_closed() => { requests.close(); continue }
            }
            if self.apply_batch(&mut batch).await.is_err() {
                next_probe = Some(Instant::now() + PROBE_PAUSE);
            }
        }
    }

    /// Replies to each request, and returns the outcome of the write.
    async fn apply_batch(&self, batch: &mut Vec<WriteRequest>) -> io::Result<()> {
        let mut next = RegistrationTable::clone(&self.records.load());
        let mut files = Vec::new();
        let mut declared_tags = Vec::new();
        let mut replies = Vec::with_capacity(batch.len());
        for WriteRequest { operation, reply } in batch.drain(..) {
            next.set_time(tokio::time::Instant::now());
            let mut effect = next.apply(operation);
            if let Ok(effect) = &mut effect {
                files.push(std::mem::take(&mut effect.files));
                declared_tags.append(&mut effect.declared_tags);
            }
            replies.push((reply, effect));
        }
        let written = match files.iter().all(Vec::is_empty) {
            true => Ok(()),
            false => self.write(move |store| store.commit(files), |results| _ = next.set_results(results)).await,
        };
        match written {
            // Must precede publishing, or a concurrent comparison would overwrite the new tags with the catalog's.
            Ok(()) => self.declared_tags.declare(declared_tags),
            Err(_) => next = RegistrationTable::clone(&self.records.load()),
        }
        self.publish(next);
        for (reply, effect) in replies {
            let result = match &written {
                Ok(()) => effect,
                Err(error) => effect.and(Err(LocalError::Io(io::Error::new(error.kind(), error.to_string())))),
            };
            // Fails only if the caller was cancelled.
            let _ = reply.send(result);
        }
        written
    }

    /// Publishes the table, with all results that have arrived until now. Returns these results.
    fn publish(&self, mut next: RegistrationTable) -> BTreeMap<CheckId, CheckResult> {
        let (results, last) = self.results.take();
        let changes = next.set_results(results.clone());
        let state = next.state().clone();
        let specs = next.specs().clone();
        self.records.store(Arc::new(next));
        self.results.published();
        self.states.send_if_modified(|before| {
            let differs = !Arc::ptr_eq(before, &state);
            *before = state;
            differs
        });
        self.specs.send_if_modified(|before| {
            let differs = !before.ptr_eq(&specs);
            *before = specs;
            differs
        });
        self.check_schedule.add(changes);
        self.published_results.send_replace(last);
        results
    }

    /// Runs `work` if this agent saves registrations, and sets the conditions by its outcome. Results that arrive
    /// meanwhile are published, and passed to `on_results`.
    async fn write(
        &self,
        work: impl FnOnce(&RegistrationStore) -> io::Result<()> + Send + 'static,
        mut on_results: impl FnMut(BTreeMap<CheckId, CheckResult>),
    ) -> io::Result<()> {
        let Some(store) = self.store.clone() else { return Ok(()) };
        let under_way = self.conditions.guard(ConditionKind::DiskHung, SUBJECT);
        under_way.set(Some("a write of registrations is stalled".to_owned()));
        let mut writing = pin!(usher_platform::blocking::run(move || work(&store)));
        let written = loop {
            tokio::select! {
                biased;
                written = &mut writing => break written?,
                () = self.results.arrived() => on_results(self.publish(RegistrationTable::clone(&self.records.load()))),
            }
        };
        for (kind, is_for_full) in [(ConditionKind::DiskFull, true), (ConditionKind::DiskError, false)] {
            let error = written.as_ref().err().filter(|error| is_disk_full(error) == is_for_full);
            self.conditions.set(kind, SUBJECT, error.map(|error| format!("registrations cannot be stored: {error}")));
        }
        written
    }
}
