//! Sockets: those between agents and for clients, unix sockets, the destinations of datagrams, pipes in the kernel, the
//! host's interfaces and the agent's own address among them, its routes, and host names.

mod between_agents;
mod client_stream;
mod connect;
mod datagrams;
mod interface;
mod interface_changes;
mod linger;
pub mod own_address;
mod resolve_error;
pub mod resolver;
mod routing;
mod shared_ports;

use std::{io, net::SocketAddr};

use socket2::{Domain, Socket, Type};

pub use self::{
    between_agents::{TcpListener, TcpStream, UdpSocket, connect_from, listen, listen_udp, move_to_current_runtime},
    client_stream::{ClientStream, ClientTcpStream},
    connect::{ConnectFailure, connect_first, connect_host, connect_tcp},
    datagrams::{allow_large_datagrams, receive_datagram, receive_whole_datagram},
    interface::{HostInterface, InterfaceFlags, RESOLVER_LINK, is_private},
    interface_changes::InterfaceChanges,
    linger::reset_on_close,
    routing::{HostRoute, NetworkLink},
    shared_ports::{check_tcp_port, check_udp_port},
    system::{interface_index, local},
};

cfg_select! {
    linux => {
        mod linux;
        mod netlink;
        pub use self::linux::{
            KernelPipe, discard_icmp_errors, force_receive_buffer, report_icmp_errors, udp_socket_in, unanswered_time,
        };
        use self::linux::{default_interface, limit_unsent, unsettled_addresses};
        pub use self::netlink::{NetlinkEvents, network_links, route_to};
    }
    _ => {
        mod fallback;
        pub use self::fallback::{
            KernelPipe, NetlinkEvents, discard_icmp_errors, force_receive_buffer, network_links, report_icmp_errors,
            route_to, udp_socket_in, unanswered_time,
        };
        use self::fallback::{default_interface, limit_unsent, unsettled_addresses};
    }
}
cfg_select! {
    any(target_os = "linux", target_vendor = "apple") => {
        mod destinations;
        pub use self::destinations::ReplyingSocket;
    }
    _ => {
        mod one_destination;
        pub use self::one_destination::ReplyingSocket;
    }
}
cfg_select! {
    unix => {
        mod unix;
        use self::unix as system;
    }
    windows => {
        mod windows;
        use self::windows as system;
    }
}

/// A listener for clients. Like all their sockets it is for one address family, so that IPv4 clients have IPv4 addresses.
pub fn bind_tcp(address: SocketAddr, backlog: i32) -> io::Result<Socket> {
    let socket = socket_of_family(address, Type::STREAM)?;
    system::allow_restart(&socket)?;
    socket.bind(&address.into())?;
    socket.listen(backlog)?;
    Ok(socket)
}

/// A socket for the datagrams of clients.
pub fn bind_udp(address: SocketAddr) -> io::Result<Socket> {
    let socket = unbound_udp(address)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// [`bind_udp`] for callers that set options before they bind it.
pub fn unbound_udp(address: SocketAddr) -> io::Result<Socket> {
    socket_of_family(address, Type::DGRAM).inspect(system::prepare_udp)
}

/// This host has used all of its source ports for one destination.
#[derive(Debug, thiserror::Error)]
#[error("this host has run out of ephemeral ports")]
struct OutOfPorts;

/// Marks the error of an attempt to connect to `address` for [`is_out_of_ports`]. The system reports the same error if this
/// host has no address from which to connect, but then for UDP, too.
pub fn explain_connect_error(error: io::Error, address: SocketAddr) -> io::Error {
    let has_source = || unbound_udp(address).and_then(|socket| socket.connect(&address.into())).is_ok();
    if error.kind() == io::ErrorKind::AddrNotAvailable && has_source() {
        io::Error::new(error.kind(), OutOfPorts)
    } else {
        error
    }
}

/// Whether [`explain_connect_error`] has found that this host has no free source port.
pub fn is_out_of_ports(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<OutOfPorts>())
}

/// Whether the kernel has IPv6. One that was booted without it refuses such sockets.
pub fn has_ipv6() -> bool {
    #[cfg(unix)]
    if let Err(error) = Socket::new(Domain::IPV6, Type::DGRAM, None) {
        return error.raw_os_error() != Some(libc::EAFNOSUPPORT);
    }
    true
}

fn socket_of_family(address: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    Ok(socket)
}

/// The host's addresses in the order of their interfaces, IPv4 before IPv6, without temporary ones. Empty if the
/// system reports an error.
pub fn interfaces() -> Vec<HostInterface> {
    let (names, mut all) = crate::optional_call::GETIFADDRS.best_effort(system::interfaces()).unwrap_or_default();
    let default = default_interface(&all);
    let unsettled = unsettled_addresses();
    all.retain_mut(|each| {
        let found = unsettled.iter().find(|(address, name, _)| each.address.addr() == *address && each.name == *name);
        let kind = found.map(|(_, _, kind)| *kind);
        each.default = default.as_ref() == Some(&each.name);
        each.flags.set(InterfaceFlags::TENTATIVE, kind == Some(interface::UnsettledAddress::Tentative));
        kind != Some(interface::UnsettledAddress::Temporary)
    });
    all.sort_by_key(|each| (names.iter().position(|name| *name == each.name), each.address.addr().is_ipv6()));
    all
}

#[cfg(test)]
mod tests {
    use std::net::{self, Ipv4Addr};

    use super::*;

    const ANY_PORT: SocketAddr = SocketAddr::new(net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

    fn address_of(socket: &Socket) -> SocketAddr {
        socket.local_addr().unwrap().as_socket().unwrap()
    }

    #[test]
    fn a_second_agent_gets_no_port_of_the_first() {
        let (tcp, udp) = (bind_tcp(ANY_PORT, 1).unwrap(), bind_udp(ANY_PORT).unwrap());
        for second in [bind_tcp(address_of(&tcp), 1), bind_udp(address_of(&udp))] {
            assert_eq!(second.unwrap_err().kind(), io::ErrorKind::AddrInUse);
        }
    }

    #[test]
    fn loopback_is_an_interface() {
        let all = interfaces();
        let loopback = all.iter().find(|each| each.address.addr() == Ipv4Addr::LOCALHOST).unwrap();
        assert!(loopback.flags.contains(InterfaceFlags::UP | InterfaceFlags::LOOPBACK), "{all:?}");
        assert_eq!((loopback.address.prefix_len(), loopback.default), (8, false));
    }

    #[tokio::test]
    async fn a_large_reply_comes_from_the_address_of_its_request() {
        let socket = bind_udp(ANY_PORT).unwrap();
        let (address, client) = (address_of(&socket), net::UdpSocket::bind(ANY_PORT).unwrap());
        let socket = ReplyingSocket::new(socket.into()).unwrap();
        client.send_to(b"request", address).unwrap();
        let mut buffer = vec![0; 65_535];
        let received = socket.receive(&mut buffer).await.unwrap();
        assert_eq!(received, (7, client.local_addr().unwrap(), address));
        socket.reply(&[7; 20_000], address, received.1).unwrap();
        assert_eq!(client.recv_from(&mut buffer).unwrap(), (20_000, address));
    }
}
