//! DNS over TCP (RFC 7766): one task for each connection, which needs little memory while idle. Also over TLS
//! ([`mod@tls`]) and HTTPS ([`mod@https`]), whose connections share the same limits.
//!
//! ```text
//!   accept ─► connection_limits ─► connection: bytes ─► frames ─► responder, for each request ─► one write for all responses
//!                                                                     └─► async_lookup: a task, whose response follows later
//! ```
//!
//! | subject | limit | when it is reached |
//! |---|---|---|
//! | connections in total, and of one address (IPv6: one /64) | 8,192, 1,024 | the one idle for longest is closed |
//! | the same, if none is idle | | the new one is closed |
//! | no request; an incomplete one; responses not read; a TLS handshake | 10 s each | closed |
//! | concurrent lookups of one connection | 128 | no more is read until one ends |
//! | bytes buffered for slow clients, over all connections | 64 MiB | the connection that needs more is closed |
//! | responses collected for one write | 32 KiB, and the one that exceeds it | further requests are answered after the write |
//! | wait for pending responses at shutdown | 1 s | closed |
//!
//! Clients must expect an idle connection to be closed at any time (RFC 7766 6.2.4), and then open another, while a
//! refused client gets no answer at all. So idle connections make room for new ones. The number of queries on a
//! connection is not limited.
//!
//! Buffers belong to the thread, because thousands of idle connections are common.

mod connection;
mod https;
mod tls;

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use socket2::{SockRef, Socket};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use usher_dns_core::client::{DnsClient, DnsTransport};
use usher_platform::{conditions::ConditionKind, optional_call::TCP_NODELAY, supervisor};

use self::{connection::StreamConnection, tls::TlsHandshaker};
use super::{TlsIdentity, connection_limits::ConnectionLimiter, server_state::DnsServerState};

/// Maximum number of connections the system queues until they are accepted.
const BACKLOG: i32 = 512;
/// Delay after a failed accept, which is usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The server for DNS over TCP, TLS and HTTPS.
pub(super) struct TcpServer {
    state: Arc<DnsServerState>,
    ending: CancellationToken,
    limiter: Arc<ConnectionLimiter>,
    tasks: TaskTracker,
    /// The listeners of plain DNS that still accept connections.
    plain: Mutex<Vec<Weak<TcpListener>>>,
}

/// The protocol of a connection.
#[derive(Clone)]
pub(super) enum StreamProtocol {
    /// Plain DNS over TCP.
    Dns,
    Tls(TlsHandshaker),
    Https(TlsHandshaker),
}

impl StreamProtocol {
    /// DNS over TLS.
    pub(super) fn tls(identity: &TlsIdentity) -> io::Result<Self> {
        TlsHandshaker::new(identity, b"dot").map(Self::Tls)
    }

    /// DNS over HTTPS.
    pub(super) fn https(identity: &TlsIdentity) -> io::Result<Self> {
        TlsHandshaker::new(identity, b"h2").map(Self::Https)
    }
}

/// Binds a listener.
pub(super) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = usher_platform::net::bind_tcp(address, BACKLOG)?;
    socket.set_nonblocking(true)?;
    TcpListener::from_std(socket.into())
}

impl TcpServer {
    /// Creates a server without listeners.
    pub(super) fn new(state: Arc<DnsServerState>, limiter: Arc<ConnectionLimiter>) -> Self {
        Self { state, ending: CancellationToken::new(), limiter, tasks: TaskTracker::new(), plain: Mutex::default() }
    }

    /// Serves a listener.
    pub(super) fn serve(&self, listener: TcpListener, protocol: StreamProtocol) {
        let listener = Arc::new(listener);
        if matches!(protocol, StreamProtocol::Dns) {
            self.plain.lock().push(Arc::downgrade(&listener));
        }
        let acceptor = TcpAcceptor {
            state: self.state.clone(),
            limiter: self.limiter.clone(),
            tasks: self.tasks.clone(),
            protocol,
        };
        self.tasks.spawn(supervisor::essential("dns-tcp", acceptor.accept_connections(listener, self.ending.clone())));
    }

    /// Duplicates the listeners of plain DNS. While a duplicate is open, the system accepts connections.
    pub(super) fn duplicate_plain_listeners(&self) -> io::Result<Vec<Socket>> {
        let listeners = self.plain.lock().iter().filter_map(Weak::upgrade).collect::<Vec<_>>();
        listeners.iter().map(|listener| SockRef::from(&**listener).try_clone()).collect()
    }

    /// Accepts no more connections, without waiting. Existing ones answer what they have received, and close.
    pub(super) fn halt(&self) {
        self.ending.cancel();
        self.limiter.close();
    }

    /// Does the same, and waits until every connection is closed.
    pub(super) async fn shutdown(&self) {
        self.halt();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Accepts connections on one listener.
struct TcpAcceptor {
    state: Arc<DnsServerState>,
    limiter: Arc<ConnectionLimiter>,
    tasks: TaskTracker,
    protocol: StreamProtocol,
}

impl TcpAcceptor {
    async fn accept_connections(self, listener: Arc<TcpListener>, ending: CancellationToken) {
        let subject = listener.local_addr().map_or_default(|address| format!("tcp {address}"));
        let down = self.state.conditions().guard(ConditionKind::ListenerDown, &subject);
        let mut has_failed = false;
        loop {
            let accepted = tokio::select! {
                biased;
                () = ending.cancelled() => return,
                accepted = listener.accept() => accepted,
                // Without a free descriptor, `accept` fails even if no client waits. If it blocks, it works again.
                () = tokio::time::sleep(ACCEPT_PAUSE), if has_failed => {
                    has_failed = false;
                    down.set(None);
                    continue;
                }
            };
            if std::mem::replace(&mut has_failed, accepted.is_err()) {
                down.set(accepted.as_ref().err().map(|error| format!("{subject}: {error}")));
            }
            match accepted {
                Ok((stream, address)) => self.serve_connection(stream, address),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a DNS connection");
                    ending.run_until_cancelled(tokio::time::sleep(ACCEPT_PAUSE)).await;
                }
            }
        }
    }

    fn serve_connection(&self, stream: TcpStream, address: SocketAddr) {
        let Some(permit) = self.limiter.admit(address.ip()) else {
            tracing::debug!(%address, "too many DNS connections, and none is idle");
            return;
        };
        // Responses are already written together, so delaying them gains nothing. If this fails, the connection is only
        // slower.
        TCP_NODELAY.best_effort(stream.set_nodelay(true));
        let state = self.state.clone();
        let protocol = self.protocol.clone();
        let client = move |transport| DnsClient { address: Some(address.ip()), ..DnsClient::by(transport) };
        self.tasks.spawn(async move {
            let result = match protocol {
                StreamProtocol::Dns => {
                    StreamConnection::new(stream, client(DnsTransport::Tcp), state, permit).run().await
                }
                // Boxed, so that the many plain connections do not have the size of these futures.
                StreamProtocol::Tls(handshaker) => {
                    Box::pin(tls::serve(stream, client(DnsTransport::Tls), &handshaker, state, permit)).await
                }
                StreamProtocol::Https(handshaker) => {
                    Box::pin(https::serve(stream, client(DnsTransport::Https), &handshaker, &state, permit)).await
                }
            };
            if let Err(error) = result {
                tracing::debug!(%address, %error, "DNS connection ended");
            }
        });
    }
}
