//! Sockets and interfaces on Windows.

use std::{io, os::windows::io::AsRawSocket as _, ptr};

use if_addrs::{IfAddr, Interface, get_if_addrs};
use ipnet::IpNet;
use socket2::Socket;
use windows_sys::Win32::Networking::WinSock::{
    SIO_TCP_INITIAL_RTO, SIO_UDP_CONNRESET, SOCKET, TCP_INITIAL_RTO_PARAMETERS, WSAIoctl,
};

use super::{
    interface::{HostInterface, InterfaceFlags},
    resolve_error::ResolveError,
};

/// Unix sockets, which tokio does not have here. The types stand in for theirs, and no function returns one.
pub mod local {
    use std::{io, path::Path};

    use socket2::Socket;
    pub use tokio::net::{TcpListener as LocalListener, TcpStream as LocalStream};

    fn unavailable<T>() -> io::Result<T> {
        Err(crate::system::unavailable("a unix socket"))
    }

    pub fn check_available() -> io::Result<()> {
        unavailable()
    }

    pub async fn connect(_: &Path) -> io::Result<LocalStream> {
        unavailable()
    }

    pub fn bind(_: &Path) -> io::Result<Socket> {
        unavailable()
    }

    pub fn is_bound_at(_: &Socket, _: &Path) -> bool {
        false
    }

    pub fn listener(_: Socket) -> io::Result<LocalListener> {
        unavailable()
    }
}

/// Closing connections do not hold a port here. `SO_REUSEADDR` would let a second agent bind that of the first.
pub(super) fn allow_restart(_: &Socket) -> io::Result<()> {
    Ok(())
}

/// Gives a socket at `::` IPv4, too.
pub(super) fn include_ipv4(socket: &Socket) -> io::Result<()> {
    socket.set_only_v6(false)
}

/// Without this, the next receive fails after each datagram to a closed port.
pub(super) fn prepare_udp(socket: &Socket) {
    let off = 0_u32;
    let mut returned = 0;
    let socket = socket.as_raw_socket() as SOCKET;
    let input = (&raw const off).cast();
    // SAFETY: the call reads the four bytes of `off` and writes to `returned`. If it fails, receivers see the errors.
    unsafe {
        WSAIoctl(socket, SIO_UDP_CONNRESET, input, 4, ptr::null_mut(), 0, &raw mut returned, ptr::null_mut(), None)
    };
}

/// Without this, a connection that is refused is attempted again for 2 s. Only for addresses of this host, where no packet
/// is lost.
pub(super) fn disable_syn_retransmission(socket: &Socket) {
    /// Windows 10, version 1709, is the first that knows [`NO_RETRANSMISSIONS`].
    const FIRST_BUILD: u32 = 16_299;
    const UNSPECIFIED_RTT: u16 = u16::MAX;
    const NO_RETRANSMISSIONS: u8 = 0xFE;

    if crate::host::windows_version().dwBuildNumber < FIRST_BUILD {
        return;
    }
    let parameters = TCP_INITIAL_RTO_PARAMETERS { Rtt: UNSPECIFIED_RTT, MaxSynRetransmissions: NO_RETRANSMISSIONS };
    let mut returned = 0;
    // SAFETY: the call reads `parameters`, whose size it is given, and writes to `returned`.
    let result = unsafe {
        WSAIoctl(
            socket.as_raw_socket() as SOCKET,
            SIO_TCP_INITIAL_RTO,
            (&raw const parameters).cast(),
            size_of_val(&parameters) as u32,
            ptr::null_mut(),
            0,
            &raw mut returned,
            ptr::null_mut(),
            None,
        )
    };
    if result != 0 {
        let error = io::Error::last_os_error();
        tracing::trace!(target: "agent", %error, "Cannot disable the retransmission of SYN: a refusal takes 2 s");
    }
}

/// The names of the interfaces in the system's order, and their addresses.
pub(super) fn interfaces() -> io::Result<(Vec<String>, Vec<HostInterface>)> {
    let all = get_if_addrs()?;
    Ok((all.iter().map(|each| each.name.clone()).collect(), all.into_iter().map(interface).collect()))
}

fn interface(listed: Interface) -> HostInterface {
    let length = match &listed.addr {
        IfAddr::V4(address) => address.prefixlen,
        IfAddr::V6(address) => address.prefixlen,
    };
    let network = IpNet::new(listed.ip(), length).unwrap_or_else(|_| listed.ip().into());
    let is_shared = !listed.is_loopback() && !listed.is_p2p();
    let flags = [
        (InterfaceFlags::UP, listed.is_oper_up()),
        (InterfaceFlags::BROADCAST, is_shared),
        (InterfaceFlags::LOOPBACK, listed.is_loopback()),
        (InterfaceFlags::POINT_TO_POINT, listed.is_p2p()),
        (InterfaceFlags::MULTICAST, is_shared),
    ];
    HostInterface::new(listed.name, network, flags)
}

/// The number of the interface with this name, which is the zone of a link-local IPv6 address.
pub fn interface_index(name: &str) -> Option<u32> {
    if_addrs::get_if_addrs().ok()?.into_iter().find(|interface| interface.name == name)?.index
}

/// Classifies an error of `getaddrinfo`.
pub(super) fn resolve_error(error: io::Error) -> ResolveError {
    use windows_sys::Win32::Networking::WinSock::{WSAHOST_NOT_FOUND, WSANO_DATA, WSATRY_AGAIN};
    match error.raw_os_error() {
        None | Some(WSAHOST_NOT_FOUND | WSANO_DATA) => ResolveError::Unknown,
        Some(WSATRY_AGAIN) => ResolveError::Unavailable,
        Some(_) => ResolveError::Io(error.into()),
    }
}
