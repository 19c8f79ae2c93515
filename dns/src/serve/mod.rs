//! The DNS server's sockets for UDP, TCP, TLS, HTTPS and QUIC. All use the same responder.
//!
//! | | threads and tasks | limits |
//! |---|---|---|
//! | UDP | [`udp`]: one thread per address, and on Linux per core (at most 16) | batches of 64 requests, 1472 bytes of each |
//! | TCP | [`mod@tcp`]: one task per connection | 8,192 connections, 10 s between requests; more in [`mod@tcp`] |
//! | TLS | [`mod@tcp`]: one task per connection | as TCP |
//! | HTTPS | [`mod@tcp`]: one task per connection and request | as TCP; 100 concurrent requests per connection |
//! | QUIC | [`mod@quic`]: one task per connection and request | as HTTPS |
//! | lookups ([`mod@async_lookup`]) | one task per request | 1024 for servers, 1024 for recursors, then SERVFAIL |
//! | zone transfers ([`mod@zone_transfer`]) | over TCP and TLS, as fast as the client reads | 10 at once, then REFUSED |
//!
//! All sockets are bound before any is served, so an error leaves nothing half started. Listening on `::` includes IPv4
//! ([`expand_wildcard`]).
//!
//! Every transport has its own loop, except for UDP where there are no batches. In hickory-server's, a task and a dozen
//! allocations cost more than the answer: over TCP hickory-server 0.26.3 takes 3.7 times the CPU time. Over TLS it
//! answers queries one after the other. Over HTTPS it cannot set `Cache-Control` or any status but 200. Over QUIC one
//! client that stalls in its handshake blocks all others.

mod address_families;
mod answer_snapshot;
mod async_lookup;
mod connection_limits;
mod failover_prefetch;
mod handle;
mod handover;
mod instance_follower;
mod lookup_limits;
mod notify;
mod pipeline;
mod query_log;
mod quic;
mod quic_socket;
mod remote_datacenter;
mod secondaries;
pub(crate) mod server_state;
pub(crate) mod shared_counters;
mod signed_request;
mod signer_refresh;
mod single_request;
mod tcp;
mod tls_identity;
mod udp;
mod update;
mod update_route;
mod zone_publisher;
mod zone_reports;
mod zone_transfer;

use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, UdpSocket},
    num::NonZeroUsize,
    sync::Arc,
    thread::{self, JoinHandle},
    time::Duration,
};

use socket2::{Socket, Type};
use tokio::{net::TcpListener, runtime::Handle, task::JoinHandle as TaskHandle};
use usher_dns_core::{
    answer_config::{AnswerConfig, AnswerConfigError},
    policy::DnsPolicy,
};

pub use self::{
    address_families::expand_wildcard,
    handle::DnsHandle,
    handover::InheritedSockets,
    instance_follower::InstanceFollower,
    server_state::DnsSources,
    tls_identity::TlsIdentity,
    udp::DatagramBackend,
    update_route::{DeriveUpdate, UpdateForwarder, UpdateRoute, UpdateWriter},
};
use self::{
    connection_limits::{ConnectionLimiter, LIMITS},
    server_state::DnsServerState,
    shared_counters::{MetricsReporter, SharedCounters},
    tcp::StreamProtocol,
    udp::{UdpWorker, WorkerStop},
};

/// Maximum number of threads for one address.
const MAX_THREADS: usize = 16;
/// Interval of metrics reports.
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// An address cannot be listened on.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {protocol} {address}: {source}")]
pub struct DnsListenError {
    /// `udp`, `tcp`, `tls`, `https` or `quic`.
    pub protocol: &'static str,
    pub address: SocketAddr,
    pub source: io::Error,
}

/// Listeners for encrypted DNS.
#[derive(Clone, Debug)]
pub struct EncryptedListeners {
    /// DNS over TLS (RFC 7858).
    pub tls: Vec<SocketAddr>,
    /// DNS over HTTPS (RFC 8484).
    pub https: Vec<SocketAddr>,
    /// DNS over QUIC (RFC 9250).
    pub quic: Vec<SocketAddr>,
    /// The server's certificate, and the verification of clients.
    pub identity: TlsIdentity,
}

/// Where a server listens.
#[derive(Debug, Default)]
pub struct DnsListeners<'a> {
    /// Addresses of plain DNS, over UDP and TCP.
    pub plain: &'a [SocketAddr],
    pub encrypted: Option<&'a EncryptedListeners>,
    /// Sockets of the previous process. At their addresses they are used before new ones are opened.
    pub inherited: InheritedSockets,
}

/// A running DNS server. Dropping it stops it without waiting.
pub struct DnsServer {
    state: Arc<DnsServerState>,
    backend: DatagramBackend,
    stop: Arc<WorkerStop>,
    sockets: Vec<Arc<UdpSocket>>,
    threads: Vec<JoinHandle<DatagramBackend>>,
    tcp: tcp::TcpServer,
    quic: quic::QuicServer,
    reporter: TaskHandle<()>,
    failover_prefetch: TaskHandle<()>,
    zone_publisher: TaskHandle<()>,
    signer_refresh: TaskHandle<()>,
}

