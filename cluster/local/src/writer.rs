//! The only task that stores the registrations: takes the queued requests, tries them on a draft, makes them durable in one
//! batch, publishes the result and replies. After a failed write it probes the disk until that works again.
//!
//! A withdrawal does not wait for it. The writer stores that with its next batch, and keeps trying.

use std::{io, sync::Arc, time::Duration};

use futures_util::future::OptionFuture;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep_until, timeout_at},
};
use tokio_util::sync::CancellationToken;
use usher_platform::{
    conditions::{ConditionKind, ConditionRegistry},
    datadir::is_disk_full,
};

use super::{
    LocalError,
    published::PublishedTable,
    registrations::{OperationEffect, RegistrationOperation, RegistrationTable},
    store::RegistrationStore,
};

/// Requests per batch.
const MAX_BATCH: usize = 256;

/// Requests queued for the writer; further callers wait.
const MAX_REQUESTS: usize = 1024;

/// Pause between a failed write and the next probe of the disk.
const PROBE_PAUSE: Duration = Duration::from_secs(4);

/// Time after which a withdrawal stops waiting for a write.
const STALL_TIME: Duration = Duration::from_secs(3);
const STALLED: &str = "a write of registrations is stalled";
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
    pub(crate) published: Arc<PublishedTable>,
    requests: mpsc::Sender<WriteRequest>,
    disk: watch::Receiver<DiskState>,
}

#[derive(Default)]
struct DiskState {
    /// The start of the write in progress.
    writing_since: Option<Instant>,
    /// The error of the last attempt to store withdrawals.
    failure: Option<String>,
}

impl RegistrationEditor {
    /// An editor of these registrations, and their writer.
    pub(crate) fn new(
        published: Arc<PublishedTable>,
        store: Option<RegistrationStore>,
        conditions: ConditionRegistry,
    ) -> (Self, RegistrationWriter) {
        let (requests, queue) = mpsc::channel(MAX_REQUESTS);
        let disk = watch::Sender::default();
        let editor = Self { published: published.clone(), requests, disk: disk.subscribe() };
        (editor, RegistrationWriter { published, requests: queue, disk, store, conditions })
    }

    /// The current registrations.
    pub(crate) fn load(&self) -> Arc<RegistrationTable> {
        self.published.load()
    }

    /// When this returns, the change is published. Unless it is a withdrawal, it is on disk, too.
    pub(crate) async fn change(&self, operation: RegistrationOperation) -> Result<OperationEffect, LocalError> {
        let (reply, effect) = oneshot::channel();
        if self.load().is_withdrawal(&operation) && !self.requests.is_closed() {
            let effect = self.published.withdraw(operation)?;
            // If the queue is full, the writer has further batches anyway.
            let _is_queued =
                self.requests.try_send(WriteRequest { operation: RegistrationOperation::Flush, reply }).is_ok();
            return Ok(effect);
        }
        self.requests.send(WriteRequest { operation, reply }).await.map_err(|_| LocalError::Stopped)?;
        effect.await.map_err(|_| LocalError::Stopped)?
    }

    /// Waits until the withdrawals so far are on disk, or there is an [`Self::unstored_reason`].
    pub(crate) async fn flush(&self) {
        tokio::select! {
            _ = self.change(RegistrationOperation::Flush) => {}
            () = self.wait_for_stall() => {}
        }
    }

    /// Resolves when a write has taken too long.
    pub(crate) async fn wait_for_stall(&self) {
        let mut disk = self.disk.clone();
        loop {
            let since = disk.borrow_and_update().writing_since;
            let changed = match since {
                Some(since) => timeout_at(since + STALL_TIME, disk.changed()).await,
                None => Ok(disk.changed().await),
            };
            match changed {
                Ok(Ok(())) => {}
                Ok(Err(_stopped)) => std::future::pending().await,
                Err(_elapsed) => return,
            }
        }
    }

    /// The reason why a restart may undo withdrawals.
    pub(crate) fn unstored_reason(&self) -> Option<String> {
        let disk = self.disk.borrow();
        let is_stalled = disk.writing_since.is_some_and(|since| since.elapsed() >= STALL_TIME);
        if is_stalled { Some(STALLED.to_owned()) } else { disk.failure.clone() }
    }
}

