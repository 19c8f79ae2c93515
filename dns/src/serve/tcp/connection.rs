//! One connection over a stream: reads requests, answers all complete ones at once, and writes their responses
//! together.
//!
//! Between polls a connection holds only unfinished data: an incomplete request, and responses the client has not read.
//! All other buffers are in the thread's [`ThreadBuffers`]. Lookups are tasks of their own. Their responses are sent
//! when they are ready, in any order (RFC 7766 6.2.1.1 and 7): clients match them by id.
//!
//! The transport is a [`MessageStream`]: TCP, or [`mod@super::tls`] over it.

use std::{
    cell::RefCell,
    collections::VecDeque,
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::OwnedSemaphorePermit,
    task::JoinSet,
    time::{Instant, Sleep, sleep_until},
};
use usher_dns_core::{client::DnsClient, responder::Responder};
use usher_invariant::DebugUnwrap as _;
use usher_net::dns::frames;

use crate::serve::{
    async_lookup,
    connection_limits::{ConnectionPermit, DRAIN, Eviction, IDLE},
    pipeline::{ClientQuery, PendingLookup, publish_all_counts},
    server_state::DnsServerState,
    zone_transfer,
};

/// Bytes read at once. At most this and one request are buffered.
const READ: usize = 16 << 10;
/// Responses are collected up to this many bytes before they are written. The last one may exceed it.
const BATCH: usize = 32 << 10;
/// Maximum number of concurrent lookups of one connection. At the limit no more requests are read.
const MAX_LOOKUPS: usize = 128;
/// Number of steps in one poll, before other connections have their turn.
const STEPS_PER_POLL: usize = 8;

thread_local! {
    /// Borrowed only within a poll.
    static WORKSPACE: RefCell<ThreadBuffers> = RefCell::new(ThreadBuffers::new());
}

/// The buffers of a thread, used by the connection being polled.
struct ThreadBuffers {
    input: Box<[u8]>,
    reply_buffers: ReplyBuffers,
}

/// Responder and buffers for responses.
struct ReplyBuffers {
    responder: Responder,
    reply: Vec<u8>,
    batch: Vec<u8>,
}

impl ThreadBuffers {
    fn new() -> Self {
        let reply_buffers =
            ReplyBuffers { responder: Responder::new(rand::random()), reply: Vec::new(), batch: Vec::new() };
        Self { input: vec![0; READ].into_boxed_slice(), reply_buffers }
    }
}

/// A stream for DNS messages.
pub(super) trait MessageStream: AsyncRead + AsyncWrite + Unpin {
    /// An upper bound of the bytes accepted by the stream and not sent yet; 0 if all are sent.
    fn unsent(&self) -> usize;
}

impl MessageStream for TcpStream {
    fn unsent(&self) -> usize {
        0
    }
}

/// A client's connection.
pub(super) struct StreamConnection<S> {
    pub(super) stream: S,
    client: DnsClient,
    state: Arc<DnsServerState>,
    permit: ConnectionPermit,
    /// The client sends nothing more. Pending responses are still sent.
    ended: bool,
    /// The server shuts down: only received requests are answered.
    finishing: bool,
    /// Time of the last use: a request was answered, or responses were read.
    last: Instant,
    /// Received bytes not answered yet: waiting requests, and an incomplete one.
    unanswered: Vec<u8>,
    /// Responses to be written. The first `sent` bytes are done.
    unsent: Vec<u8>,
    sent: usize,
    lookups: JoinSet<(Vec<u8>, OwnedSemaphorePermit)>,
    /// Zone transfers in progress, sent one after the other.
    transfers: VecDeque<Box<zone_transfer::ZoneMessages>>,
}

impl<S: MessageStream> StreamConnection<S> {
    pub(super) fn new(stream: S, client: DnsClient, state: Arc<DnsServerState>, permit: ConnectionPermit) -> Self {
        let client = DnsClient { idle_timeout: Some(IDLE), ..client };
        Self {
            stream,
            client,
            state,
            permit,
            ended: false,
            finishing: false,
            last: Instant::now(),
            unanswered: Vec::new(),
            unsent: Vec::new(),
            sent: 0,
            lookups: JoinSet::new(),
            transfers: VecDeque::new(),
        }
    }

    /// Serves the connection until it closes. The error is the reason for closing it early.
    pub(super) async fn run(&mut self) -> io::Result<()> {
        let mut timer = pin!(sleep_until(self.last + IDLE));
        poll_fn(|cx| self.poll(cx, timer.as_mut())).await
    }

