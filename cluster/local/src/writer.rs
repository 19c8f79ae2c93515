//! The only task that changes the registrations: takes the queued requests, tries them on a draft, makes them durable
//! in one batch, publishes the result and replies. After a failed write it probes the disk until that works again.

use std::{io, sync::Arc, time::Duration};

use futures_util::future::OptionFuture;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;
use usher_platform::{
    conditions::{ConditionKind, ConditionRegistry},
    datadir::is_disk_full,
};

use super::{
    LocalError,
    declared_tags::DeclaredTags,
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
}

/// The queue of the requests for the writer.
pub(crate) struct WriteRequests(mpsc::Receiver<WriteRequest>);

impl RegistrationEditor {
    /// An editor of these registrations, and the queue for their writer.
    pub(crate) fn new(published: Arc<PublishedTable>) -> (Self, WriteRequests) {
        let (requests, queue) = mpsc::channel(MAX_REQUESTS);
        (Self { published, requests }, WriteRequests(queue))
    }

    /// The current registrations.
    pub(crate) fn load(&self) -> Arc<RegistrationTable> {
        self.published.load()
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
    pub(crate) published: Arc<PublishedTable>,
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
                    let probed = self.write(RegistrationStore::probe).await;
                    next_probe = probed.is_err().then(|| Instant::now() + PROBE_PAUSE);
                    continue;
                }
                () = stop.cancelled(), if !requests.is_closed() => { requests.close(); continue }
            }
            if self.apply_batch(&mut batch).await.is_err() {
                next_probe = Some(Instant::now() + PROBE_PAUSE);
            }
        }
    }

    /// Replies to each request, and returns the outcome of the write.
    async fn apply_batch(&self, batch: &mut Vec<WriteRequest>) -> io::Result<()> {
        let mut next = self.published.draft();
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
            false => self.write(move |store| store.commit(files)).await,
        };
        if written.is_ok() {
            // Must precede publishing, or a concurrent comparison would overwrite the new tags with the catalog's.
            self.declared_tags.declare(declared_tags);
            self.published.publish(next);
        }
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

    /// Runs `work` if this agent saves registrations, and sets the conditions by its outcome.
    async fn write(&self, work: impl FnOnce(&RegistrationStore) -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let Some(store) = self.store.clone() else { return Ok(()) };
        let under_way = self.conditions.guard(ConditionKind::DiskHung, SUBJECT);
        under_way.set(Some("a write of registrations is stalled".to_owned()));
        let written = usher_platform::blocking::run(move || work(&store)).await?;
        for (kind, is_for_full) in [(ConditionKind::DiskFull, true), (ConditionKind::DiskError, false)] {
            let error = written.as_ref().err().filter(|error| is_disk_full(error) == is_for_full);
            self.conditions.set(kind, SUBJECT, error.map(|error| format!("registrations cannot be stored: {error}")));
        }
        written
    }
}