/// State of the writer.
pub(crate) struct RegistrationWriter {
    published: Arc<PublishedTable>,
    requests: mpsc::Receiver<WriteRequest>,
    disk: watch::Sender<DiskState>,
    store: Option<RegistrationStore>,
    conditions: ConditionRegistry,
}

impl RegistrationWriter {
    /// Runs until `stop`, and then until all queued requests have a reply.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut batch = Vec::new();
        let mut next_probe = None;
        loop {
            let is_open = !self.requests.is_closed();
            let is_probe = tokio::select! {
                biased;
                _ = self.requests.recv_many(&mut batch, MAX_BATCH) => false,
                Some(()) = OptionFuture::from(next_probe.map(sleep_until)) => true,
                () = stop.cancelled(), if is_open => { self.requests.close(); continue }
            };
            let is_last = batch.is_empty() && !is_probe;
            let mut written = self.apply_batch(&mut batch).await;
            if is_last {
                return;
            }
            if is_probe && written.is_ok() {
                next_probe = None;
                written = self.write(RegistrationStore::probe).await;
            }
            if written.is_err() {
                next_probe = Some(Instant::now() + PROBE_PAUSE);
            }
        }
    }

    /// Replies to each request, and returns the outcome of the write.
    async fn apply_batch(&self, batch: &mut Vec<WriteRequest>) -> io::Result<()> {
        let (mut next, mut unstored) = self.published.draft();
        let mut files = Vec::new();
        let mut declared_tags = Vec::new();
        let mut replies = Vec::with_capacity(batch.len());
        for WriteRequest { operation, reply } in batch.drain(..) {
            next.set_time(Instant::now());
            let mut effect = next.apply(operation);
            if let Ok(effect) = &mut effect {
                files.push(std::mem::take(&mut effect.files));
                declared_tags.append(&mut effect.declared_tags);
            }
            replies.push((reply, effect));
        }
        let needs_disk = !files.iter().all(Vec::is_empty);
        let written = if needs_disk || !unstored.is_empty() {
            let all = unstored.iter().cloned().chain(files).collect();
            self.write(move |store| store.commit(all)).await
        } else {
            Ok(())
        };
        if written.is_ok() {
            unstored.clear();
        }
        let failure = written.as_ref().err().filter(|_| !unstored.is_empty()).map(ToString::to_string);
        self.disk.send_modify(|disk| disk.failure = failure);
        let refusal = written.as_ref().err().filter(|_| needs_disk);
        if refusal.is_none() {
            // Must precede publishing, or a concurrent comparison would overwrite the new tags with the catalog's.
            self.published.declared_tags.declare(declared_tags);
        }
        self.published.end_draft(refusal.is_none().then_some(next), unstored);
        for (reply, effect) in replies {
            let result = match refusal {
                None => effect,
                Some(error) => effect.and(Err(LocalError::Io(io::Error::new(error.kind(), error.to_string())))),
            };
            // Fails only if the caller does not wait.
            let _ = reply.send(result);
        }
        written
    }

    /// Runs `work` if this agent saves registrations, and sets the conditions by its outcome.
    async fn write(&self, work: impl FnOnce(&RegistrationStore) -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let Some(store) = self.store.clone() else { return Ok(()) };
        let under_way = self.conditions.guard(ConditionKind::DiskHung, SUBJECT);
        under_way.set(Some(STALLED.to_owned()));
        self.disk.send_modify(|disk| disk.writing_since = Some(Instant::now()));
        let written = usher_platform::blocking::run(move || work(&store)).await.flatten();
        self.disk.send_modify(|disk| disk.writing_since = None);
        for (kind, is_for_full) in [(ConditionKind::DiskFull, true), (ConditionKind::DiskError, false)] {
            let error = written.as_ref().err().filter(|error| is_disk_full(error) == is_for_full);
            self.conditions.set(kind, SUBJECT, error.map(|error| format!("registrations cannot be stored: {error}")));
        }
        written
    }
}
