//! Finds a server that listens on all addresses, before a socket is bound to one of them at the same port.
//!
//! Linux refuses such a socket. Windows allows it, and so does macOS for TCP: it then takes the server's clients.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use socket2::Type;

use super::{bind_udp, socket_of_family};
use crate::system::IS_LINUX;

/// A server on this host accepts at once. A firewall may drop the refusal of a free port.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(250);

/// Fails with `AddrInUse` if a listener at `address` would take the clients of another.
pub fn check_tcp_port(address: SocketAddr) -> io::Result<()> {
    if !IS_LINUX && can_be_shared(address) && accepts_connections(address)? {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    Ok(())
}

/// Fails with `AddrInUse` if a UDP socket at `address` would take the datagrams of another.
pub fn check_udp_port(address: SocketAddr) -> io::Result<()> {
    if !cfg!(windows) || !can_be_shared(address) {
        return Ok(());
    }
    let wildcard = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    bind_udp(SocketAddr::new(wildcard, address.port())).map(drop)
}

fn can_be_shared(address: SocketAddr) -> bool {
    !address.ip().is_unspecified() && address.port() != 0
}

/// Binding the wildcard address is no test for TCP: on macOS that also fails if another user has the port at any one address.
fn accepts_connections(address: SocketAddr) -> io::Result<bool> {
    let socket = socket_of_family(address, Type::STREAM)?;
    #[cfg(windows)]
    super::windows::disable_syn_retransmission(&socket);
    let is_connected = socket.connect_timeout(&address.into(), CONNECT_TIMEOUT).is_ok();
    // The system can pick the free port as the source, which connects the socket to itself.
    Ok(is_connected && socket.local_addr()?.as_socket() != Some(address))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream, UdpSocket};

    use super::*;

    fn on_loopback(address: SocketAddr) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, address.port()).into()
    }

    #[test]
    #[ignore = "needs exclusive ports, which gVisor lacks"]
    fn a_listener_on_all_addresses_is_found() {
        let server = TcpListener::bind("0.0.0.0:0").unwrap();
        let address = on_loopback(server.local_addr().unwrap());
        assert!(accepts_connections(address).unwrap());
        let second = check_tcp_port(address).and_then(|()| crate::net::bind_tcp(address, 1));
        assert_eq!(second.unwrap_err().kind(), io::ErrorKind::AddrInUse);

        let client = TcpStream::connect(address).unwrap();
        assert!(!accepts_connections(client.local_addr().unwrap()).unwrap());
    }

    #[test]
    fn a_udp_socket_on_all_addresses_is_found() {
        let server = UdpSocket::bind("0.0.0.0:0").unwrap();
        let address = on_loopback(server.local_addr().unwrap());
        let second = check_udp_port(address).and_then(|()| bind_udp(address));
        assert_eq!(second.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
