//! The sockets of one address of the relay, and the tasks of its queries and connections.

use std::{
    io,
    net::{SocketAddr, TcpListener as StdListener},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use socket2::{Socket, Type};
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    time::{Instant, sleep, timeout},
};
use usher_net::dns::{QueryTransport, frames};
use usher_platform::{
    net::{bind_tcp, bind_udp, force_receive_buffer},
    optional_call::SO_RCVBUF,
    tasks::{self, TaskSet},
};

use super::{
    QueryRouter,
    admission::{ClientAdmission, RelayClient},
    failure_log::FailureLog,
};

/// Pause after a socket has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Time after which a silent TCP client is disconnected.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes of queries that can wait in a burst: about 20,000.
pub(crate) const RECEIVE_BUFFER_BYTES: usize = 8 << 20;
const BACKLOG: i32 = 1024;
/// Queries in progress on one connection. Further ones wait in the socket.
const MAX_PIPELINED: usize = 64;

pub(super) struct RelayListener {
    udp: UdpSocket,
    tcp: TcpListener,
    admission: Option<ClientAdmission>,
    log: FailureLog,
}

impl RelayListener {
    /// Waits for a port that is in use.
    pub(super) async fn bind(address: SocketAddr, max_wait: Duration) -> io::Result<Self> {
        let deadline = Instant::now() + max_wait;
        loop {
            match bind_udp(address).and_then(|udp| Self::new(udp, bind_tcp(address, BACKLOG)?)) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                    sleep(RETRY_PAUSE).await
                }
                result => return result.map_err(|error| io::Error::new(error.kind(), format!("{address}: {error}"))),
            }
        }
    }

    /// Takes the sockets of a socket unit.
    pub(super) fn adopt(sockets: Vec<Socket>) -> io::Result<Self> {
        match <[Socket; 2]>::try_from(sockets) {
            Ok([udp, tcp]) if udp.r#type()? == Type::DGRAM && tcp.r#type()? == Type::STREAM => Self::new(udp, tcp),
            _ => Err(io::Error::other("the service manager has to pass one socket for UDP, and then one for TCP")),
        }
    }

    fn new(udp: Socket, tcp: Socket) -> io::Result<Self> {
        SO_RCVBUF.best_effort(force_receive_buffer(&udp, RECEIVE_BUFFER_BYTES));
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        let udp = UdpSocket::from_std(udp.into())?;
        let address = udp.local_addr()?;
        Ok(Self {
            udp,
            tcp: TcpListener::from_std(StdListener::from(tcp))?,
            admission: ClientAdmission::for_listener(address.ip()),
            log: FailureLog::new("A client gets no response", address),
        })
    }

    /// `None` for a client that gets no response.
    fn admit(&self, client: SocketAddr) -> Option<RelayClient> {
        let Some(admission) = &self.admission else { return Some(RelayClient::ThisHost) };
        match admission.identify(client.ip()) {
            Ok(Some(admitted)) => return Some(admitted),
            Ok(None) => self.log.report(format_args!("{} is neither this host nor one of its containers", client.ip())),
            Err(error) => self.log.report(error),
        }
        None
    }

    /// Runs until the socket fails. The tasks of the queries are in `queries`.
    pub(super) async fn serve_udp(self: Arc<Self>, router: Arc<QueryRouter>, queries: TaskSet) -> io::Result<!> {
        let mut buffer = Vec::with_capacity(u16::MAX.into());
        loop {
            buffer.clear();
            let (_, address) = self.udp.recv_buf_from(&mut buffer).await?;
            let Some(client) = self.admit(address) else { continue };
            let (listener, router, query) = (self.clone(), router.clone(), buffer.clone());
            queries.spawn(async move {
                if let Some(response) = router.respond(query, client, QueryTransport::Udp).await {
                    let _client_retries = listener.udp.send_to(&response, address).await;
                }
            });
        }
    }

    pub(super) async fn serve_tcp(self: Arc<Self>, router: Arc<QueryRouter>) -> io::Result<!> {
        loop {
            let Ok((stream, address)) = self.tcp.accept().await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            let Some(client) = self.admit(address) else { continue };
            let router = router.clone();
            tasks::spawn(async move {
                let _closed = router.connections.run(serve_connection(&router, stream, client)).await;
            });
        }
    }
}

/// Responses are sent as they come (RFC 7766 6.2.1.1), so a query that waits for the agent delays no other.
async fn serve_connection(router: &QueryRouter, stream: TcpStream, client: RelayClient) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (reader, mut writer) = stream.into_split();
    let queries = stream::unfold(reader, |mut reader| async move {
        let query = timeout(IDLE_TIMEOUT, frames::read(&mut reader)).await.ok()?.ok()?;
        Some((query, reader))
    });
    let responses = queries.map(|query| router.respond(query, client, QueryTransport::Tcp));
    let mut responses = pin!(responses.buffer_unordered(MAX_PIPELINED));
    // A query without a response closes the connection, so that its client does not wait.
    while let Some(Some(response)) = responses.next().await {
        timeout(IDLE_TIMEOUT, frames::write(&mut writer, &response)).await??;
    }
    Ok(())
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use usher_tests::ports::free_port;

    use super::*;

    #[tokio::test]
    async fn a_listener_with_an_admission_turns_other_hosts_away() {
        let listener = RelayListener::bind(([127, 0, 0, 1], free_port()).into(), Duration::ZERO).await.unwrap();
        let listener = RelayListener { admission: Some(ClientAdmission::default()), ..listener };
        let admit = |client: &str| listener.admit(client.parse().unwrap());
        assert_eq!([admit("127.0.0.1:53"), admit("[2001:db8::1]:53")], [Some(RelayClient::ThisHost), None]);
    }
}
