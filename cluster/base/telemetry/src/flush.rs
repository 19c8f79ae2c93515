//! Waiting for a writer thread, whose reader or disk may have stalled.

use std::{
    sync::mpsc::{SyncSender, TrySendError, sync_channel},
    thread::sleep,
    time::{Duration, Instant},
};

/// Maximum time to wait for a writer.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which a full queue is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The writer has not finished in time, or has ended.
#[derive(Debug, thiserror::Error)]
#[error("the output is blocked for more than {FLUSH_TIMEOUT:?}")]
pub struct FlushTimeout;

/// Queues a `marker`, and waits until the writer has reached it and signalled the sender in it.
pub(crate) fn flush_queue<T>(queue: &SyncSender<T>, marker: fn(SyncSender<()>) -> T) -> Result<(), FlushTimeout> {
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    let (done, reached) = sync_channel(1);
    let mut command = marker(done);
    loop {
        match queue.try_send(command) {
            Ok(()) => break,
            Err(TrySendError::Full(returned)) if Instant::now() < deadline => command = returned,
            Err(_) => return Err(FlushTimeout),
        }
        sleep(RETRY_INTERVAL);
    }
    reached.recv_timeout(deadline.saturating_duration_since(Instant::now())).map_err(|_| FlushTimeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_that_never_reads_is_given_up() {
        let (queue, _unread) = sync_channel(0);
        assert!(flush_queue(&queue, |done| done).is_err());
    }
}
