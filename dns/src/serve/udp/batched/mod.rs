//! UDP on Linux, the hot path. Each core and address has its own thread and socket (SO_REUSEPORT), which handles
//! datagrams in batches and writes to no shared memory.
//!
//! ```text
//!   receive a batch ─► load catalog, settings and clock once ─► pipeline, for each request ──► send the replies
//!    mmsg                                                          └─► async_lookup: a task, if a permit is free │
//!                                                         replies of one length to one client are sent together: gso
//! ```
//!
//! **Overload.** The system queues datagrams in order while a thread is busy. If more arrive than can be answered,
//! every query waits as long as the queue is, and all answers are late. So if a batch has others behind it, which
//! indicates a queue, its age is checked. If even its newest query is late, and this persists ([`overload`]), the batch
//! is dropped and counted (`consul.dns.overloaded`), which costs a fraction of answering it. The queue shrinks until
//! its head is in time again. Clients then get answers in time, and the dropped queries would have been answered late
//! anyway. The end of the queue is always answered. The age comes from the system's time of arrival, read once for each
//! batch, so it also covers pauses of the whole process, such as CPU throttling.

mod gso;
mod mmsg;
mod overload;
mod peer;
mod socket;
#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "for tests alone")]
mod tests;
mod trial;

use std::{
    io,
    time::{Duration, Instant},
};

use usher_dns_core::{
    client::{DnsClient, DnsTransport},
    policy::MAX_UDP_REQUEST,
    responder::Responder,
};
use usher_platform::optional_call::{RECVMMSG, SIOCGSTAMPNS};

use self::{gso::GsoSender, mmsg::MmsgBatch, overload::OverloadDetector, peer::DatagramPeer};
pub(super) use self::{
    overload::OverloadLimits,
    socket::{bind, wake},
    trial::is_refused,
};
use super::UdpWorker;
use crate::serve::{
    async_lookup,
    pipeline::{ClientQuery, PendingLookup, publish_counts},
};

/// Receive timeout, after which a thread publishes its counters and sleeps until the next datagram or the stop signal.
/// Shutdown also ends a receive call, but not on every system.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of datagrams received at once.
const BATCH: usize = 64;
/// Maximum number of bytes read of a request.
const MAX_REQUEST: usize = MAX_UDP_REQUEST as usize;
/// Delay after an unexpected receive error.
const ERROR_PAUSE: Duration = Duration::from_millis(50);
/// Reply buffers larger than this are freed after use.
const REPLY_KEPT: usize = 4096;

/// The host refuses `recvmmsg`.
#[derive(Debug)]
pub(super) struct BatchesRefused;

impl UdpWorker {
    /// Answers requests until `stop` is set, and then those that have arrived already.
    pub(super) fn run_batches(&self, limits: OverloadLimits) -> Result<(), BatchesRefused> {
        let mut batch = MmsgBatch::new(self.address.ip().is_unspecified());
        let mut sender = GsoSender::new(&self.socket);
        tracing::debug!(backend = "recvmmsg", "serving DNS over UDP");
        let mut overload = OverloadDetector::new(limits);
        let mut responder = Responder::new(rand::random()).with_rate_shared_by(self.workers);
        let mut replies: Vec<Vec<u8>> = (0..BATCH).map(|_| Vec::new()).collect();
        let mut services_seen = 0;
        let mut end = None;
        while end.is_none_or(|end| Instant::now() < end) {
            if end.is_none() && self.stop.is_set() {
                batch.stop_waiting();
                end = Some(Instant::now() + limits.grace);
            }
            match RECVMMSG.unless_refused(batch.receive(&self.socket)) {
                Ok(Some(0) | None) | Err(_) if end.is_some() => break,
                Ok(None) => return Err(BatchesRefused),
                Ok(Some(count)) if overload.must_drop(self.queue_delay(count), Instant::now) => {
                    self.counters.add_overloaded(count as u64);
                }
                Ok(Some(count)) => {
                    let started = Instant::now();
                    self.answer(&batch, count, &mut responder, &mut replies);
                    let responses = replies.iter().take(count).map(Vec::as_slice).enumerate();
                    let responses = responses.filter(|(_, reply)| !reply.is_empty());
                    sender
                        .group_replies(responses.filter_map(|(at, reply)| Some((batch.peer(at)?, reply))))
                        .send(&self.socket);
                    publish_counts(&self.state, &mut responder, &self.counters, started);
                    self.counters.add_services_if_requested(responder.service_counters(), &mut services_seen);
                }
                Err(error) if is_pause(&error) => {
                    self.counters.add_services(responder.service_counters());
                    if let Some(stop) = self.stop.pipe() {
                        socket::wait_while_idle(&self.socket, stop);
                    }
                }
                Err(error) => {
                    tracing::error!(address = %self.address, %error, "cannot receive DNS requests");
                    std::thread::sleep(ERROR_PAUSE);
                }
            }
        }
        Ok(())
    }

    /// Minimum time that the last `count` datagrams have waited, if more may be queued after them. Otherwise zero.
    fn queue_delay(&self, count: usize) -> Duration {
        if count < BATCH {
            Duration::ZERO
        } else {
            SIOCGSTAMPNS.best_effort(socket::last_arrival(&self.socket)).map_or(Duration::ZERO, socket::age)
        }
    }

    fn answer(&self, batch: &MmsgBatch, count: usize, responder: &mut Responder, replies: &mut [Vec<u8>]) {
        let snapshot = self.state.snapshot();
        snapshot.announce_to(responder);
        for (at, reply) in replies.iter_mut().enumerate().take(count) {
            if reply.capacity() > REPLY_KEPT {
                *reply = Vec::new();
            }
            let client = client_of(batch, at);
            let query = ClientQuery { state: &self.state, packet: batch.packet(at), client: &client };
            if let Some(pending) = query.answer(responder, &snapshot.context_for(&client), reply)
                && let Some(peer) = batch.peer(at)
            {
                self.spawn_lookup(query, *peer, pending);
            }
        }
    }

    /// Starts a task for the lookup.
    fn spawn_lookup(&self, query: ClientQuery<'_>, peer: DatagramPeer, pending: PendingLookup) {
        let state = self.state.clone();
        let socket = self.socket.clone();
        let packet = query.packet.to_vec();
        let client = query.client.clone();
        self.runtime.spawn(async move {
            let PendingLookup { lookup, permit: _permit } = pending;
            // Drop the socket before the permit: shutdown acquires all permits and then expects the sockets to be
            // closed.
            let socket = socket;
            let lookup = async_lookup::run(ClientQuery { state: &state, packet: &packet, client: &client }, lookup);
            let reply = state.ending.run_until_cancelled(lookup).await.unwrap_or_default();
            if !reply.is_empty()
                && let Err(error) = peer.send(&socket, &reply)
            {
                tracing::debug!(%error, client = ?peer.address(), "cannot send a DNS reply");
            }
        });
    }
}

fn client_of(batch: &MmsgBatch, at: usize) -> DnsClient {
    DnsClient { address: batch.peer(at).and_then(DatagramPeer::address), ..DnsClient::by(DnsTransport::Udp) }
}

fn is_pause(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut | io::ErrorKind::Interrupted)
}
