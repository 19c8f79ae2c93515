//! Sockets and interfaces on Unix.

use std::{io, net::IpAddr};

use ipnet::IpNet;
use nix::{
    ifaddrs::{InterfaceAddress, getifaddrs},
    net::if_::InterfaceFlags as SystemFlags,
    sys::socket::SockaddrStorage,
};
use socket2::Socket;

use super::{
    interface::{HostInterface, InterfaceFlags},
    resolve_error::ResolveError,
};
use crate::optional_call::{SO_REUSEADDR, SO_SNDBUF};

/// Unix sockets.
pub mod local {
    use std::{
        fs, io,
        os::unix::{fs::FileTypeExt as _, net},
        path::Path,
    };

    use socket2::Socket;
    pub use tokio::net::{UnixListener as LocalListener, UnixStream as LocalStream};

    /// Fails on systems that have none.
    pub fn check_available() -> io::Result<()> {
        Ok(())
    }

    pub async fn connect(path: &Path) -> io::Result<LocalStream> {
        LocalStream::connect(path).await
    }

    /// Listens at `path`. The file of a killed process is replaced, which is one that accepts no connections.
    pub fn bind(path: &Path) -> io::Result<Socket> {
        match fs::symlink_metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
            Ok(metadata) if !metadata.file_type().is_socket() => {
                return Err(io::Error::new(
                    io::ErrorKind::AlreadyExists,
                    "a file with this name exists and is not a socket",
                ));
            }
            Ok(_) if net::UnixStream::connect(path).is_ok() => return Err(io::ErrorKind::AddrInUse.into()),
            Ok(_) => fs::remove_file(path)?,
        }
        net::UnixListener::bind(path).map(Socket::from)
    }

    /// Whether a socket listens at `path`, and clients find its file.
    pub fn is_bound_at(socket: &Socket, path: &Path) -> bool {
        socket.local_addr().is_ok_and(|own| own.as_pathname() == Some(path)) && path.exists()
    }

    /// Must be called within the runtime that accepts the connections.
    pub fn listener(socket: Socket) -> io::Result<LocalListener> {
        socket.set_nonblocking(true)?;
        LocalListener::from_std(socket.into())
    }
}

/// Lets a listener bind while connections of the process before are still closing.
pub(super) fn allow_restart(socket: &Socket) -> io::Result<()> {
    SO_REUSEADDR.unless_refused(socket.set_reuse_address(true)).map(drop)
}

/// A socket at `::` has IPv4, too, unless the host's administrator says otherwise.
pub(super) fn include_ipv4(_: &Socket) -> io::Result<()> {
    Ok(())
}

/// Lets a socket send datagrams of any size. macOS refuses those that exceed the buffer, which has 9 KiB by default.
pub(super) fn prepare_udp(socket: &Socket) {
    const SEND_BUFFER: usize = 128 * 1024;
    if socket.send_buffer_size().is_ok_and(|size| size < SEND_BUFFER) {
        SO_SNDBUF.best_effort(socket.set_send_buffer_size(SEND_BUFFER));
    }
}

/// The names of the interfaces in the system's order, and their addresses.
pub(super) fn interfaces() -> io::Result<(Vec<String>, Vec<HostInterface>)> {
    // Each interface is first listed without an IP address, in order of creation.
    let all: Vec<InterfaceAddress> = getifaddrs()?.collect();
    Ok((all.iter().map(|each| each.interface_name.clone()).collect(), all.into_iter().filter_map(interface).collect()))
}

fn interface(listed: InterfaceAddress) -> Option<HostInterface> {
    let address = ip(listed.address.as_ref()?)?;
    let netmask = listed.netmask.as_ref().and_then(ip);
    let network = netmask.and_then(|netmask| IpNet::with_netmask(address, netmask).ok());
    let flags = [
        (InterfaceFlags::UP, SystemFlags::IFF_UP),
        (InterfaceFlags::BROADCAST, SystemFlags::IFF_BROADCAST),
        (InterfaceFlags::LOOPBACK, SystemFlags::IFF_LOOPBACK),
        (InterfaceFlags::POINT_TO_POINT, SystemFlags::IFF_POINTOPOINT),
        (InterfaceFlags::MULTICAST, SystemFlags::IFF_MULTICAST),
    ];
    let flags = flags.map(|(flag, of_system)| (flag, listed.flags.contains(of_system)));
    Some(HostInterface::new(listed.interface_name, network.unwrap_or_else(|| address.into()), flags))
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
}

/// The number of the interface with this name, which is the zone of a link-local IPv6 address.
pub fn interface_index(name: &str) -> Option<u32> {
    nix::net::if_::if_nametoindex(name).ok()
}

/// Classifies an error of `getaddrinfo`, of which the standard library keeps only the text.
pub(super) fn resolve_error(error: io::Error) -> ResolveError {
    if error.raw_os_error().is_some() {
        return ResolveError::Io(error.into());
    }
    // SAFETY: the result is a string with static lifetime.
    let temporary = unsafe { std::ffi::CStr::from_ptr(libc::gai_strerror(libc::EAI_AGAIN)) };
    let is_temporary = error.to_string().ends_with(&*temporary.to_string_lossy());
    if is_temporary { ResolveError::Unavailable } else { ResolveError::Unknown }
}
