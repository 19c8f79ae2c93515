//! Listeners and connections of the HTTP API.
//!
//! Each connection is a task with small buffers: ten thousand clients with blocking queries are normal.
//! [`crate::limits`] bounds the resources of each client; a connection that is idle, or whose client does not
//! read its response, is closed. `tls` does the handshake before HTTP. `http2` and `idle_tracker` serve connections with
//! concurrent requests.

mod connection;
pub mod dispatch;
mod http2;
mod idle_tracker;
pub(crate) mod origin_check;
pub(crate) mod request_line_repair;
mod socket;
mod tls;
mod unread_body;
pub(crate) mod write_timeout;

use std::{
    collections::HashMap,
    net::IpAddr,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::future::BoxFuture;
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::graceful::GracefulConnection,
};
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use usher_cluster::agent::ServerPort;
use usher_net::tls::TlsConfigurator;
use usher_platform::{
    net::local::{LocalListener, LocalStream},
    optional_call::{SO_KEEPALIVE, TCP_NODELAY},
    process::open_file_limit,
    supervisor,
    tasks::TaskSet,
};
use usher_telemetry::{audit::AuditEvent, metrics::UPKEEP_INTERVAL};

pub use self::tls::PROTOCOLS as TLS_PROTOCOLS;
use self::{
    connection::ClientConnection,
    dispatch::{CacheMissTracker, ForwardedRequestHandler},
    request_line_repair::RequestLineRepair,
    socket::{ClientSocket, NoHalfClose, SharedSocket},
    write_timeout::WriteTimeoutStream,
};
use crate::{
    limits::{GRACE, MAX_CONNECTIONS_PER_CLIENT, MAX_FIELDS, MAX_LOCAL_CONNECTIONS, TCP_KEEPALIVE},
    reply::RequestSource,
    routed_api::RoutedApi,
};

/// A listening socket.
#[derive(Debug)]
pub enum ListenSocket {
    /// On the network.
    Tcp(TcpListener),
    /// On this host.
    Unix(LocalListener),
}

/// A listener of the API.
#[derive(Debug)]
pub struct HttpListener {
    pub socket: ListenSocket,
    /// TLS settings; `None` for plain HTTP.
    pub tls: Option<TlsConfigurator>,
}

impl From<ListenSocket> for HttpListener {
    fn from(listener: ListenSocket) -> Self {
        Self { socket: listener, tls: None }
    }
}

/// Response to a client with too many connections. Clients match Consul's text.
const TOO_MANY: &[u8] = b"HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain\r\nConnection: close\r\n\
    Content-Length: 81\r\n\r\nYour IP is issuing too many concurrent connections, please rate limit your calls\n";

/// Pause before accepting again after an error, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves clients, and requests forwarded by other agents, until `shutdown`. Then ends blocking queries with their
/// current result, finishes all other requests, and returns.
pub fn serve(
    listeners: Vec<HttpListener>,
    server_port: ServerPort,
    api: Arc<RoutedApi>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    server_port.serve(Arc::new(ForwardedRequestHandler::new(&api, &shutdown)));
    Box::pin(async move {
        let server = HttpServer::new(api, shutdown.clone());
        let accepting = TaskSet::default();
        let connections = TaskSet::default();
        for listener in listeners {
            accepting.spawn(supervisor::essential("http", accept(Arc::clone(&server), listener, connections.clone())));
        }
        accepting.spawn(supervisor::restarting("http-upkeep", Arc::clone(&server), run_upkeep));
        shutdown.cancelled().await;
        accepting.close();
        accepting.wait().await;
        connections.close();
        if tokio::time::timeout(GRACE, connections.wait()).await.is_err() {
            tracing::warn!(connections = connections.left(), "connections were not closed in time");
        }
    })
}

/// Serves a client of a simulation. As over TLS, its request is dropped when it closes the connection.
#[cfg(feature = "simulation")]
pub async fn serve_stream(api: Arc<RoutedApi>, stream: tokio::io::DuplexStream) {
    let server = HttpServer::new(Arc::clone(&api), api.stopping.clone());
    let connection = ClientConnection::new(&server, RequestSource::Unix, NoHalfClose);
    let service = service_fn(|request| Arc::clone(&connection).respond(request));
    server.drive(server.http1().serve_connection(TokioIo::new(stream), service)).await;
}

/// State shared by all connections.
struct HttpServer {
    api: Arc<RoutedApi>,
    cache_misses: CacheMissTracker,
    shutdown: CancellationToken,
    clients: Arc<ConnectionCounts>,
    /// Those of their connections that a blocking query occupies.
    watches: Arc<ConnectionCounts>,
}

