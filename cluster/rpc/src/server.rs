//! The server port: accepts connections, checks handshakes and dispatches by connection type.
//!
//! A connection counts towards the total limit and that of its address from the moment it is accepted; beyond a limit
//! it is refused with a reason. A connection without a handshake in time is closed. `call_connection` serves calls,
//! Raft its own connections.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::{io::AsyncReadExt as _, time::timeout};
use tokio_util::sync::CancellationToken;
use usher_net::transport::{
    AcceptedConnection, AgentStream, AgentTransport, CallerPrivilege,
    handshake::{self, Handshake, RpcType},
};
use usher_platform::{
    net::{TcpListener, TcpStream},
    optional_call::TCP_NODELAY,
    supervisor,
    tasks::TaskSet,
};
use usher_raft::Consensus;
use uuid::Uuid;

use super::{
    RpcHandler,
    call_connection::{self, RpcCaller, SharedLimits},
    certificate_rpc, snapshot_rpc,
    subscribers::SubscriberRegistry,
};

/// Open connections in all: one server may have those of all members of the largest pool.
const CONNECTIONS: usize = 20 * 1024;
/// Open connections of one address.
const CONNECTIONS_OF_ADDRESS: usize = 1024;
/// Deadline for a caller's handshake, and for a refused caller to read the reason.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);
/// Time that a stopping server has to finish the responses that it has begun to send.
const DRAIN_TIME: Duration = Duration::from_secs(3);
/// Pause after the system could not accept a connection.
const PAUSE: Duration = Duration::from_millis(100);

/// State shared by all connections.
#[derive(Clone)]
struct PortListener {
    transport: AgentTransport,
    handler: Arc<dyn RpcHandler>,
    consensus: Consensus,
    capacity: SharedLimits,
    counts: Arc<Mutex<ConnectionCounts>>,
}

