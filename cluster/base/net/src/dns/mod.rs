//! The DNS client: sends one message to one server, and returns its reply. Both stay as they are, byte for byte.
//!
//! Each exchange has a connected socket of its own. So its port is random (RFC 5452), only that server is heard, and a closed
//! port is an error at once. hickory-net's clients do not connect their sockets, encode each query again, and fail a reply
//! for one record that they cannot parse.

pub mod frames;
mod reply;
pub mod upstream;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use tokio::{
    net::{TcpSocket, UdpSocket},
    time::timeout,
};
use usher_platform::net::receive_whole_datagram;

pub use self::reply::{code_name, is_answer, is_reply};

/// Size in bytes above which a datagram counts as truncated, because its fragments are easy to forge. This is more than
/// servers are told, since they may ignore the limit.
const MAX_DATAGRAM_BYTES: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryTransport {
    Udp,
    Tcp,
}

/// The pauses after which a query without a reply is sent again over UDP. Each is twice as long as the one before.
#[derive(Clone, Copy, Debug)]
pub struct ResendPauses {
    pub first: Duration,
    pub max: Duration,
}

impl ResendPauses {
    pub const fn every(pause: Duration) -> Self {
        Self { first: pause, max: pause }
    }
}

/// Why there is no complete reply.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("no reply within {0:?}")]
    Timeout(Duration),
    /// `reply` is the truncated one.
    #[error("the reply is truncated, and TCP fails: {source}")]
    Truncated { reply: Vec<u8>, source: io::Error },
}

/// The way to one server.
#[derive(Clone, Copy, Debug)]
pub struct DnsQuerier {
    pub server: SocketAddr,
    /// The local address; `None` leaves it to the system.
    pub source: Option<IpAddr>,
    pub resend: Option<ResendPauses>,
}

impl DnsQuerier {
    pub fn new(server: SocketAddr) -> Self {
        Self { server, source: None, resend: None }
    }

    #[must_use]
    pub fn resending(self, pauses: ResendPauses) -> Self {
        Self { resend: Some(pauses), ..self }
    }

    /// Asks over `transport`, and over TCP after a truncated datagram (RFC 7766 5). Each of these may take `limit`.
    pub async fn ask(self, transport: QueryTransport, query: &[u8], limit: Duration) -> Result<Vec<u8>, ExchangeError> {
        let reply = timeout(limit, self.ask_only(transport, query)).await.map_err(|_| ExchangeError::Timeout(limit))?;
        let reply = reply?;
        if transport == QueryTransport::Tcp {
            return Ok(reply);
        }
        let Some(reply) = reply::truncated(query, &reply, MAX_DATAGRAM_BYTES) else { return Ok(reply) };
        let source = match timeout(limit, self.ask_over_tcp(query)).await {
            Ok(Ok(complete)) if is_answer(&complete) => return Ok(complete),
            Ok(Ok(failure)) => io::Error::other(reply::code_name(&failure)),
            Ok(Err(error)) => error,
            Err(_) => io::ErrorKind::TimedOut.into(),
        };
        Err(ExchangeError::Truncated { reply, source })
    }

    /// Asks over this transport alone, without a time limit. The reply may be truncated.
    pub async fn ask_only(self, transport: QueryTransport, query: &[u8]) -> io::Result<Vec<u8>> {
        match transport {
            QueryTransport::Udp => self.ask_from(&UdpSocket::bind(self.local_address()).await?, query).await,
            QueryTransport::Tcp => self.ask_over_tcp(query).await,
        }
    }

    /// The same over UDP from the caller's socket, which may belong to another network namespace.
    pub async fn ask_from(self, socket: &UdpSocket, query: &[u8]) -> io::Result<Vec<u8>> {
        socket.connect(self.server).await?;
        socket.send(query).await?;
        let Some(ResendPauses { first: mut pause, max }) = self.resend else {
            return receive_reply(socket, query).await;
        };
        loop {
            if let Ok(result) = timeout(pause, receive_reply(socket, query)).await {
                return result;
            }
            socket.send(query).await?;
            pause = max.min(pause * 2);
        }
    }

