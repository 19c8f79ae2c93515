//! Receives and sends a thread's datagrams: with io_uring if the kernel supports it, else with `recvmmsg` and
//! `sendmmsg`.

use std::{
    io::{self, PipeReader},
    net::UdpSocket,
    time::Duration,
};

use super::{
    BATCH, DatagramBackend,
    gso::GsoSender,
    mmsg::MmsgBatch,
    peer::DatagramPeer,
    socket::{age, last_arrival},
    uring::UringReceiver,
};

/// Receives batches of datagrams, and replies to them.
pub(super) struct DatagramIo {
    source: ReceiveBackend,
    sender: GsoSender,
    wildcard: bool,
}

enum ReceiveBackend {
    Mmsg(MmsgBatch),
    Uring(Box<UringReceiver>),
}

impl DatagramIo {
    /// Opens the backend if the system supports it, else falls back to `recvmmsg`. Must be called by the thread that
    /// uses it. A wait for datagrams ends only when `shutdown_pipe` has data and [`super::wake`] was called: each
    /// backend needs one of them.
    pub(super) fn open(
        backend: DatagramBackend,
        socket: &UdpSocket,
        shutdown_pipe: &PipeReader,
        wildcard: bool,
    ) -> Self {
        let ring = match backend {
            DatagramBackend::Mmsg | DatagramBackend::Hickory => None,
            DatagramBackend::IoUring => match UringReceiver::new(socket, shutdown_pipe, wildcard) {
                Ok(ring) => Some(ring),
                Err(error) => {
                    tracing::debug!(%error, "io_uring cannot be used for DNS");
                    None
                }
            },
        };
        let backend = if ring.is_some() { "io_uring" } else { "recvmmsg" };
        tracing::debug!(io_uring = ring.is_some(), backend, "serving DNS over UDP");
        let source = ring.map_or_else(
            || ReceiveBackend::Mmsg(MmsgBatch::new(wildcard)),
            |ring| ReceiveBackend::Uring(Box::new(ring)),
        );
        Self { source, sender: GsoSender::new(), wildcard }
    }

    /// The backend in use.
    pub(super) fn backend(&self) -> DatagramBackend {
        match self.source {
            ReceiveBackend::Mmsg(_) => DatagramBackend::Mmsg,
            ReceiveBackend::Uring(_) => DatagramBackend::IoUring,
        }
    }

    /// From now on receives only datagrams that have arrived already.
    pub(super) fn stop_waiting(&mut self) {
        match &mut self.source {
            ReceiveBackend::Mmsg(batch) => batch.stop_waiting(),
            ReceiveBackend::Uring(ring) => ring.stop_waiting(),
        }
    }

    /// Waits for datagrams and receives up to BATCH of them. Returns their number, which may be 0.
    pub(super) fn receive(&mut self, socket: &UdpSocket) -> io::Result<usize> {
        let ring = match &mut self.source {
            ReceiveBackend::Mmsg(batch) => return batch.receive(socket),
            ReceiveBackend::Uring(ring) => ring,
        };
        let received = ring.receive(socket);
        match received {
            Err(error) if ring.is_broken() => {
                tracing::warn!(%error, "io_uring failed, serving DNS without it");
                self.source = ReceiveBackend::Mmsg(MmsgBatch::new(self.wildcard));
                Ok(0)
            }
            received => received,
        }
    }

    /// Breaks the ring.
    #[cfg(test)]
    pub(super) fn fail(&mut self) {
        if let ReceiveBackend::Uring(ring) = &mut self.source {
            ring.fail();
        }
    }

    /// Minimum time that the last `count` datagrams have waited, if more may be queued after them. Zero if none are, or
    /// if it is unknown.
    pub(super) fn queue_delay(&self, socket: &UdpSocket, count: usize) -> Duration {
        match &self.source {
            ReceiveBackend::Mmsg(_) if count < BATCH => Duration::ZERO,
            ReceiveBackend::Mmsg(_) => last_arrival(socket).map(age).unwrap_or_default(),
            ReceiveBackend::Uring(ring) => ring.queue_delay(),
        }
    }

    /// The bytes of datagram `at` of the last batch.
    pub(super) fn packet(&self, at: usize) -> &[u8] {
        match &self.source {
            ReceiveBackend::Mmsg(batch) => batch.packet(at),
            ReceiveBackend::Uring(ring) => ring.packet(at),
        }
    }

    /// The peer of datagram `at`.
    pub(super) fn peer(&self, at: usize) -> Option<&DatagramPeer> {
        match &self.source {
            ReceiveBackend::Mmsg(batch) => batch.peer(at),
            ReceiveBackend::Uring(ring) => ring.peer(at),
        }
    }

    /// Sends replies, each to the peer of the datagram with its index.
    pub(super) fn send<'r>(&mut self, socket: &UdpSocket, replies: impl Iterator<Item = (usize, &'r [u8])>) {
        let Self { source, sender, .. } = self;
        match source {
            ReceiveBackend::Mmsg(batch) => {
                sender.group_replies(replies.filter_map(|(at, reply)| Some((batch.peer(at)?, reply)))).send(socket);
            }
            ReceiveBackend::Uring(ring) => ring.send(socket, sender, replies),
        }
    }
}