/// Serves the port until `stop`. `consensus` handles connections for Raft and its snapshots. Returns the registry of
/// subscribers.
pub fn serve(
    listener: TcpListener,
    transport: AgentTransport,
    handler: Arc<dyn RpcHandler>,
    consensus: Consensus,
    subscribers: SubscriberRegistry,
    tasks: &TaskSet,
    stop: CancellationToken,
) {
    let port = PortListener {
        transport,
        handler,
        consensus,
        capacity: SharedLimits { subscribers, ..SharedLimits::default() },
        counts: Arc::default(),
    };
    let tracker = tasks.clone();
    tasks.spawn(supervisor::essential("rpc", async move {
        loop {
            let accepted = tokio::select! {
                () = stop.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            let (stream, address) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::warn!(target: "agent.rpc", "cannot accept a connection: {error}");
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            let port = port.clone();
            let stop = stop.clone();
            tracker.spawn(async move {
                let partly_sent = port.capacity.partly_sent.clone();
                let stopped = async {
                    stop.cancelled().await;
                    partly_sent.close();
                    let _in_time = timeout(DRAIN_TIME, partly_sent.wait()).await;
                };
                tokio::select! {
                    () = stopped => {}
                    () = port.handle_connection(stream, address) => {}
                }
            });
        }
    }));
}

/// Reason a connection is not served.
enum HandshakeError {
    /// The caller was refused, and knows why.
    Refused,
    /// It failed before that.
    Io(io::Error),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl PortListener {
    async fn handle_connection(self, stream: TcpStream, address: SocketAddr) {
        let counted = CountedConnection::new(&self.counts, address.ip());
        // Boxed, so that an open connection does not keep the memory of its handshake.
        let accepted = Box::pin(self.shake_hands(stream, address, &counted));
        let (connection, handshake) = match timeout(HANDSHAKE_DEADLINE, accepted).await {
            Ok(Ok(accepted)) => accepted,
            Ok(Err(HandshakeError::Refused)) | Err(_) => return,
            Ok(Err(HandshakeError::Io(error))) => {
                tracing::debug!(target: "agent.rpc", "connection from {address} failed during the handshake: {error}");
                if let Some(reason) = usher_net::transport::unacceptable_certificate(&error) {
                    self.transport.warn_refused(address.ip(), &reason);
                }
                return;
            }
        };
        let AcceptedConnection { stream, privilege, token, .. } = connection;
        let revoked = match (token, self.handler.admission()) {
            (Some(token), Some(admission)) => admission.revocation(token),
            _ => std::future::pending().boxed(),
        };
        tokio::select! {
            ended = self.serve(stream, address, handshake, privilege) => if let Err(error) = ended {
                tracing::debug!(target: "agent.rpc", "connection from {address} ended: {error}");
            },
            () = revoked => {
                tracing::warn!(target: "agent.rpc", "the agent at {address} is refused: the token of its certificate was deleted");
            }
        }
    }

    async fn serve(
        &self,
        stream: AgentStream,
        address: SocketAddr,
        handshake: Handshake,
        privilege: CallerPrivilege,
    ) -> io::Result<()> {
        match handshake.rpc_type {
            RpcType::Calls => {
                let caller = RpcCaller { id: handshake.target, privilege };
                call_connection::serve_connection(stream, caller, self.handler.clone(), &self.capacity).await
            }
            RpcType::Raft => self.consensus.serve_peer(stream, handshake.sender).await,
            RpcType::Snapshot => self.consensus.receive_snapshot(stream).await,
            RpcType::UserSnapshot => snapshot_rpc::serve(stream, &*self.handler).await,
            RpcType::Certificate => {
                certificate_rpc::serve(stream, address.ip(), &self.transport, self.handler.admission()).await
            }
        }
    }

    /// Accepts a connection, or tells the caller why not.
    async fn shake_hands(
        &self,
        stream: TcpStream,
        address: SocketAddr,
        counted: &CountedConnection,
    ) -> Result<(AcceptedConnection, Handshake), HandshakeError> {
        TCP_NODELAY.best_effort(stream.set_nodelay(true));
        let local = stream.local_addr()?;
        let mut connection = self.transport.accept(stream).await?;
        let first = [connection.first];
        let handshake = handshake::receive(&mut first.as_slice().chain(&mut connection.stream)).await?;
        let allowed = match handshake.and_then(|handshake| self.authorize(counted, connection.privilege, handshake)) {
            Ok(handshake) => self.check_certificate(connection.token).await.map(|()| handshake),
            refused => refused,
        };
        match allowed {
            Ok(handshake) => {
                if self.needs_key(&connection, handshake)
                    && let Err(refusal) =
                        handshake::demand_key(&self.transport, &mut connection.stream, local, handshake).await?
                {
                    self.transport.warn_refused(address.ip(), &refusal.to_string());
                    return Err(HandshakeError::Refused);
                }
                handshake::accept(&mut connection.stream).await?;
                Ok((connection, handshake))
            }
            Err(reason) => {
                tracing::debug!(target: "agent.rpc", "connection from {address} refused: {reason}");
                handshake::reject(&mut connection.stream, &reason).await?;
                Err(HandshakeError::Refused)
            }
        }
    }

    /// A host that gets its certificate for a token or a ticket may not have the key yet.
    fn needs_key(&self, connection: &AcceptedConnection, handshake: Handshake) -> bool {
        let brings_token =
            handshake.rpc_type == RpcType::Certificate && self.transport.current().options().signing_requires_token;
        !connection.has_certificate && !brings_token && self.handler.requires_key()
    }

    async fn check_certificate(&self, token: Option<Uuid>) -> Result<(), String> {
        match (token, self.handler.admission()) {
            (Some(token), Some(admission)) => {
                admission.check_certificate(token).await.map_err(|error| error.to_string())
            }
            _ => Ok(()),
        }
    }

    fn authorize(
        &self,
        counted: &CountedConnection,
        privilege: CallerPrivilege,
        handshake: Handshake,
    ) -> Result<Handshake, String> {
        if counted.total > CONNECTIONS || counted.of_address > CONNECTIONS_OF_ADDRESS {
            return Err("too many connections".to_owned());
        }
        if privilege == CallerPrivilege::None {
            return Err("this server accepts only TLS connections with a certificate (verify_incoming): set \
                        verify_outgoing on this agent"
                .to_owned());
        }
        if privilege == CallerPrivilege::CertificateRequest && handshake.rpc_type != RpcType::Certificate {
            return Err("this server accepts only callers with a certificate (verify_incoming)".to_owned());
        }
        let own = self.consensus.raft_id();
        match handshake.rpc_type {
            RpcType::Raft | RpcType::Snapshot if privilege != CallerPrivilege::Server => {
                Err("the certificate is not valid for a server (verify_server_hostname)".to_owned())
            }
            RpcType::Raft | RpcType::Snapshot if handshake.target != own => {
                Err(format!("this is server {own}, not {}", handshake.target))
            }
            _ => Ok(handshake),
        }
    }
}

/// Numbers of open connections.
#[derive(Default)]
struct ConnectionCounts {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// Counts a connection until it is dropped.
struct CountedConnection {
    counts: Arc<Mutex<ConnectionCounts>>,
    address: IpAddr,
    /// Open connections, this one included.
    total: usize,
    /// Open connections of the same address.
    of_address: usize,
}

impl CountedConnection {
    fn new(counts: &Arc<Mutex<ConnectionCounts>>, address: IpAddr) -> Self {
        let ConnectionCounts { total, by_address } = &mut *counts.lock();
        let of_address = by_address.entry(address).or_default();
        (*total, *of_address) = (*total + 1, *of_address + 1);
        Self { counts: counts.clone(), address, total: *total, of_address: *of_address }
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        let ConnectionCounts { total, by_address } = &mut *self.counts.lock();
        *total -= 1;
        if let Some(count) = by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                by_address.remove(&self.address);
            }
        }
    }
}