    /// The address to which its sockets are bound.
    pub fn local_address(self) -> SocketAddr {
        let any = if self.server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        SocketAddr::new(self.source.unwrap_or(any), 0)
    }

    async fn ask_over_tcp(self, query: &[u8]) -> io::Result<Vec<u8>> {
        let socket = if self.server.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if self.source.is_some() {
            socket.bind(self.local_address())?;
        }
        let mut stream = socket.connect(self.server).await?;
        frames::write(&mut stream, query).await?;
        let reply = frames::read(&mut stream).await?;
        if is_reply(query, &reply) { Ok(reply) } else { Err(mismatch()) }
    }
}

/// Any other datagram may be forged, so the wait goes on.
async fn receive_reply(socket: &UdpSocket, query: &[u8]) -> io::Result<Vec<u8>> {
    loop {
        let datagram = receive_whole_datagram(socket).await?;
        if is_reply(query, &datagram) {
            return Ok(datagram);
        }
    }
}

fn mismatch() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the reply does not match the query")
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use usher_tests::{poll::MAX_WAIT, ports::free_port};

    use super::*;

    const QUERY: &[u8] = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x03www\0\0\x01\0\x01";
    const RESPONSE: u8 = 0x81;
    const TRUNCATED: u8 = 0x83;

    fn reply(flags: u8, code: u8) -> Vec<u8> {
        [&QUERY[..2], &[flags, code], &QUERY[4..]].concat()
    }

    /// Asks a server that ignores the first datagram, and then sends a forged reply before a truncated one.
    async fn ask_with_tcp_reply(over_tcp: Vec<u8>) -> Result<Vec<u8>, ExchangeError> {
        let server = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let (udp, tcp) = (UdpSocket::bind(server).await.unwrap(), TcpListener::bind(server).await.unwrap());
        tokio::spawn(async move {
            udp.recv_from(&mut [0; 512]).await.unwrap();
            let (_, client) = udp.recv_from(&mut [0; 512]).await.unwrap();
            udp.send_to(&[&[0, 0], &reply(RESPONSE, 0)[2..]].concat(), client).await.unwrap();
            udp.send_to(&reply(TRUNCATED, 0), client).await.unwrap();
            let (mut stream, _) = tcp.accept().await.unwrap();
            assert_eq!(frames::read(&mut stream).await.unwrap(), QUERY);
            frames::write(&mut stream, &over_tcp).await.unwrap();
        });
        let querier = DnsQuerier::new(server).resending(ResendPauses::every(Duration::from_millis(10)));
        querier.ask(QueryTransport::Udp, QUERY, MAX_WAIT).await
    }

    #[tokio::test]
    async fn only_an_answer_over_tcp_replaces_a_truncated_one() {
        assert_eq!(ask_with_tcp_reply(reply(RESPONSE, 0)).await.unwrap(), reply(RESPONSE, 0));
        for (useless, reason) in [(reply(RESPONSE, 5), "REFUSED"), (QUERY.to_vec(), "does not match")] {
            let Err(ExchangeError::Truncated { reply: kept, source }) = ask_with_tcp_reply(useless).await else {
                panic!()
            };
            assert_eq!(kept, reply(TRUNCATED, 0));
            assert!(source.to_string().contains(reason), "{source}");
        }
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn both_transports_leave_from_the_source_address() {
        let server = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let (udp, tcp) = (UdpSocket::bind(server).await.unwrap(), TcpListener::bind(server).await.unwrap());
        let source = IpAddr::from([127, 0, 0, 9]);
        for transport in [QueryTransport::Udp, QueryTransport::Tcp] {
            tokio::spawn(DnsQuerier { source: Some(source), ..DnsQuerier::new(server) }.ask_only(transport, QUERY));
        }
        assert_eq!(udp.recv_from(&mut [0; 512]).await.unwrap().1.ip(), source);
        assert_eq!(tcp.accept().await.unwrap().1.ip(), source);
    }
}