async fn run_upkeep(server: Arc<HttpServer>) {
    let mut ticks = tokio::time::interval(UPKEEP_INTERVAL);
    while server.shutdown.run_until_cancelled(ticks.tick()).await.is_some() {
        server.api.metrics.upkeep();
        server.api.shared_replies.sweep();
    }
}

async fn accept(server: Arc<HttpServer>, http_listener: HttpListener, connections: TaskSet) {
    let HttpListener { socket: listener, tls } = http_listener;
    let shutdown = server.shutdown.clone();
    loop {
        let accepted = match &listener {
            ListenSocket::Tcp(listener) => shutdown.run_until_cancelled(next_tcp(listener)).await,
            ListenSocket::Unix(listener) => shutdown.run_until_cancelled(next_unix(listener)).await,
        };
        match accepted {
            None => return,
            Some(Ok((stream, peer))) => admit(&server, stream, tls.as_ref(), peer, &connections),
            Some(Err(error)) => {
                tracing::error!(error = %error, "cannot accept a connection");
                shutdown.run_until_cancelled(tokio::time::sleep(ACCEPT_PAUSE)).await;
            }
        }
    }
}

/// An accepted connection.
enum ClientStream {
    Tcp(TcpStream),
    Unix(LocalStream),
}

impl ClientStream {
    /// Whether the client, which has this address, is on this host.
    fn is_local(&self, client: Option<IpAddr>) -> bool {
        let Self::Tcp(stream) = self else { return true };
        let is_own = |client| stream.local_addr().is_ok_and(|own| own.ip().to_canonical() == client);
        client.is_some_and(|client| client.is_loopback() || is_own(client))
    }
}

/// The limit of connections from one address. A configured limit applies to all; by default programs on this host may
/// have more, up to half of the files that the agent may open.
fn connection_limit(configured: usize, is_local: bool) -> usize {
    if configured != MAX_CONNECTIONS_PER_CLIENT || !is_local {
        return configured;
    }
    let files = open_file_limit().and_then(|files| usize::try_from(files / 2).ok());
    files.map_or(MAX_LOCAL_CONNECTIONS, |files| files.clamp(MAX_CONNECTIONS_PER_CLIENT, MAX_LOCAL_CONNECTIONS))
}

async fn next_tcp(listener: &TcpListener) -> std::io::Result<(ClientStream, RequestSource)> {
    let (stream, address) = listener.accept().await?;
    TCP_NODELAY.best_effort(stream.set_nodelay(true));
    let keepalive = TcpKeepalive::new().with_time(TCP_KEEPALIVE).with_interval(TCP_KEEPALIVE);
    SO_KEEPALIVE.best_effort(SockRef::from(&stream).set_tcp_keepalive(&keepalive));
    Ok((ClientStream::Tcp(stream), RequestSource::Tcp(address)))
}

async fn next_unix(listener: &LocalListener) -> std::io::Result<(ClientStream, RequestSource)> {
    let (stream, _) = listener.accept().await?;
    Ok((ClientStream::Unix(stream), RequestSource::Unix))
}

/// Serves a connection in its own task, unless the client has too many.
fn admit(
    server: &Arc<HttpServer>,
    stream: ClientStream,
    tls: Option<&TlsConfigurator>,
    peer: RequestSource,
    connections: &TaskSet,
) {
    let key = client_key(peer);
    let limit = connection_limit(server.api.options.load().http_max_conns_per_client, stream.is_local(key));
    let Some(slot) = server.clients.acquire(key, limit) else {
        server.record_refusal(peer, "429", "too many concurrent connections of this client");
        // Over TLS the response would need a handshake, which is the expensive part.
        if tls.is_none() {
            refuse_connection(&stream);
        }
        return;
    };
    let server = Arc::clone(server);
    match (stream, tls.cloned()) {
        (ClientStream::Tcp(stream), None) => connections.spawn(serve_connection(server, stream, peer, slot)),
        (ClientStream::Unix(stream), None) => connections.spawn(serve_connection(server, stream, peer, slot)),
        (ClientStream::Tcp(stream), Some(tls)) => {
            connections.spawn(tls::serve_connection(server, stream, tls, peer, slot))
        }
        (ClientStream::Unix(stream), Some(tls)) => {
            connections.spawn(tls::serve_connection(server, stream, tls, peer, slot))
        }
    };
}

/// Makes one attempt to send the reason, then closes. A client that floods the agent is not waited for.
fn refuse_connection(stream: &ClientStream) {
    let _written = match stream {
        ClientStream::Tcp(stream) => stream.try_write(TOO_MANY),
        ClientStream::Unix(stream) => stream.try_write(TOO_MANY),
    };
}

