//! Writer thread of the log: makes all waiting jobs durable in one commit, then notifies their callers. Jobs that
//! arrive during a commit share the next one, so the disk's speed sets the size of a commit. The thread stops at the
//! first error and never retries: it cannot know whether a failed sync wrote anything.

use std::{io, sync::Arc, time::Instant};

use openraft::storage::IOFlushed;
use tokio::sync::{mpsc, oneshot};

use super::{
    entry_locations::EntryRecord,
    failure::FailureReport,
    shared_log::SharedLog,
    telemetry::ThreadSaturation,
    types::{LogId, TypeConfig},
    wal::{LogChange, Wal, WalBatch},
};

/// Capacity of the job queue; at the limit senders wait.
const QUEUE: usize = 4096;
/// Approximate bytes of entries in one commit; more go into the next.
const COMMIT_BYTES: usize = 4 * 1024 * 1024;

/// A job for the writer.
pub(super) enum WalJob {
    /// Appends entries, in order.
    Append(Vec<EntryRecord>, IOFlushed<TypeConfig>),
    /// Removes the entries from an index on.
    TruncateFrom(u64, oneshot::Sender<io::Result<()>>),
    Vote(Vec<u8>, oneshot::Sender<io::Result<()>>),
    /// Removes the entries up to one. No caller waits for it.
    Purge(LogId),
    /// Saves the committed index, as every commit does. No caller waits for it.
    SaveCommitted,
    /// Writes all earlier jobs and closes the log.
    Close(oneshot::Sender<io::Result<()>>),
}

/// Starts the thread. It ends after `Close`, or when the last sender is dropped.
pub(super) fn start(wal: Wal, log: Arc<SharedLog>, failure: FailureReport) -> io::Result<mpsc::Sender<WalJob>> {
    let (sender, queue) = queue(log, failure);
    let writer = WalWriter { wal, queue, busy: ThreadSaturation::of_the_log() };
    usher_platform::supervisor::spawn_thread("raft-log", move || writer.run())?;
    Ok(sender)
}

/// Creates the job queue: the sender, and the writer's end.
pub(super) fn queue(log: Arc<SharedLog>, failure: FailureReport) -> (mpsc::Sender<WalJob>, WalJobQueue) {
    let (sender, receiver) = mpsc::channel(QUEUE);
    (sender, WalJobQueue { log, failure, receiver })
}

struct WalWriter {
    wal: Wal,
    queue: WalJobQueue,
    busy: ThreadSaturation,
}

/// The writer's end of the job queue, with the parts to notify.
pub(super) struct WalJobQueue {
    pub(super) log: Arc<SharedLog>,
    failure: FailureReport,
    pub(super) receiver: mpsc::Receiver<WalJob>,
}

/// Callers waiting for a commit.
#[derive(Default)]
pub(super) struct CommitWaiters {
    appends: Vec<IOFlushed<TypeConfig>>,
    others: Vec<oneshot::Sender<io::Result<()>>>,
    /// Last index that the commit appends.
    last: Option<u64>,
}

impl WalWriter {
    fn run(mut self) {
        let closing = loop {
            let Some(first) = self.queue.receiver.blocking_recv() else { break None };
            let (batch, waiting, end) = self.queue.next_batch(first);
            if !self.commit(batch, waiting) {
                return self.refuse_all(end);
            }
            if end.is_some() {
                break end;
            }
        };
        // Otherwise the committed index is written with the entries that follow.
        let batch = WalBatch { committed: self.queue.log.cache.committed(), ..WalBatch::default() };
        let closed = self.wal.commit(batch);
        self.wal.close();
        if let Some(done) = closing {
            let _ = done.send(closed);
        }
    }

    /// Commits the batch and notifies the callers. Returns `false` on failure.
    fn commit(&mut self, mut batch: WalBatch, waiting: CommitWaiters) -> bool {
        let begun = Instant::now();
        batch.committed = self.queue.log.cache.committed();
        self.queue.log.disk.mark_writing(true);
        let result = self.wal.commit(batch);
        self.queue.log.disk.mark_writing(false);
        self.busy.record_work(begun);
        self.queue.finish(waiting, &result)
    }

    /// After a failure: writes nothing more and answers every job with the error.
    fn refuse_all(mut self, end: Option<oneshot::Sender<io::Result<()>>>) {
        let refusal = || Err(io::Error::other(self.queue.failure.reason().unwrap_or_default()));
        if let Some(done) = end {
            let _ = done.send(refusal());
        }
        while let Some(job) = self.queue.receiver.blocking_recv() {
            match job {
                WalJob::Append(_, done) => done.io_completed(refusal()),
                WalJob::TruncateFrom(_, done) | WalJob::Vote(_, done) | WalJob::Close(done) => {
                    let _ = done.send(refusal());
                }
                WalJob::Purge(_) | WalJob::SaveCommitted => {}
            }
        }
    }
}

impl WalJobQueue {
    /// Collects `first` and the queued jobs into one batch, up to a `Close`.
    pub(super) fn next_batch(
        &mut self,
        first: WalJob,
    ) -> (WalBatch, CommitWaiters, Option<oneshot::Sender<io::Result<()>>>) {
        let mut batch = WalBatch::default();
        let mut waiting = CommitWaiters::default();
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(job) = next {
            match job {
                WalJob::Append(records, done) => {
                    bytes += records.iter().map(|(_, record)| record.len()).sum::<usize>();
                    waiting.last = records.last().map(|(index, _)| *index).or(waiting.last);
                    waiting.appends.push(done);
                    batch.changes.extend(records.into_iter().map(|(index, record)| LogChange::Append(index, record)));
                }
                WalJob::TruncateFrom(index, done) => {
                    waiting.last = waiting.last.filter(|last| *last < index);
                    waiting.others.push(done);
                    batch.changes.push(LogChange::TruncateFrom(index));
                }
                WalJob::Vote(vote, done) => {
                    waiting.others.push(done);
                    batch.vote = Some(vote);
                }
                WalJob::Purge(upto) => batch.purge = batch.purge.max(Some(upto)),
                WalJob::SaveCommitted => {}
                WalJob::Close(done) => return (batch, waiting, Some(done)),
            }
            next = match bytes < COMMIT_BYTES {
                true => self.receiver.try_recv().ok(),
                false => None,
            };
        }
        (batch, waiting, None)
    }

    /// Notifies the callers of a commit's result. Returns `false` if it failed.
    pub(super) fn finish(&self, waiting: CommitWaiters, result: &io::Result<()>) -> bool {
        match result {
            Ok(()) => {
                if let Some(last) = waiting.last {
                    self.log.cache.mark_flushed(last);
                }
            }
            Err(error) => self.failure.report(&error.to_string()),
        }
        let result = || result.as_ref().map(|_| ()).map_err(|error| io::Error::new(error.kind(), error.to_string()));
        for done in waiting.appends {
            done.io_completed(result());
        }
        for done in waiting.others {
            let _ = done.send(result());
        }
        result().is_ok()
    }
}
