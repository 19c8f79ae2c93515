//! A UDP socket at one address, where the system does not tell the destinations of datagrams.

use std::{
    io,
    net::{self, SocketAddr},
};

use socket2::SockRef;
use tokio::net::UdpSocket;

use crate::system::unavailable;

/// A socket whose replies leave from the address that the client sent to.
pub struct ReplyingSocket {
    socket: UdpSocket,
    address: SocketAddr,
}

impl ReplyingSocket {
    /// Whether it can listen on all addresses.
    pub const TAKES_WILDCARD: bool = false;

    /// Must be called within the runtime that receives the datagrams.
    pub fn new(socket: net::UdpSocket) -> io::Result<Self> {
        let address = socket.local_addr()?;
        if address.ip().is_unspecified() {
            return Err(unavailable("UDP on all addresses"));
        }
        socket.set_nonblocking(true)?;
        Ok(Self { socket: UdpSocket::from_std(socket)?, address })
    }

    /// The length of the next datagram, its sender and its destination.
    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr, SocketAddr)> {
        let (length, client) = self.socket.recv_from(buffer).await?;
        Ok((length, client, self.address))
    }

    /// Sends a reply. Does not wait: without room in the socket it is an error.
    pub fn reply(&self, datagram: &[u8], _from: SocketAddr, to: SocketAddr) -> io::Result<()> {
        SockRef::from(&self.socket).send_to(datagram, &to.into()).map(drop)
    }
}