/// Serves a connection until either side closes it.
async fn serve_connection(server: Arc<HttpServer>, stream: impl ClientSocket, peer: RequestSource, slot: ClientSlot) {
    let stream = SharedSocket::new(stream);
    let connection = ClientConnection::new(&server, peer, stream.clone());
    let limit = slot.limit;
    let service = service_fn(move |request| Arc::clone(&connection).respond_within(limit, request));
    let stream =
        TokioIo::new(RequestLineRepair::new(WriteTimeoutStream::new(stream, server.api.options.load().write_timeout)));
    server.drive(server.http1().half_close(true).serve_connection(stream, service)).await;
}

/// The client as limits tell it from others. All Unix sockets count as one.
fn client_key(peer: RequestSource) -> Option<IpAddr> {
    match peer {
        RequestSource::Tcp(address) => Some(address.ip().to_canonical()),
        RequestSource::Unix | RequestSource::Agent => None,
    }
}

impl HttpServer {
    fn new(api: Arc<RoutedApi>, shutdown: CancellationToken) -> Arc<Self> {
        let clients = Arc::default();
        let watches = Arc::default();
        Arc::new(Self { api, cache_misses: CacheMissTracker::default(), shutdown, clients, watches })
    }

    /// Records a connection in the audit log that is refused before it has a request.
    fn record_refusal(&self, peer: RequestSource, status: &str, reason: &str) {
        if let Some(audit) = self.api.log.audit_log() {
            audit.record(AuditEvent {
                operation: "CONNECT".to_owned(),
                remote_addr: peer.to_string(),
                status: status.to_owned(),
                error: Some(reason.to_owned()),
                ..AuditEvent::default()
            });
        }
    }

    /// Settings of HTTP/1.1.
    fn http1(&self) -> http1::Builder {
        let options = self.api.options.load();
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(options.idle_timeout)
            .max_headers(MAX_FIELDS)
            .max_buf_size(options.max_header_bytes.max(MIN_BUFFER))
            .title_case_headers(true);
        http
    }

    /// Runs a connection to its end.
    async fn drive<C: GracefulConnection<Error = hyper::Error>>(&self, connection: C) {
        let mut connection = pin!(connection);
        let ended = tokio::select! {
            ended = connection.as_mut() => ended,
            () = self.shutdown.cancelled() => {
                connection.as_mut().graceful_shutdown();
                match tokio::time::timeout(GRACE, connection).await {
                    Ok(ended) => ended,
                    Err(_) => return,
                }
            }
        };
        if let Err(error) = ended {
            tracing::trace!(error = %error, "connection ended");
        }
    }
}

/// The smallest buffer that hyper permits, in bytes.
const MIN_BUFFER: usize = 8192;

/// Number of connections per client. All Unix sockets count as one client.
#[derive(Default)]
struct ConnectionCounts {
    connections: Mutex<HashMap<Option<IpAddr>, usize>>,
}

impl ConnectionCounts {
    /// Reserves a connection. Returns `None` if the client has `limit` already; 0 means no limit.
    fn acquire(self: &Arc<Self>, client: Option<IpAddr>, limit: usize) -> Option<ClientSlot> {
        let mut connections = self.connections.lock();
        let count = connections.entry(client).or_default();
        if limit > 0 && *count >= limit {
            return None;
        }
        *count += 1;
        Some(ClientSlot { clients: Arc::downgrade(self), client, limit })
    }
}

/// A reserved connection, released on drop.
struct ClientSlot {
    clients: Weak<ConnectionCounts>,
    client: Option<IpAddr>,
    /// The limit that it counts towards.
    limit: usize,
}

impl Drop for ClientSlot {
    fn drop(&mut self) {
        let Some(clients) = self.clients.upgrade() else { return };
        let mut connections = clients.connections.lock();
        if let Some(count) = connections.get_mut(&self.client) {
            *count -= 1;
            if *count == 0 {
                connections.remove(&self.client);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{net::IpAddr, sync::Arc};

    use super::{ConnectionCounts, TOO_MANY};

    #[test]
    fn connections_per_client_are_limited() {
        let clients = Arc::new(ConnectionCounts::default());
        let one: Option<IpAddr> = Some("10.0.0.1".parse().unwrap());
        let first = clients.acquire(one, 2).unwrap();
        let _second = clients.acquire(one, 2).unwrap();
        assert!(clients.acquire(one, 2).is_none());
        assert!(clients.acquire(None, 2).is_some());
        drop(first);
        assert!(clients.acquire(one, 2).is_some());
        let _many: Vec<_> = (0..100).map(|_| clients.acquire(one, 0).unwrap()).collect();
    }

    #[test]
    fn nothing_is_kept_of_clients_that_are_gone() {
        let clients = Arc::new(ConnectionCounts::default());
        drop(clients.acquire(None, 1));
        assert!(clients.connections.lock().is_empty());
    }

    #[test]
    fn content_length_is_correct() {
        let text = std::str::from_utf8(TOO_MANY).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("Content-Length: {}", body.len())));
    }
}
