//! Client side of one connection to a server: requests with ids, and replies in any order.
//!
//! ```text
//!   request ─► waiting[id] ─► writer ─► socket          socket ─► reader ─► waiting[id] ─► reply
//!                  ▲ removed, and cancelled on the server, when the caller drops the request
//! ```
//!
//! A link exists at once and dials in the background; requests wait until it is connected. It ends when the server
//! closes it or is silent, after some time without requests, or with its last handle. It records which requests it has
//! begun to send: if the link ends, those may or may not have been processed, while the others certainly were not. Does
//! not interpret requests.

use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, BufWriter},
    sync::{Notify, mpsc, oneshot},
    time::{Instant, sleep, sleep_until, timeout},
};
use usher_platform::{net::TcpStream, tasks};

use super::{
    connection::AgentTransport,
    frame::{FrameReader, MemoryBudget, PROGRESS_INTERVAL, RpcFrame, with_write_deadline, write_frame},
    handshake::{self, Handshake},
    keepalive::{LinkActivity, LinkKeepalive, LinkReach},
};

/// Asks the server for a sign of life. Sent by the side that opened the connection.
pub const PING: u8 = 1;
/// Reply to a ping. On a connection for calls it is padded if the ping is.
pub const PONG: u8 = 2;
/// Cancels a request.
pub const CANCEL: u8 = 3;
/// Part of a reply that is too large for one frame. A frame of another kind is the last part.
pub const FRAGMENT: u8 = 4;

/// Body of a ping that fills an Ethernet packet.
pub const PING_PADDING: &[u8] = &[0; 1500];

/// The largest part, in bytes: with its head it fits a TLS record. Frames of other requests may come between two parts.
const MAX_FRAGMENT_BYTES: usize = 16 * 1024 - 64;
/// The largest reply assembled from parts, in bytes.
const MAX_REPLY_BYTES: usize = 1024 * 1024 * 1024;
/// Interval at which a silent link tries to open a new connection.
const REDIAL_INTERVAL: Duration = Duration::from_secs(1);

/// Returns a server's [progress callback](FrameReader::with_progress). A ping waits behind the request that is arriving, so
/// the server replies without it.
pub fn acknowledge_progress<T: From<RpcFrame> + Send + 'static>(
    outbox: mpsc::Sender<T>,
) -> impl FnMut() + Send + Sync + 'static {
    let mut last_sent = Instant::now();
    move || {
        if last_sent.elapsed() >= PROGRESS_INTERVAL {
            last_sent = Instant::now();
            // The frames in a full outbox are signs of life, too.
            let _ = outbox.try_send(RpcFrame::empty(PONG, 0).into());
        }
    }
}

/// Splits a large frame into parts, for peers that accept them.
pub fn into_fragments(mut frame: RpcFrame) -> impl Iterator<Item = RpcFrame> {
    let id = frame.id;
    let mut body = std::mem::take(&mut frame.body);
    let mut last = Some(frame);
    std::iter::from_fn(move || {
        if body.len() > MAX_FRAGMENT_BYTES {
            return Some(RpcFrame::new(FRAGMENT, id, body.split_to(MAX_FRAGMENT_BYTES)));
        }
        let frame = last.take()?;
        Some(RpcFrame { body: std::mem::take(&mut body), ..frame })
    })
}

/// Timeouts and limits of a link.
#[derive(Clone, Copy, Debug)]
pub struct LinkConfig {
    /// Deadline for the connection and its handshake.
    pub dial: Duration,
    /// Time without a sign of life from the server after which it is pinged, unless a request causes that earlier.
    pub ping_after: Duration,
    /// Time without a sign of life from the server after which the link ends.
    pub silence_max: Duration,
    /// Time without a request after which the link ends.
    pub idle: Duration,
    /// The largest reply frame, in bytes.
    pub answer_limit: usize,
}

