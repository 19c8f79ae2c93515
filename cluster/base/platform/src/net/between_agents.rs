//! Sockets for all traffic between agents. RPC and gossip use them instead of tokio's, so that a whole cluster can run
//! in one process on a simulated network.
//!
//! Without the feature `simulation` they are tokio's own types. Streams are split with `tokio::io::split`.

#![allow(clippy::useless_conversion, reason = "the sockets are other types with the feature")]

use std::{
    io,
    net::{IpAddr, Ipv6Addr, SocketAddr},
};

use socket2::{Domain, SockRef, Socket, Type};
use tokio::net::TcpSocket;
#[cfg(not(feature = "simulation"))]
pub use tokio::net::{TcpListener, TcpStream, UdpSocket};

#[cfg(feature = "simulation")]
pub use crate::simulation::sockets::{TcpListener, TcpStream, UdpSocket};

/// Connections that wait until they are accepted, as far as the system allows. Many agents connect at the same time when
/// a rack starts or a server fails.
const BACKLOG: u32 = 4096;
/// Bytes that wait in the socket of an accepted connection. A small message cannot overtake them.
const MAX_UNSENT_BYTES: u32 = 32 * 1024;

/// Listens for connections of other agents.
pub async fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return TcpListener::bind(address).await;
    }
    let socket = socket_for(address)?;
    super::system::allow_restart(&SockRef::from(&socket))?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        super::system::include_ipv4(&SockRef::from(&socket))?;
    }
    super::limit_unsent(&SockRef::from(&socket), MAX_UNSENT_BYTES);
    socket.bind(address)?;
    Ok(socket.listen(BACKLOG)?.into())
}

/// Opens the socket for datagrams of other agents.
pub async fn listen_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return UdpSocket::bind(address).await;
    }
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        super::system::include_ipv4(&socket)?;
    }
    super::system::prepare_udp(&socket);
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(tokio::net::UdpSocket::from_std(socket.into())?.into())
}

/// Connects to `address` from the address `source` of this host. The system selects one if that is unspecified, or of the
/// other family.
pub async fn connect_from(source: IpAddr, address: SocketAddr) -> io::Result<TcpStream> {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        if crate::simulation::packet_loss::is_rejected(source, address) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        while crate::simulation::packet_loss::is_handshake_dropped(source, address) {
            // As TCP repeats its first packet.
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        return TcpStream::connect(address).await;
    }
    let socket = socket_for(address)?;
    if !source.is_unspecified() && source.is_ipv4() == address.is_ipv4() {
        socket.bind(SocketAddr::new(source, 0))?;
    }
    Ok(socket.connect(address).await?.into())
}

/// Has the current runtime poll a connection that another runtime has accepted.
pub fn move_to_current_runtime(stream: &mut TcpStream) -> io::Result<()> {
    #[cfg(feature = "simulation")]
    let TcpStream::Real(stream) = stream else { return Ok(()) };
    let socket = SockRef::from(&*stream).try_clone()?;
    socket.set_nonblocking(true)?;
    *stream = tokio::net::TcpStream::from_std(socket.into())?;
    Ok(())
}

fn socket_for(address: SocketAddr) -> io::Result<TcpSocket> {
    if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
}
