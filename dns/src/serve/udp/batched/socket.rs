//! The UDP socket of a thread: creating it, waking its reader, and the arrival times of datagrams.
#![allow(
    unsafe_code,
    reason = "IP_PKTINFO, SIOCGSTAMPNS and a shutdown of a socket nobody connected have no safe binding"
)]

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    os::fd::AsRawFd,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use super::{super::unbound_socket, LOOK_UP};

/// The request for the arrival time of the last received datagram (`linux/sockios.h`; not in libc).
const SIOCGSTAMPNS: u64 = 0x8907;

/// Binds a socket to `address`, which it can share with other sockets of this agent.
pub(in crate::serve::udp) fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = unbound_socket(address)?;
    socket.set_read_timeout(Some(LOOK_UP))?;
    socket.bind(&address.into())?;
    let socket = UdpSocket::from(socket);
    if address.ip().is_unspecified() {
        request_local_address(&socket, address)?;
    }
    // No datagram has arrived yet. The call makes the system record arrival times from here on.
    let _ = last_arrival(&socket);
    Ok(socket)
}

/// Ends the wait of all readers of the socket.
pub(in crate::serve::udp) fn wake(socket: &UdpSocket) {
    // SAFETY: no memory is involved. On an unconnected UDP socket the call reports ENOTCONN, but Linux marks the socket
    // as shut down all the same and wakes its readers.
    let _ = unsafe { libc::shutdown(socket.as_raw_fd(), libc::SHUT_RD) };
}

/// Time since an arrival. If the wall clock was set back it is zero. If it was set forward, one batch may be dropped.
pub(super) fn age(arrival: SystemTime) -> Duration {
    SystemTime::now().duration_since(arrival).unwrap_or_default()
}

/// The arrival time of the last received datagram.
pub(super) fn last_arrival(socket: &UdpSocket) -> Option<SystemTime> {
    let mut stamp = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the request writes one timespec, and is given the address of one.
    let done = unsafe { libc::ioctl(socket.as_raw_fd(), SIOCGSTAMPNS as _, &raw mut stamp) };
    if done < 0 {
        return None;
    }
    let since = Duration::new(u64::try_from(stamp.tv_sec).ok()?, u32::try_from(stamp.tv_nsec).ok()?);
    UNIX_EPOCH.checked_add(since)
}

/// Makes the kernel report the destination address of each datagram.
fn request_local_address(socket: &UdpSocket, address: SocketAddr) -> io::Result<()> {
    let on: libc::c_int = 1;
    let (level, option) = match address {
        SocketAddr::V4(_) => (libc::IPPROTO_IP, libc::IP_PKTINFO),
        SocketAddr::V6(_) => (libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO),
    };
    // SAFETY: the option takes an int, and its address and size are given.
    let done = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            level,
            option,
            (&raw const on).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        )
    };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