/// Settings that a running server has checked.
pub struct PreparedDnsPolicy(AnswerConfig);

impl DnsServer {
    /// Listens on every address over UDP and TCP, and answers from `sources` with the settings of `policy`.
    pub async fn start(
        addresses: &[SocketAddr],
        policy: DnsPolicy,
        sources: DnsSources,
    ) -> Result<Self, DnsListenError> {
        let listeners = DnsListeners { plain: addresses, ..DnsListeners::default() };
        Self::start_with(DatagramBackend::default(), listeners, policy, sources).await
    }

    /// Like [`Self::start`], with a choice of the datagram backend and of further listeners.
    pub async fn start_with(
        backend: DatagramBackend,
        listeners: DnsListeners<'_>,
        policy: DnsPolicy,
        sources: DnsSources,
    ) -> Result<Self, DnsListenError> {
        let node = policy.node_name.clone();
        let addresses = &expand_wildcard(listeners.plain);
        let state = DnsServerState::new(policy, addresses, sources).map_err(|error| DnsListenError {
            protocol: "udp",
            address: addresses.first().copied().unwrap_or_else(|| SocketAddr::from(([0, 0, 0, 0], 0))),
            source: io::Error::new(io::ErrorKind::InvalidInput, error),
        })?;
        let backend = backend.or_fallback(addresses);
        let bound = BoundSockets::all(backend, addresses, listeners.encrypted, listeners.inherited)?;
        bound.serve(backend, Arc::new(state), node)
    }

    /// Checks new settings, and changes nothing.
    pub fn prepare(&self, policy: DnsPolicy) -> Result<PreparedDnsPolicy, AnswerConfigError> {
        self.state.compile(policy).map(PreparedDnsPolicy)
    }

    /// Applies new settings.
    pub fn reconfigure(&self, PreparedDnsPolicy(config): PreparedDnsPolicy) {
        self.state.reconfigure(config);
    }

    /// Returns the handle for the agent's API.
    pub fn handle(&self) -> DnsHandle {
        DnsHandle { state: self.state.clone() }
    }

    /// Opens the sockets that queue queries and connections after this server has stopped, for the next process. Must be
    /// called directly before that, because nobody answers what they receive until then. Only Linux lets them share an
    /// address with those of this server.
    pub fn open_successor_sockets(&self) -> io::Result<Vec<Socket>> {
        let addresses: BTreeSet<SocketAddr> =
            self.sockets.iter().map(|socket| socket.local_addr()).collect::<io::Result<_>>()?;
        let mut sockets = self.tcp.duplicate_plain_listeners()?;
        for address in addresses {
            // The threads' own sockets cannot be used: stopping shuts them down.
            sockets.push(self.backend.bind(address)?.into());
        }
        for socket in &self.sockets {
            // A connected socket no longer gets a share of the queries. The thread answers those that it has.
            socket.connect(socket.local_addr()?)?;
        }
        Ok(sockets)
    }

    /// Stops the server. Returns when every thread has ended and every port is free, with the backend that each UDP thread
    /// has used.
    pub async fn shutdown(mut self) -> Vec<DatagramBackend> {
        self.halt();
        self.tcp.shutdown().await;
        self.quic.shutdown().await;
        self.state.cancel_lookups().await;
        let threads = std::mem::take(&mut self.threads);
        let count = threads.len();
        let join = move || Vec::from_iter(threads.into_iter().filter_map(|thread| thread.join().ok()));
        let backends = tokio::task::spawn_blocking(join).await.unwrap_or_default();
        if backends.len() < count {
            tracing::error!("a DNS thread panicked");
        }
        self.sockets.clear();
        backends
    }

    fn halt(&self) {
        self.stop.set();
        self.tcp.halt();
        self.quic.halt();
        self.sockets.iter().for_each(|socket| self.backend.wake(socket));
        self.reporter.abort();
        self.failover_prefetch.abort();
        self.zone_publisher.abort();
        self.signer_refresh.abort();
    }
}

impl Drop for DnsServer {
    fn drop(&mut self) {
        self.halt();
        self.state.ending.cancel();
    }
}

/// Bound sockets that are not served yet.
#[derive(Default)]
struct BoundSockets {
    udp: Vec<(SocketAddr, UdpSocket)>,
    /// Number of UDP sockets for each address.
    workers: usize,
    tcp: Vec<(TcpListener, StreamProtocol)>,
    quic: Vec<(SocketAddr, quic::BoundQuicSocket)>,
}

