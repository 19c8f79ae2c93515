//! The relay: the first name server of a host that has no resolver of its own.
//!
//! It sends the route's domains to the agent, and all other queries where the C library would have sent them. It has no cache,
//! and passes messages on unchanged. The other name servers stay in `resolv.conf`, for containers and as a fallback.
//!
//! The relay is used instead of the agent on port 53, or dnsmasq. Other names do not depend on the agent, follow DHCP,
//! and still resolve if the relay fails. dnsmasq ignores either the order of the servers, or that a port is closed.

mod failover;
mod line_keeper;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;
mod transport;

use std::{
    convert::Infallible,
    fs, io,
    net::{SocketAddr, ToSocketAddrs as _},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use hickory_proto::{
    op::{Header, Message, MessageType, Query, ResponseCode},
    rr::{Name, RecordType},
    serialize::binary::{BinDecodable as _, BinDecoder},
};
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};
use usher_platform::{net::bind_udp, optional_call::SO_RCVBUF, tasks};

pub use self::line_keeper::keep_relay_first;
use self::{
    failover::ServerGroup,
    transport::{MAX_MESSAGE_BYTES, RelayTransport, read_message, write_message},
};
use crate::{
    detection::{FORWARDER, MAX_SERVERS},
    facts::RESOLV_CONF,
    route::{DNS_PORT, DnsRoute},
};

/// Time for a former resolver to release the port.
const BIND_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a socket has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Time after which a silent TCP client is disconnected.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes of queries that can wait in a burst, as far as the system allows.
const RECEIVE_BUFFER: usize = 4 << 20;
const MAX_CONNECTIONS: usize = 1024;
/// The bounds that the C library puts on `options timeout`, in seconds.
const MIN_TIMEOUT: u32 = 1;
const MAX_TIMEOUT: u32 = 30;
/// The byte of the header that has the flag RA and the response code (RFC 1035 4.1.1).
const STATUS_BYTE: usize = 3;
const RECURSION_AVAILABLE: u8 = 0x80;

/// A relay that has its sockets.
pub struct DnsRelay {
    udp: UdpSocket,
    tcp: TcpListener,
    domains: Vec<Name>,
    agent: SocketAddr,
    resolv_conf: PathBuf,
    /// Separate, so that an agent that hangs takes nothing from other names.
    of_agent: ServerGroup,
    of_host: ServerGroup,
}

impl DnsRelay {
    pub async fn bind(route: &DnsRoute) -> io::Result<Self> {
        let deadline = Instant::now() + BIND_TIMEOUT;
        loop {
            match Self::bind_at((FORWARDER, DNS_PORT).into(), route, RESOLV_CONF.into()).await {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                    sleep(RETRY_PAUSE).await
                }
                result => return result,
            }
        }
    }

    async fn bind_at(address: SocketAddr, route: &DnsRoute, resolv_conf: PathBuf) -> io::Result<Self> {
        let domains: Result<_, _> = route.domains.iter().map(|domain| Name::from_ascii(format!("{domain}."))).collect();
        let udp = bind_udp(address)?;
        SO_RCVBUF.best_effort(udp.set_recv_buffer_size(RECEIVE_BUFFER));
        udp.set_nonblocking(true)?;
        Ok(Self {
            udp: UdpSocket::from_std(udp.into())?,
            tcp: TcpListener::bind(address).await?,
            domains: domains.map_err(io::Error::other)?,
            agent: route.server,
            resolv_conf,
            of_agent: ServerGroup::new(),
            of_host: ServerGroup::new(),
        })
    }

    pub async fn serve(self) -> io::Result<Infallible> {
        let relay = Arc::new(self);
        tokio::select! {
            failure = relay.serve_udp() => failure,
            never = relay.serve_tcp() => Ok(never),
        }
    }

    async fn serve_udp(self: &Arc<Self>) -> io::Result<Infallible> {
        let mut buffer = Vec::with_capacity(MAX_MESSAGE_BYTES);
        loop {
            buffer.clear();
            let (_, client) = self.udp.recv_buf_from(&mut buffer).await?;
            let (relay, query) = (self.clone(), buffer.clone());
            tasks::spawn(async move {
                if let Some(response) = relay.respond(&query, RelayTransport::Udp).await {
                    let _client_retries = relay.udp.send_to(&response, client).await;
                }
            });
        }
    }

    async fn serve_tcp(self: &Arc<Self>) -> Infallible {
        let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        loop {
            let Ok((stream, _)) = self.tcp.accept().await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            // A client whose connection is closed tries the next name server.
            let Ok(permit) = connections.clone().try_acquire_owned() else { continue };
            let relay = self.clone();
            tasks::spawn(async move {
                let _closed = relay.serve_connection(stream).await;
                drop(permit);
            });
        }
    }

    async fn serve_connection(&self, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        loop {
            let query = timeout(IDLE_TIMEOUT, read_message(&mut stream)).await??;
            let Some(response) = self.respond(&query, RelayTransport::Tcp).await else { return Ok(()) };
            timeout(IDLE_TIMEOUT, write_message(&mut stream, &response)).await??;
        }
    }

    /// `None` for what is no query, and for a zone transfer, which has several responses.
    async fn respond(&self, query: &[u8], transport: RelayTransport) -> Option<Vec<u8>> {
        let mut decoder = BinDecoder::new(query);
        let header = Header::read(&mut decoder).ok().filter(|it| it.metadata.message_type == MessageType::Query)?;
        let question = Query::read(&mut decoder).ok()?;
        if transport == RelayTransport::Tcp && matches!(question.query_type(), RecordType::AXFR | RecordType::IXFR) {
            return None;
        }
        let (servers, timeout) = self.name_servers();
        let response = if self.domains.iter().any(|domain| domain.zone_of(question.name())) {
            self.of_agent.ask(&[self.agent], timeout, query, transport).await.map(with_recursion_available)
        } else {
            self.of_host.ask(&servers, timeout, query, transport).await
        };
        response.or_else(|| {
            let mut failure = Message::error_msg(header.metadata.id, header.metadata.op_code, ResponseCode::ServFail);
            failure.metadata.recursion_desired = header.metadata.recursion_desired;
            failure.add_query(question).to_vec().ok()
        })
    }

    /// The host's other name servers, and the time that clients wait for each. The file is read for each query, because no
    /// event reports a change of one that is mounted into a container. If that fails, clients get SERVFAIL and fall back.
    fn name_servers(&self) -> (Vec<SocketAddr>, Duration) {
        let (settings, _ignored) =
            resolv_conf::Config::parse_with_errors(&fs::read(&self.resolv_conf).unwrap_or_default());
        let own = self.udp.local_addr().unwrap_or((FORWARDER, DNS_PORT).into());
        // As text, an IPv6 address keeps its interface.
        let servers =
            settings.nameservers.iter().filter_map(|it| (it.to_string(), own.port()).to_socket_addrs().ok()?.next());
        let others = servers.filter(|server| server.ip().to_canonical() != own.ip() && !server.ip().is_unspecified());
        (
            others.take(MAX_SERVERS).collect(),
            Duration::from_secs(settings.timeout.clamp(MIN_TIMEOUT, MAX_TIMEOUT).into()),
        )
    }
}

/// Without this flag, programs such as `nslookup` go on to the next name server.
fn with_recursion_available(mut response: Vec<u8>) -> Vec<u8> {
    if let Some(flags) = response.get_mut(STATUS_BYTE) {
        *flags |= RECURSION_AVAILABLE;
    }
    response
}
