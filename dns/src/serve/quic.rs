//! DNS over QUIC (RFC 9250), with quinn: one task for each connection, and one for each query, which has its own
//! stream.
//!
//! ```text
//!   handshake ─► stream: length, query, end ─► answer_request ─► length, response, end ─► read by the client
//!     └► Retry, if many are in progress
//! ```
//!
//! Connections share the limits of those over TCP. Further limits:
//!
//! | limit | when it is reached |
//! |---|---|
//! | 64 concurrent handshakes with unvalidated addresses | further clients must validate theirs first (Retry) |
//! | 100 concurrent queries per connection | the client waits |
//! | an id other than 0, edns-tcp-keepalive, two queries on a stream, an incomplete query | closed with `DOQ_PROTOCOL_ERROR` |
//! | a query cancelled by its client | no response |
//!
//! Clients cannot migrate to another address, because permissions may depend on it. They have to connect again.
//!
//! Validating an address costs a round trip, so it is demanded only to bound the handshakes that forged addresses can
//! start.

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant as StdInstant},
};

use quinn::{
    AsyncTimer, AsyncUdpSocket, Connection, Endpoint, EndpointConfig, Incoming, RecvStream, Runtime, SendStream,
    ServerConfig, TokioRuntime, TransportConfig, VarInt, crypto::rustls::QuicServerConfig,
};
use rustls::pki_types::CertificateDer;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{JoinError, JoinSet},
    time::{Instant, sleep_until, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use usher_dns_core::{
    client::{DnsClient, DnsTransport},
    policy::CompatMode,
    wire::request::{DnsRequest, RequestVerdict},
};
use usher_net::dns::frames;
use usher_platform::supervisor;

use super::{
    TlsIdentity,
    connection_limits::{BufferedBytes, ConnectionLimiter, ConnectionPermit, DRAIN, Eviction, IDLE},
    quic_socket,
    server_state::DnsServerState,
    single_request,
};

/// Maximum number of concurrent handshakes with clients whose addresses are not validated.
const MAX_UNPROVEN: usize = 64;
/// Maximum number of concurrent queries of one connection.
const MAX_STREAMS: u32 = 100;
/// Maximum number of bytes that quinn buffers for one connection in each direction.
const WINDOW: u32 = 64 << 10;
/// Maximum size of a query with its length, in bytes.
const MAX_FRAME: usize = 2 + 65_535;
/// Maximum number of handshakes waiting to start.
const MAX_INCOMING: usize = 1024;
/// Maximum number of bytes buffered for these.
const MAX_INCOMING_BYTES: u64 = 1 << 20;

/// Error codes for closing connections and streams (RFC 9250 4.3).
const NO_ERROR: VarInt = VarInt::from_u32(0);
const INTERNAL_ERROR: VarInt = VarInt::from_u32(1);
const PROTOCOL_ERROR: VarInt = VarInt::from_u32(2);
const REQUEST_CANCELLED: VarInt = VarInt::from_u32(3);
const EXCESSIVE_LOAD: VarInt = VarInt::from_u32(4);

/// Why the server closes a connection.
#[derive(Clone, Copy, Debug)]
struct QuicClose {
    code: VarInt,
    reason: &'static str,
}

impl QuicClose {
    const MADE_ROOM: Self = Self { code: NO_ERROR, reason: "closed in favour of a new connection" };
    const SILENT: Self = Self { code: NO_ERROR, reason: "idle timeout" };
    const TOO_MANY_CONNECTIONS: Self =
        Self { code: EXCESSIVE_LOAD, reason: "too many DNS connections, and none is idle" };
    const TOO_MUCH_BUFFERED: Self = Self { code: EXCESSIVE_LOAD, reason: "too much data is buffered for slow clients" };
    const NOT_TAKEN: Self = Self { code: EXCESSIVE_LOAD, reason: "the client does not read replies" };

    const fn by_rules(reason: &'static str) -> Self {
        Self { code: PROTOCOL_ERROR, reason }
    }

    /// Closes the connection. Returns the error for the log.
    fn close(self, connection: &Connection) -> io::Error {
        connection.close(self.code, self.reason.as_bytes());
        io::Error::other(self.reason)
    }
}

/// A bound socket that is not served yet.
pub(super) struct BoundQuicSocket {
    socket: UdpSocket,
    config: ServerConfig,
    identity: TlsIdentity,
}

/// Binds a socket for DNS over QUIC.
pub(super) fn bind(address: SocketAddr, identity: &TlsIdentity) -> io::Result<BoundQuicSocket> {
    let config = config(identity)?;
    let socket = usher_platform::net::bind_udp(address)?;
    Ok(BoundQuicSocket { socket: socket.into(), config, identity: identity.clone() })
}

fn config(identity: &TlsIdentity) -> io::Result<ServerConfig> {
    let crypto = QuicServerConfig::try_from(identity.server_config(b"doq")?).map_err(io::Error::other)?;
    let mut transport = TransportConfig::default();
    transport
        .max_concurrent_bidi_streams(MAX_STREAMS.into())
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .datagram_receive_buffer_size(None)
        .stream_receive_window(WINDOW.into())
        .receive_window(WINDOW.into())
        .send_window(WINDOW.into())
        .max_idle_timeout(Some(IDLE.try_into().map_err(io::Error::other)?))
        // A client that waits for a response sends nothing, possibly for longer than the idle timeout.
        .keep_alive_interval(Some(IDLE / 2));
    let mut config = ServerConfig::with_crypto(Arc::new(crypto));
    config
        .transport_config(Arc::new(transport))
        .migration(false)
        .max_incoming(MAX_INCOMING)
        .incoming_buffer_size_total(MAX_INCOMING_BYTES);
    Ok(config)
}

/// The DNS over QUIC server.
pub(super) struct QuicServer {
    state: Arc<DnsServerState>,
    limiter: Arc<ConnectionLimiter>,
    ending: CancellationToken,
    tasks: TaskTracker,
    runtime: QuicRuntime,
}

impl QuicServer {
    /// Creates a server without sockets.
    pub(super) fn new(state: Arc<DnsServerState>, limiter: Arc<ConnectionLimiter>) -> Self {
        let ending = CancellationToken::new();
        let tasks = TaskTracker::new();
        Self { state, limiter, ending, tasks, runtime: QuicRuntime::default() }
    }

    /// Serves a socket.
    pub(super) fn serve(&self, bound: BoundQuicSocket) -> io::Result<()> {
        let BoundQuicSocket { socket, config, identity } = bound;
        let address = socket.local_addr()?;
        let runtime = Arc::new(self.runtime.clone());
        let endpoint = Endpoint::new(EndpointConfig::default(), Some(config), socket, runtime)?;
        let acceptor = QuicAcceptor {
            address,
            state: self.state.clone(),
            limiter: self.limiter.clone(),
            ending: self.ending.clone(),
            identity,
            unproven: Arc::new(Semaphore::new(MAX_UNPROVEN)),
        };
        self.tasks.spawn(supervisor::essential(
            "dns-quic",
            Arc::new(acceptor).accept_connections(endpoint, self.tasks.clone()),
        ));
        Ok(())
    }

    /// Accepts no more connections, without waiting. Existing ones answer what they have received, and close.
    pub(super) fn halt(&self) {
        self.ending.cancel();
        self.limiter.close();
    }

    /// Does the same, and waits until every connection is closed and every port is free.
    pub(super) async fn shutdown(&self) {
        self.halt();
        self.tasks.close();
        self.tasks.wait().await;
        self.runtime.end().await;
    }
}

/// Runs quinn's background tasks. They send and receive until the clients know that their connections are closed.
#[derive(Clone, Debug, Default)]
struct QuicRuntime {
    tasks: TaskTracker,
    cancelled: CancellationToken,
}

impl QuicRuntime {
    /// Waits for the tasks, but not for clients that are gone.
    async fn end(&self) {
        self.tasks.close();
        let _ = timeout(DRAIN, self.tasks.wait()).await;
        self.cancelled.cancel();
        self.tasks.wait().await;
    }
}

impl Runtime for QuicRuntime {
    fn new_timer(&self, at: StdInstant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        self.tasks.spawn(self.cancelled.clone().run_until_cancelled_owned(future));
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        quic_socket::wrap(socket)
    }

    fn now(&self) -> StdInstant {
        TokioRuntime.now()
    }
}

/// Accepts connections on one socket.
struct QuicAcceptor {
    address: SocketAddr,
    state: Arc<DnsServerState>,
    limiter: Arc<ConnectionLimiter>,
    ending: CancellationToken,
    identity: TlsIdentity,
    /// Permits for handshakes with unvalidated addresses.
    unproven: Arc<Semaphore>,
}

impl QuicAcceptor {
    async fn accept_connections(self: Arc<Self>, endpoint: Endpoint, tasks: TaskTracker) {
        while let Some(accepted) = self.ending.run_until_cancelled(endpoint.accept()).await {
            let Some(incoming) = accepted else {
                self.state.report_failed_listener("quic", self.address, &"its socket failed");
                return;
            };
            let unproven = match incoming.remote_address_validated() {
                true => None,
                false => match self.unproven.clone().try_acquire_owned() {
                    Ok(permit) => Some(permit),
                    Err(_) => {
                        // Fails only for addresses that are already validated, and this one is not.
                        let _ = incoming.retry();
                        continue;
                    }
                },
            };
            let acceptor = self.clone();
            tasks.spawn(async move {
                let address = incoming.remote_address();
                if let Err(error) = acceptor.serve(incoming, unproven).await {
                    tracing::debug!(%address, %error, "DNS connection ended");
                }
            });
        }
    }

    /// Serves one connection. The error is the reason for closing it early.
    async fn serve(&self, incoming: Incoming, unproven: Option<OwnedSemaphorePermit>) -> io::Result<()> {
        let address = incoming.remote_address().ip();
        let (connection, permit) = self.handshake(incoming, unproven).await?;
        let chain = connection.peer_identity().and_then(|chain| chain.downcast::<Vec<CertificateDer<'static>>>().ok());
        let client = DnsClient { address: Some(address), ..DnsClient::by(DnsTransport::Quic) };
        let client = self.identity.recognize(client, &chain.unwrap_or_default(), false);
        let mut exchanges = JoinSet::new();
        let result = serve_streams(&connection, &client, &self.state, permit, &mut exchanges).await;
        // Closes the connection before the remaining tasks are dropped, which would end their streams as if they were
        // complete.
        result.map_err(|end| end.close(&connection))?;
        connection.close(NO_ERROR, b"");
        Ok(())
    }

    /// Does the handshake and admits the connection.
    async fn handshake(
        &self,
        incoming: Incoming,
        unproven: Option<OwnedSemaphorePermit>,
    ) -> io::Result<(Connection, ConnectionPermit)> {
        let address = incoming.remote_address().ip();
        let handshake = async { io::Result::Ok(incoming.accept()?.await?) };
        if unproven.is_none() {
            let mut permit =
                self.limiter.admit(address).ok_or_else(|| io::Error::other(QuicClose::TOO_MANY_CONNECTIONS.reason))?;
            return Ok((permit.await_handshake(handshake).await?, permit));
        }
        // A spoofed address must not replace another connection. The handshake validates it first.
        let connection = tokio::select! {
            () = self.ending.cancelled() => return Err(io::ErrorKind::ConnectionAborted.into()),
            opened = timeout(IDLE, handshake) => opened??,
        };
        let permit = self.limiter.admit(address).ok_or_else(|| QuicClose::TOO_MANY_CONNECTIONS.close(&connection))?;
        Ok((connection, permit))
    }
}

/// Answers the client's queries until the connection closes.
async fn serve_streams(
    connection: &Connection,
    client: &DnsClient,
    state: &Arc<DnsServerState>,
    mut permit: ConnectionPermit,
    exchanges: &mut JoinSet<Result<(), QuicClose>>,
) -> Result<(), QuicClose> {
    let mut last = Instant::now();
    // The server shuts down: only received queries are answered.
    let mut finishing = false;
    loop {
        permit.set_last_use(last, !exchanges.is_empty());
        let wait = match (finishing, exchanges.is_empty()) {
            (false, _) => IDLE,
            (true, false) => DRAIN,
            (true, true) => Duration::ZERO,
        };
        tokio::select! {
            biased;
            eviction = &mut permit.eviction, if !finishing => {
                if eviction != Ok(Eviction::Shutdown) {
                    return Err(QuicClose::MADE_ROOM);
                }
                (finishing, last) = (true, Instant::now());
            }
            Some(done) = exchanges.join_next() => {
                done.unwrap_or_else(log_failure)?;
                if !finishing {
                    last = Instant::now();
                }
            }
            stream = connection.accept_bi() => {
                // The client has closed the connection.
                let Ok((sending, receiving)) = stream else { return Ok(()) };
                let state = state.clone();
                let client = client.clone();
                let buffered = permit.buffered.another();
                exchanges.spawn(async move { serve_stream(&state, &client, sending, receiving, buffered).await });
            }
            () = sleep_until(last + wait), if finishing || exchanges.is_empty() => {
                return finishing.ok_or(QuicClose::SILENT);
            }
        }
    }
}

fn log_failure(error: JoinError) -> Result<(), QuicClose> {
    tracing::error!(%error, "a DNS query panicked");
    Ok(())
}

/// Answers the query of one stream. An error closes the connection.
async fn serve_stream(
    state: &Arc<DnsServerState>,
    client: &DnsClient,
    mut sending: SendStream,
    mut receiving: RecvStream,
    mut buffered: BufferedBytes,
) -> Result<(), QuicClose> {
    let answering = async {
        let received = timeout(IDLE, receive(&mut receiving, &mut buffered)).await;
        let received = received.unwrap_or(Err(QuicClose::by_rules("incomplete query")))?;
        let Some(frame) = received else { return Ok(Err(REQUEST_CANCELLED)) };
        let reply = single_request::answer_request(state, parse_query(&frame)?, client).await;
        Ok(reply.ok_or(INTERNAL_ERROR))
    };
    let reply = tokio::select! {
        // The client cancels its query, or is gone. quinn resets the stream, as RFC 9000 3.5 requires.
        _ = sending.stopped() => return Ok(()),
        reply = answering => reply?,
    };
    let reply = match reply {
        Ok(reply) => reply,
        Err(code) => {
            let _ = sending.reset(code);
            return Ok(());
        }
    };
    set_buffered(&mut buffered, reply.len())?;
    let mut frame = Vec::with_capacity(reply.len() + 2);
    frames::push(&mut frame, &reply);
    let sent_to_client = async {
        if sending.write_chunk(frame.into()).await.is_ok() && sending.finish().is_ok() {
            let _ = sending.stopped().await;
        }
    };
    timeout(IDLE, sent_to_client).await.map_err(|_| QuicClose::NOT_TAKEN)
}

fn set_buffered(buffered: &mut BufferedBytes, bytes: usize) -> Result<(), QuicClose> {
    buffered.set(bytes).ok_or(QuicClose::TOO_MUCH_BUFFERED)
}

/// Reads everything the client sends on a stream; `None` if the client resets it.
async fn receive(stream: &mut RecvStream, buffered: &mut BufferedBytes) -> Result<Option<Vec<u8>>, QuicClose> {
    let mut frame = Vec::new();
    loop {
        match stream.read_chunk(MAX_FRAME, true).await {
            Ok(Some(chunk)) => frame.extend_from_slice(&chunk.bytes),
            Ok(None) => return Ok(Some(frame)),
            Err(_) => return Ok(None),
        }
        if frame.len() > MAX_FRAME {
            return Err(QuicClose::by_rules("more data than a query"));
        }
        set_buffered(buffered, frame.capacity())?;
    }
}

/// The query in a frame, if it meets RFC 9250 4.2 and 5.5.2.
fn parse_query(frame: &[u8]) -> Result<&[u8], QuicClose> {
    let Some((message, rest)) = frames::next(frame) else { return Err(QuicClose::by_rules("incomplete query")) };
    let mut request = DnsRequest::default();
    let verdict = request.read(message, CompatMode::Rfc);
    if !rest.is_empty() {
        Err(QuicClose::by_rules("more data than a query"))
    } else if verdict == RequestVerdict::Drop {
        Err(QuicClose::by_rules("no query"))
    } else if request.id != 0 {
        Err(QuicClose::by_rules("the message's id is not 0"))
    } else if request.edns.is_some_and(|edns| edns.keepalive) {
        Err(QuicClose::by_rules("edns-tcp-keepalive is only valid over TCP"))
    } else {
        Ok(message)
    }
}