/// Ends a silent link early if a new connection works, to its server or to another one.
pub struct LinkFailover {
    /// Time after a ping at which new connections are tried.
    pub after: Duration,
    /// Returns a server that can take the place of the given one.
    pub alternative: Box<dyn Fn(SocketAddr) -> Option<SocketAddr> + Send + Sync>,
}

/// The shared state of the links of a pool.
#[derive(Default)]
pub(super) struct LinkGroup {
    pub(super) failover: Option<LinkFailover>,
    pub(super) missed_ping: Notify,
}

/// Reason a request has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct LinkError {
    /// Whether sending had begun.
    pub sent: bool,
    pub reason: String,
}

/// A link to a server. Clones share it; it ends with the last clone.
#[derive(Clone)]
pub struct RpcLink {
    shared: Arc<LinkInner>,
    /// Unbounded: every waiting request has one frame in it, and at most one more to cancel it. The callers limit the
    /// number of requests.
    frames: mpsc::UnboundedSender<OutgoingFrame>,
}

struct LinkInner {
    next_id: AtomicU64,
    state: Mutex<LinkState>,
    activity: LinkActivity,
}

struct LinkState {
    /// Reason the link has ended, if it has.
    ended: Option<String>,
    waiting: HashMap<u64, PendingRequest>,
    last_used: Instant,
    /// The highest id that has had a reply.
    newest_answered: u64,
}

struct PendingRequest {
    sent: bool,
    sink: ReplySink,
    /// Parts received so far of a large reply.
    fragments: BytesMut,
}

/// Receiver of a request's replies.
enum ReplySink {
    /// Takes one reply.
    Once(oneshot::Sender<Result<RpcFrame, LinkError>>),
    /// Takes as many replies as the channel holds. A server that sends more violates the protocol.
    Many(mpsc::Sender<Result<RpcFrame, LinkError>>),
}

struct OutgoingFrame {
    frame: RpcFrame,
    /// Whether it opens a request, which is skipped if the caller has dropped it.
    is_request: bool,
}

impl RpcLink {
    /// Creates a link, which dials in the background.
    pub fn open(
        transport: &AgentTransport,
        address: SocketAddr,
        handshake: Handshake,
        link_config: LinkConfig,
    ) -> Self {
        Self::open_in(Arc::default(), transport, address, handshake, link_config)
    }

    pub(super) fn open_in(
        group: Arc<LinkGroup>,
        transport: &AgentTransport,
        address: SocketAddr,
        handshake: Handshake,
        config: LinkConfig,
    ) -> Self {
        let state = Mutex::new(LinkState {
            ended: None,
            waiting: HashMap::new(),
            last_used: Instant::now(),
            newest_answered: 0,
        });
        let shared = Arc::new(LinkInner { next_id: AtomicU64::new(1), state, activity: LinkActivity::new() });
        let (frames, outgoing) = mpsc::unbounded_channel();
        let task = LinkTask { shared: shared.clone(), group, transport: transport.clone(), address, handshake, config };
        tasks::spawn(async move {
            let reason = match task.run(outgoing).await {
                Ok(reason) => reason.to_owned(),
                Err(error) => error.to_string(),
            };
            task.shared.end(&reason);
        });
        Self { shared, frames }
    }

    /// Whether the link has ended.
    pub fn is_closed(&self) -> bool {
        self.shared.state.lock().ended.is_some()
    }

    /// A link is silent if it outlasts the first attempt of its failover.
    pub(super) fn reach(&self, failover: &LinkFailover) -> LinkReach {
        if self.is_closed() { LinkReach::Unknown } else { self.shared.activity.reach(failover.after + REDIAL_INTERVAL) }
    }

    /// Sends a ping that fills a packet. If the path drops such packets, later requests get no reply.
    pub fn send_large_ping(&self) {
        // If the link has ended, the next request returns the error.
        let _ = self.frames.send(OutgoingFrame { frame: RpcFrame::new(PING, 0, PING_PADDING), is_request: false });
    }