    fn poll(&mut self, cx: &mut Context<'_>, mut timer: Pin<&mut Sleep>) -> Poll<io::Result<()>> {
        if !self.finishing
            && let Poll::Ready(eviction) = Pin::new(&mut self.permit.eviction).poll(cx)
        {
            if eviction != Ok(Eviction::Shutdown) {
                return failed(io::ErrorKind::ConnectionAborted, "closed in favour of a new connection");
            }
            self.finishing = true;
            self.last = Instant::now();
            timer.as_mut().reset(self.last + DRAIN);
        }
        if let Poll::Ready(ended) = self.make_progress(cx) {
            return Poll::Ready(ended);
        }
        self.permit.set_last_use(self.last, self.is_busy());
        if !self.permit.buffered.set(self.unanswered.capacity() + self.unsent.capacity() + self.stream.unsent()) {
            return failed(io::ErrorKind::OutOfMemory, "too much data is buffered for slow clients");
        }
        while timer.as_mut().poll(cx).is_ready() {
            let now = Instant::now();
            match self.deadline() {
                Some(end) if end <= now => return failed(io::ErrorKind::TimedOut, "idle timeout"),
                Some(end) => timer.as_mut().reset(end),
                None => timer.as_mut().reset(now + IDLE),
            }
        }
        Poll::Pending
    }

    /// Does everything that is possible now. Ready when the connection is finished.
    fn make_progress(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        for _ in 0..STEPS_PER_POLL {
            ready!(self.send_pending(cx))?;
            if self.lookups.len() >= MAX_LOOKUPS {
                return Poll::Pending;
            }
            if frames::next(&self.unanswered).is_some() {
                WORKSPACE.with_borrow_mut(|workspace| self.answer_pending(cx, &mut workspace.reply_buffers))?;
                continue;
            }
            if !self.ended && WORKSPACE.with_borrow_mut(|workspace| self.receive(cx, workspace))?.is_ready() {
                continue;
            }
            let is_finished = (self.ended || self.finishing) && self.lookups.is_empty() && self.transfers.is_empty();
            return if is_finished { Poll::Ready(Ok(())) } else { Poll::Pending };
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Collects the responses of lookups and writes all pending ones. Ready when nothing is left to write.
    fn send_pending(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            // While the client does not read, the responses of lookups are not collected, and keep their permits.
            while self.unsent.len() < BATCH
                && let Poll::Ready(Some(done)) = self.lookups.poll_join_next(cx)
            {
                match done {
                    Ok((reply, _permit)) => frames::push(&mut self.unsent, &reply),
                    Err(error) => tracing::error!(%error, "a DNS query panicked"),
                }
                self.mark_used();
            }
            while self.unsent.len() < BATCH
                && let Some(zone) = self.transfers.front_mut()
            {
                match zone.next() {
                    Some(message) => frames::push(&mut self.unsent, &message),
                    None => _ = self.transfers.pop_front(),
                }
            }
            let Some(rest) = self.unsent.get(self.sent..).filter(|rest| !rest.is_empty()) else {
                return self.flush(cx);
            };
            self.sent += match ready!(Pin::new(&mut self.stream).poll_write(cx, rest))? {
                0 => return failed(io::ErrorKind::WriteZero, "the connection accepts no data"),
                written => written,
            };
            if self.sent == self.unsent.len() {
                (self.unsent, self.sent) = (Vec::new(), 0);
                self.mark_used();
            }
        }
    }

    /// Flushes the stream.
    fn flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.stream.unsent() > 0 {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            self.mark_used();
        }
        Poll::Ready(Ok(()))
    }

    /// Reads once, and answers the complete requests.
    fn receive(&mut self, cx: &mut Context<'_>, workspace: &mut ThreadBuffers) -> io::Result<Poll<()>> {
        let mut buffer = ReadBuf::new(&mut workspace.input);
        let Poll::Ready(read) = Pin::new(&mut self.stream).poll_read(cx, &mut buffer) else {
            return Ok(Poll::Pending);
        };
        read?;
        let bytes = buffer.filled();
        if bytes.is_empty() {
            self.ended = true;
        } else if self.unanswered.is_empty() {
            let rest = self.answer(cx, bytes, &mut workspace.reply_buffers)?;
            if !rest.is_empty() {
                self.unanswered.extend_from_slice(rest);
                self.mark_used();
            }
        } else {
            self.unanswered.extend_from_slice(bytes);
            self.answer_pending(cx, &mut workspace.reply_buffers)?;
        }
        Ok(Poll::Ready(()))
    }

