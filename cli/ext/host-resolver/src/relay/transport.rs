//! One exchange with a name server, over the transport that the client has used.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpSocket, UdpSocket},
    time::timeout,
};

pub(super) const MAX_MESSAGE_BYTES: usize = 65_535;
/// Each further pause is twice as long.
const FIRST_RESEND_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RelayTransport {
    Udp,
    Tcp,
}

impl RelayTransport {
    pub(super) async fn exchange(self, server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
        self.exchange_from(None, server, query).await
    }

    /// Each exchange has a connected socket of its own, so its port is random, and a closed port is an error at once.
    pub(super) async fn exchange_from(
        self,
        source: Option<IpAddr>,
        server: SocketAddr,
        query: &[u8],
    ) -> io::Result<Vec<u8>> {
        if self == Self::Udp {
            let socket = UdpSocket::bind(source.map_or(any_source(server), |source| (source, 0).into())).await?;
            return exchange_datagrams(&socket, server, query).await;
        }
        let socket = if server.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if let Some(source) = source {
            socket.bind((source, 0).into())?;
        }
        let mut stream = socket.connect(server).await?;
        write_message(&mut stream, query).await?;
        read_message(&mut stream).await
    }
}

/// The local address that leaves the choice to the system.
pub(crate) fn any_source(server: SocketAddr) -> SocketAddr {
    if server.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() }
}

/// The query is sent again while there is no response. An agent that stops loses those that it has not read, and the client
/// would wait for seconds.
pub(crate) async fn exchange_datagrams(socket: &UdpSocket, server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    socket.connect(server).await?;
    let mut pause = FIRST_RESEND_PAUSE;
    loop {
        socket.send(query).await?;
        if let Ok(result) = timeout(pause, receive_response(socket, query)).await {
            return result;
        }
        pause *= 2;
    }
}

async fn receive_response(socket: &UdpSocket, query: &[u8]) -> io::Result<Vec<u8>> {
    let id = |message: &[u8]| message.first_chunk::<2>().copied();
    loop {
        let mut response = Vec::with_capacity(MAX_MESSAGE_BYTES);
        socket.recv_buf(&mut response).await?;
        if id(&response) == id(query) {
            return Ok(response);
        }
    }
}

pub(super) async fn read_message(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

pub(super) async fn write_message(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
