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

use usher_platform::optional_call::SIOCGSTAMPNS;

use super::{super::unbound_socket, RECEIVE_TIMEOUT};

/// `SIOCGSTAMPNS` of `linux/sockios.h`, which libc lacks.
const ARRIVAL_TIME_REQUEST: u64 = 0x8907;

/// Binds a socket to `address`, which it can share with other sockets of this agent.
pub(in crate::serve::udp) fn bind(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = unbound_socket(address)?;
    // Threads share the address, and so does the socket for the next process.
    socket.set_reuse_port(true)?;
    socket.set_read_timeout(Some(RECEIVE_TIMEOUT))?;
    socket.bind(&address.into())?;
    let socket = UdpSocket::from(socket);
    request_local_address(&socket, address)?;
    // No datagram has arrived yet. The call makes the system record arrival times from here on.
    SIOCGSTAMPNS.best_effort(last_arrival(&socket));
    Ok(socket)
}

/// Ends the wait of all readers of the socket.
pub(in crate::serve::udp) fn wake(socket: &UdpSocket) {
    // SAFETY: no memory is involved. On an unconnected UDP socket the call reports ENOTCONN, but Linux marks the socket
    // as shut down all the same and wakes its readers.
    let _ = unsafe { libc::shutdown(socket.as_raw_fd(), libc::SHUT_RD) };
}

/// Blocks until the socket or the pipe is readable. It returns early on an error, after which the caller waits in the
/// socket again.
pub(super) fn wait_while_idle(socket: &UdpSocket, stop: &io::PipeReader) {
    let mut files =
        [socket.as_raw_fd(), stop.as_raw_fd()].map(|fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 });
    // SAFETY: the array has the length that is passed.
    let _ = unsafe { libc::poll(files.as_mut_ptr(), files.len() as libc::nfds_t, -1) };
}

/// Time since an arrival. If the wall clock was set back it is zero. If it was set forward, one batch may be dropped.
pub(super) fn age(arrival: SystemTime) -> Duration {
    SystemTime::now().duration_since(arrival).unwrap_or_default()
}

/// The arrival time of the last received datagram.
pub(super) fn last_arrival(socket: &UdpSocket) -> io::Result<SystemTime> {
    let mut stamp = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the request writes one timespec, and is given the address of one.
    let done = unsafe { libc::ioctl(socket.as_raw_fd(), ARRIVAL_TIME_REQUEST as _, &raw mut stamp) };
    if done < 0 {
        return Err(io::Error::last_os_error());
    }
    let since = u64::try_from(stamp.tv_sec).ok().zip(u32::try_from(stamp.tv_nsec).ok());
    let arrival = since.and_then(|(seconds, nanoseconds)| UNIX_EPOCH.checked_add(Duration::new(seconds, nanoseconds)));
    arrival.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Makes the kernel report the destination address of each datagram, if `address` is a wildcard.
pub(super) fn request_local_address(socket: &UdpSocket, address: SocketAddr) -> io::Result<()> {
    if !address.ip().is_unspecified() {
        return Ok(());
    }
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
