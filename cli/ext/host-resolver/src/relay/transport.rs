//! One exchange with a name server, over the transport that the client has used.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
};

pub(super) const MAX_MESSAGE_BYTES: usize = 65_535;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RelayTransport {
    Udp,
    Tcp,
}

impl RelayTransport {
    /// Each exchange has a connected socket of its own, so its port is random, and a closed port is an error at once.
    pub(super) async fn exchange(self, server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
        if self == Self::Tcp {
            let mut stream = TcpStream::connect(server).await?;
            write_message(&mut stream, query).await?;
            return read_message(&mut stream).await;
        }
        let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(server).await?;
        socket.send(query).await?;
        let id = |message: &[u8]| message.first_chunk::<2>().copied();
        loop {
            let mut response = Vec::with_capacity(MAX_MESSAGE_BYTES);
            socket.recv_buf(&mut response).await?;
            if id(&response) == id(query) {
                return Ok(response);
            }
        }
    }
}

pub(super) async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

pub(super) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