    /// Sends a request with one reply. It is queued when this returns, in the order of the calls.
    pub fn request(&self, kind: u8, body: impl Into<Bytes>) -> PendingReply {
        let (sender, answer) = oneshot::channel();
        let open = self.send_request(kind, body.into(), ReplySink::Once(sender));
        PendingReply { open, answer }
    }

    /// Sends a request with any number of replies, of which at most `window` are buffered.
    pub fn subscribe(&self, kind: u8, body: impl Into<Bytes>, window: usize) -> ReplyStream {
        // One more for the error at the end.
        let (sender, answers) = mpsc::channel(window + 1);
        let open = self.send_request(kind, body.into(), ReplySink::Many(sender));
        ReplyStream { open, answers }
    }

    fn send_request(&self, kind: u8, body: Bytes, sink: ReplySink) -> RequestGuard {
        let id = self.shared.next_id.fetch_add(1, Ordering::Relaxed);
        let mut state = self.shared.state.lock();
        state.last_used = Instant::now();
        match &state.ended {
            Some(reason) => sink.end(LinkError { sent: false, reason: reason.clone() }),
            None => {
                state.waiting.insert(id, PendingRequest { sent: false, sink, fragments: BytesMut::new() });
                // Queued under the lock, so that requests are sent in the order of their ids. Without a receiver the
                // link is about to end.
                let _ = self.frames.send(OutgoingFrame { frame: RpcFrame::new(kind, id, body), is_request: true });
            }
        }
        drop(state);
        RequestGuard { link: self.clone(), id }
    }
}

/// An open request. Dropping it cancels the request.
struct RequestGuard {
    link: RpcLink,
    id: u64,
}

impl RequestGuard {
    fn is_sent(&self) -> bool {
        self.link.shared.state.lock().waiting.get(&self.id).is_none_or(|waiting| waiting.sent)
    }

    fn received_bytes(&self) -> usize {
        self.link.shared.state.lock().waiting.get(&self.id).map_or(0, |waiting| waiting.fragments.len())
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let removed = {
            let mut state = self.link.shared.state.lock();
            state.last_used = Instant::now();
            state.waiting.remove(&self.id)
        };
        if removed.is_some_and(|waiting| waiting.sent) {
            let _ = self.link.frames.send(OutgoingFrame { frame: RpcFrame::empty(CANCEL, self.id), is_request: false });
        }
    }
}

/// A request with one reply.
pub struct PendingReply {
    open: RequestGuard,
    answer: oneshot::Receiver<Result<RpcFrame, LinkError>>,
}

impl PendingReply {
    /// Waits for the reply. Cancel safe.
    pub async fn answer(&mut self) -> Result<RpcFrame, LinkError> {
        match (&mut self.answer).await {
            Ok(answer) => answer,
            Err(_) => Err(LinkError { sent: true, reason: "already answered".to_owned() }),
        }
    }

    /// Whether sending has begun.
    pub fn is_sent(&self) -> bool {
        self.open.is_sent()
    }

    /// The bytes that have arrived of a reply in parts.
    pub fn received_bytes(&self) -> usize {
        self.open.received_bytes()
    }
}

/// A request with a stream of replies.
pub struct ReplyStream {
    open: RequestGuard,
    answers: mpsc::Receiver<Result<RpcFrame, LinkError>>,
}

impl ReplyStream {
    /// Waits for the next reply. Cancel safe.
    pub async fn next(&mut self) -> Result<RpcFrame, LinkError> {
        match self.answers.recv().await {
            Some(answer) => answer,
            None => Err(LinkError { sent: true, reason: "the subscription has ended".to_owned() }),
        }
    }

    /// A reply that is already there.
    pub fn try_next(&mut self) -> Option<Result<RpcFrame, LinkError>> {
        self.answers.try_recv().ok()
    }

    /// Closes the request without cancelling it, after the server's last reply.
    pub fn finish(self) {
        self.open.link.shared.state.lock().waiting.remove(&self.open.id);
    }