    /// Answers the complete requests in `unanswered`.
    fn answer_pending(&mut self, cx: &mut Context<'_>, reply_buffers: &mut ReplyBuffers) -> io::Result<()> {
        let mut buffered = std::mem::take(&mut self.unanswered);
        let rest = self.answer(cx, &buffered, reply_buffers)?.len();
        if rest > 0 {
            buffered.drain(..buffered.len() - rest);
            self.unanswered = buffered;
        }
        Ok(())
    }

    /// Answers the requests in `bytes`, and writes as many responses as the stream accepts. Returns the bytes that have
    /// to wait.
    fn answer<'b>(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &'b [u8],
        reply_buffers: &mut ReplyBuffers,
    ) -> io::Result<&'b [u8]> {
        let ReplyBuffers { responder, reply, batch } = reply_buffers;
        let state = &self.state;
        let client = &self.client;
        let snapshot = state.snapshot();
        let context = snapshot.context_for(client);
        snapshot.announce_to(responder);
        let started = Instant::now();
        let mut rest = bytes;
        batch.clear();
        while let Some((request, after)) = frames::next(rest).filter(|_| batch.len() < BATCH) {
            if !context.config.transferable_zones.is_empty()
                && let Some(zone) = zone_transfer::reply(state, request, client)
            {
                match zone {
                    zone_transfer::TransferReply::Zone(zone) => self.transfers.push_back(zone),
                    zone_transfer::TransferReply::Message(message) => frames::push(batch, &message),
                }
                rest = after;
                continue;
            }
            match (ClientQuery { state, packet: request, client }).answer(responder, &context, reply) {
                None if reply.is_empty() => {}
                None => frames::push(batch, reply),
                Some(_) if self.lookups.len() >= MAX_LOOKUPS => break,
                Some(PendingLookup { lookup, permit }) => {
                    let state = state.clone();
                    let packet = request.to_vec();
                    let client = client.clone();
                    self.lookups.spawn(async move {
                        let query = ClientQuery { state: &state, packet: &packet, client: &client };
                        (async_lookup::run(query, lookup).await, permit)
                    });
                }
            }
            rest = after;
        }
        publish_all_counts(state, responder, client.transport, started.into_std());
        drop(snapshot);
        if rest.len() < bytes.len() {
            self.mark_used();
        }
        self.send(cx, batch)?;
        Ok(rest)
    }

    /// Writes as much as the stream accepts, and buffers the rest.
    fn send(&mut self, cx: &mut Context<'_>, batch: &[u8]) -> io::Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        let written = match Pin::new(&mut self.stream).poll_write(cx, batch) {
            Poll::Ready(written) => written?,
            Poll::Pending => 0,
        };
        self.unsent.extend_from_slice(batch.get(written..).debug_unwrap());
        Ok(())
    }

    /// Updates the time of the last use. During a shutdown it stays, because that limits the wait.
    fn mark_used(&mut self) {
        if !self.finishing {
            self.last = Instant::now();
            // Before the response leaves: its client may open another connection, which must not displace this one.
            self.permit.set_last_use(self.last, self.is_busy());
        }
    }

    fn is_busy(&self) -> bool {
        !self.lookups.is_empty() || !self.transfers.is_empty() || self.is_behind()
    }

    /// Whether the client has responses left to read.
    fn is_behind(&self) -> bool {
        !self.unsent.is_empty() || self.stream.unsent() > 0
    }

    /// When the connection times out; `None` while it waits for lookups and not for the client.
    fn deadline(&self) -> Option<Instant> {
        if self.finishing {
            return Some(self.last + DRAIN);
        }
        let waits_for_lookups = !self.lookups.is_empty() && !self.is_behind() && self.unanswered.is_empty();
        let is_at_limit = self.lookups.len() >= MAX_LOOKUPS && !self.is_behind();
        if waits_for_lookups || is_at_limit { None } else { Some(self.last + IDLE) }
    }
}

fn failed<T>(kind: io::ErrorKind, reason: &'static str) -> Poll<io::Result<T>> {
    Poll::Ready(Err(io::Error::new(kind, reason)))
}