impl BoundSockets {
    /// Binds every address. TCP comes first: two agents could share a UDP port (SO_REUSEPORT), but not a TCP port.
    fn all(
        backend: DatagramBackend,
        addresses: &[SocketAddr],
        encrypted: Option<&EncryptedListeners>,
        mut inherited: InheritedSockets,
    ) -> Result<Self, DnsListenError> {
        let workers = thread::available_parallelism().map_or(1, NonZeroUsize::get).min(MAX_THREADS);
        let mut bound = Self { workers, ..Self::default() };
        for &address in addresses {
            let listener = match inherited.take(Type::STREAM, address) {
                Some(socket) => TcpListener::from_std(socket.into()),
                None => tcp::bind(address),
            };
            bound.tcp.push((listener.map_err(failed("tcp", address))?, StreamProtocol::Dns));
            for address in backend.socket_addresses(address, workers) {
                let socket = match inherited.take(Type::DGRAM, address) {
                    // The previous process may have had another backend.
                    Some(socket) => socket.set_nonblocking(false).map(|()| socket.into()),
                    None => backend.bind(address),
                };
                bound.udp.push((address, socket.map_err(failed("udp", address))?));
            }
        }
        if let Some(encrypted) = encrypted {
            bound.encrypted(encrypted)?;
        }
        Ok(bound)
    }

    fn encrypted(&mut self, encrypted: &EncryptedListeners) -> Result<(), DnsListenError> {
        for address in expand_wildcard(&encrypted.tls) {
            let protocol = StreamProtocol::tls(&encrypted.identity).map_err(failed("tls", address))?;
            self.tcp.push((tcp::bind(address).map_err(failed("tls", address))?, protocol));
        }
        for address in expand_wildcard(&encrypted.https) {
            let protocol = StreamProtocol::https(&encrypted.identity).map_err(failed("https", address))?;
            self.tcp.push((tcp::bind(address).map_err(failed("https", address))?, protocol));
        }
        for address in expand_wildcard(&encrypted.quic) {
            self.quic.push((address, quic::bind(address, &encrypted.identity).map_err(failed("quic", address))?));
        }
        Ok(())
    }

    fn serve(
        self,
        backend: DatagramBackend,
        state: Arc<DnsServerState>,
        node: String,
    ) -> Result<DnsServer, DnsListenError> {
        let stop = Arc::new(WorkerStop::default());
        let udp_counters: Vec<_> = self.udp.iter().map(|_| Arc::new(SharedCounters::default())).collect();
        let counters_to_report = udp_counters.iter().chain([&state.udp_lookup_counters]).cloned().collect();
        let failover_prefetch =
            tokio::spawn(usher_platform::supervisor::restarting("dns-failover", state.clone(), failover_prefetch::run));
        let zone_publisher =
            tokio::spawn(usher_platform::supervisor::restarting("dns-zones", state.clone(), zone_publisher::run));
        let signer_refresh =
            tokio::spawn(usher_platform::supervisor::restarting("dns-signer", state.clone(), signer_refresh::run));
        let reporter = tokio::spawn(usher_platform::supervisor::essential(
            "dns-metrics",
            report(MetricsReporter::new(counters_to_report, node), state.clone()),
        ));
        let limiter = Arc::new(ConnectionLimiter::new(LIMITS));
        let quic = quic::QuicServer::new(state.clone(), limiter.clone());
        for (address, bound) in self.quic {
            quic.serve(bound).map_err(failed("quic", address))?;
        }
        let tcp = tcp::TcpServer::new(state.clone(), limiter);
        for (listener, protocol) in self.tcp {
            tcp.serve(listener, protocol);
        }
        let sockets = Vec::new();
        let threads = Vec::new();
        let mut server = DnsServer {
            state,
            stop,
            backend,
            sockets,
            threads,
            tcp,
            quic,
            reporter,
            failover_prefetch,
            zone_publisher,
            signer_refresh,
        };
        for (number, ((address, socket), counters)) in self.udp.into_iter().zip(udp_counters).enumerate() {
            let socket = Arc::new(socket);
            let worker = UdpWorker {
                socket: socket.clone(),
                address,
                state: server.state.clone(),
                counters,
                stop: server.stop.clone(),
                runtime: Handle::current(),
                workers: self.workers,
                backend,
            };
            server.sockets.push(socket);
            let thread = usher_platform::supervisor::spawn_thread(format!("dns-udp-{number}"), move || worker.run());
            // Without its thread the socket would swallow its share of the queries. The error drops `server`, which
            // stops.
            server.threads.push(thread.map_err(|source| DnsListenError { protocol: "udp", address, source })?);
        }
        server.state.recursors().start_loop_probes();
        Ok(server)
    }
}

fn failed(protocol: &'static str, address: SocketAddr) -> impl FnOnce(io::Error) -> DnsListenError {
    move |source| DnsListenError { protocol, address, source }
}

async fn report(mut reporter: MetricsReporter, state: Arc<DnsServerState>) {
    let mut ticks = tokio::time::interval(REPORT_EVERY);
    loop {
        ticks.tick().await;
        reporter.report(&state.stream_counters, &state.catalog().state());
    }
}