    /// Whether sending has begun.
    pub fn is_sent(&self) -> bool {
        self.open.is_sent()
    }

    /// The bytes that have arrived of a reply in parts.
    pub fn received_bytes(&self) -> usize {
        self.open.received_bytes()
    }

    /// Sends another frame with the request's id.
    pub fn send(&self, kind: u8, body: impl Into<Bytes>) {
        let frame = RpcFrame::new(kind, self.open.id, body);
        // If the link has ended, the next read of a reply returns the error.
        let _ = self.open.link.frames.send(OutgoingFrame { frame, is_request: false });
    }
}

impl ReplySink {
    fn end(self, error: LinkError) {
        match self {
            Self::Once(sender) => {
                let _ = sender.send(Err(error));
            }
            // If the channel is full, its end tells the reader.
            Self::Many(sender) => {
                let _ = sender.try_send(Err(error));
            }
        }
    }
}

impl LinkInner {
    /// Marks a request as being sent; `false` if the caller has dropped it.
    fn mark_sent(&self, id: u64) -> bool {
        self.activity.record_request();
        let mut state = self.state.lock();
        state.waiting.get_mut(&id).is_some_and(|waiting| {
            waiting.sent = true;
            true
        })
    }

    /// Passes a reply to the request that waits for it.
    fn deliver_reply(&self, mut frame: RpcFrame) -> io::Result<()> {
        if frame.kind == PONG {
            self.activity.record_response();
            return Ok(());
        }
        let mut state = self.state.lock();
        let id = frame.id;
        // Updates for older requests keep coming when only the way to the server is blocked.
        if id > state.newest_answered {
            state.newest_answered = id;
            self.activity.record_response();
        }
        if let Some(waiting) = state.waiting.get_mut(&id)
            && (frame.kind == FRAGMENT || !waiting.fragments.is_empty())
        {
            waiting.fragments.extend_from_slice(&frame.body);
            if waiting.fragments.len() > MAX_REPLY_BYTES {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a response in parts is too long"));
            }
            if frame.kind != FRAGMENT {
                frame.body = std::mem::take(&mut waiting.fragments).freeze();
            }
        }
        if frame.kind == FRAGMENT {
            return Ok(());
        }
        match state.waiting.get(&id) {
            // Cancelled in the meantime.
            None => Ok(()),
            Some(PendingRequest { sink: ReplySink::Many(sender), .. }) => match sender.try_send(Ok(frame)) {
                Err(mpsc::error::TrySendError::Full(_)) => {
                    Err(io::Error::new(io::ErrorKind::InvalidData, "the server sends more than was requested"))
                }
                _ => Ok(()),
            },
            Some(PendingRequest { sink: ReplySink::Once(_), .. }) => {
                if let Some(PendingRequest { sink: ReplySink::Once(sender), .. }) = state.waiting.remove(&id) {
                    let _ = sender.send(Ok(frame));
                }
                Ok(())
            }
        }
    }

    fn end(&self, reason: &str) {
        let waiting = {
            let mut state = self.state.lock();
            state.ended = Some(reason.to_owned());
            std::mem::take(&mut state.waiting)
        };
        for PendingRequest { sent, sink, .. } in waiting.into_values() {
            sink.end(LinkError { sent, reason: reason.to_owned() });
        }
    }
}

/// The task that owns the connection of a link.
struct LinkTask {
    shared: Arc<LinkInner>,
    group: Arc<LinkGroup>,
    transport: AgentTransport,
    address: SocketAddr,
    handshake: Handshake,
    config: LinkConfig,
}

