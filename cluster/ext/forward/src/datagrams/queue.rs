//! Datagrams on their way from the socket of a forward to the task of their session.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use usher_invariant::DebugUnwrap as _;

/// Maximum number of datagrams that wait for one session. Further ones are dropped. It is more than the receive buffer
/// of the forward's socket holds, which may be emptied before the session runs. The queue takes memory only as it fills.
const MAX_QUEUED: usize = 8192;
/// Maximum memory of the datagrams that wait for all sessions of one socket, in bytes. Further ones are dropped.
const MAX_QUEUED_BYTES: usize = 16 << 20;
/// Memory of a queued datagram besides its bytes.
const OVERHEAD_BYTES: usize = 64;

/// The memory that the queues of one socket share.
pub(super) struct QueueBudget(Arc<Semaphore>);

impl QueueBudget {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_QUEUED_BYTES)))
    }
}

type QueuedDatagram = (Vec<u8>, OwnedSemaphorePermit);

pub(super) struct DatagramSender(mpsc::Sender<QueuedDatagram>);

pub(super) struct DatagramReceiver(mpsc::Receiver<QueuedDatagram>);

/// The queue of one session.
pub(super) fn channel() -> (DatagramSender, DatagramReceiver) {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED);
    (DatagramSender(sender), DatagramReceiver(receiver))
}

impl DatagramSender {
    /// Whether the session has ended.
    pub(super) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    /// Returns `false` if there is no room.
    pub(super) fn push(&self, datagram: &[u8], budget: &QueueBudget) -> bool {
        let size = u32::try_from(datagram.len() + OVERHEAD_BYTES).debug_unwrap_or(u32::MAX);
        let memory = budget.0.clone().try_acquire_many_owned(size);
        memory.is_ok_and(|memory| self.0.try_send((datagram.to_vec(), memory)).is_ok())
    }
}

impl DatagramReceiver {
    /// The next datagram; `None` when the forward is closed.
    pub(super) async fn next(&mut self) -> Option<Vec<u8>> {
        self.0.recv().await.map(|(datagram, _memory)| datagram)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_are_limited_in_number_and_together_in_bytes() {
        let budget = QueueBudget::new();
        let fill = |length: usize| {
            let (sender, receiver) = channel();
            ((0..2 * MAX_QUEUED).take_while(|_| sender.push(&vec![0; length], &budget)).count(), receiver)
        };
        assert_eq!(fill(0).0, MAX_QUEUED);
        let (count, receiver) = fill(MAX_QUEUED_BYTES / 4 - OVERHEAD_BYTES);
        assert_eq!((count, fill(0).0), (4, 0));
        drop(receiver);
        assert_eq!(fill(0).0, MAX_QUEUED);
    }
}