impl LinkTask {
    /// Dials, and runs reader, writer and liveness checks. Returns the reason the link ended.
    async fn run(&self, outgoing: mpsc::UnboundedReceiver<OutgoingFrame>) -> io::Result<&'static str> {
        let Self { shared, config, .. } = self;
        let stream = handshake::dial(&self.transport, self.address, self.handshake, config.dial).await?;
        let (input, output) = tokio::io::split(stream);
        shared.activity.record_response();
        let keepalive = LinkKeepalive {
            activity: &shared.activity,
            missed_ping: &self.group.missed_ping,
            ping: &Notify::new(),
            ping_after: config.ping_after,
            silence_max: config.silence_max,
        };
        tokio::select! {
            ended = read(shared, input, *config) => ended,
            ended = write(shared, output, outgoing, keepalive.ping) => ended,
            () = keepalive.wait_until_dead(|| self.try_new_connection()) => Ok("no response"),
            () = self.wait_until_idle() => Ok("idle"),
        }
    }

    /// Waits until a failover is due. Returns the time that a new connection takes; `None` if none works.
    async fn try_new_connection(&self) -> Option<Duration> {
        let failover = self.group.failover.as_ref()?;
        sleep(failover.after).await;
        let dial = |server: Option<SocketAddr>| Box::pin(async move { self.measure_dial(server?).await });
        tokio::select! {
            Some(time) = dial(Some(self.address)) => Some(time),
            Some(time) = dial((failover.alternative)(self.address)) => Some(time),
            else => None,
        }
    }

    /// The time that a server takes for a new connection, once the network reaches it; `None` if it refuses the handshake.
    async fn measure_dial(&self, server: SocketAddr) -> Option<Duration> {
        loop {
            // TCP would double its pauses, and so notice the end of an outage late.
            let began = Instant::now();
            if let Ok(Ok(stream)) = timeout(REDIAL_INTERVAL, TcpStream::connect(server)).await {
                handshake::exchange(&self.transport, stream, server, self.handshake).await.ok()?;
                return Some(began.elapsed());
            }
            sleep_until(began + REDIAL_INTERVAL).await;
        }
    }

    async fn wait_until_idle(&self) {
        let mut unused = Duration::ZERO;
        while unused < self.config.idle {
            sleep(self.config.idle - unused).await;
            let state = self.shared.state.lock();
            unused = if state.waiting.is_empty() { state.last_used.elapsed() } else { Duration::ZERO };
        }
    }
}

async fn read<R: AsyncRead + Unpin>(
    shared: &Arc<LinkInner>,
    input: R,
    link_config: LinkConfig,
) -> io::Result<&'static str> {
    // No budget: replies may take the memory that the requests allow.
    let budget = MemoryBudget::of_kib(usize::MAX >> 4);
    let input = BufReader::with_capacity(32 * 1024, input);
    // `LinkKeepalive` limits the silence; this timeout is only longer.
    let idle = link_config.idle.max(link_config.silence_max) * 2;
    let link = shared.clone();
    let mut frames = FrameReader::new(input, link_config.answer_limit, budget, idle)
        .with_progress(move || link.activity.record_response());
    while let Some(incoming) = frames.next().await? {
        shared.deliver_reply(incoming.frame)?;
    }
    Ok("connection closed")
}

async fn write<W: AsyncWrite + Unpin>(
    shared: &LinkInner,
    output: W,
    mut outgoing: mpsc::UnboundedReceiver<OutgoingFrame>,
    ping: &Notify,
) -> io::Result<&'static str> {
    let mut output = BufWriter::with_capacity(32 * 1024, output);
    loop {
        let next_frame = async {
            shared.activity.wait_until_responsive().await;
            outgoing.recv().await
        };
        let mut next = tokio::select! {
            () = ping.notified() => {
                write_frame(&mut output, &RpcFrame::empty(PING, 0)).await?;
                None
            }
            next = next_frame => match next {
                Some(next) => Some(next),
                None => return with_write_deadline(output.shutdown()).await.map(|()| "not needed any more"),
            },
        };
        while let Some(OutgoingFrame { frame, is_request }) = next {
            if !is_request || shared.mark_sent(frame.id) {
                write_frame(&mut output, &frame).await?;
            }
            next = outgoing.try_recv().ok();
        }
        with_write_deadline(output.flush()).await?;
    }
}
