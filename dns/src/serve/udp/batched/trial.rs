//! Tries the calls that batches need on a socket of its own, before the DNS sockets are bound.
//!
//! The backend has to be known first, because hickory-server binds other sockets: one for each address of the host in place
//! of a wildcard.

use std::{
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
};

use socket2::SockRef;
use usher_platform::{
    net::bind_udp,
    optional_call::{DNS_PKTINFO, RECVMMSG, SENDMMSG, SO_RCVTIMEO, SO_REUSEPORT},
};

use super::{RECEIVE_TIMEOUT, gso::send_nothing, mmsg::MmsgBatch, socket::request_local_address};

/// Whether the host refuses a call that batches need at this address. Each refusal is logged.
pub(in crate::serve::udp) fn is_refused(ip: IpAddr) -> bool {
    let address = SocketAddr::new(ip, 0);
    // Binding the DNS socket fails in the same way, and reports the error with its port.
    let Ok(socket) = bind_nonblocking(address) else { return false };
    let results = [
        (&SO_REUSEPORT, SockRef::from(&socket).set_reuse_port(true)),
        (&SO_RCVTIMEO, socket.set_read_timeout(Some(RECEIVE_TIMEOUT))),
        (&DNS_PKTINFO, request_local_address(&socket, address)),
        (&RECVMMSG, MmsgBatch::new(ip.is_unspecified()).receive(&socket).map(drop)),
        (&SENDMMSG, send_nothing(&socket)),
    ];
    // Other errors, such as that of an empty socket, come from a call that was accepted.
    results.map(|(call, result)| matches!(call.unless_refused(result), Ok(None))).contains(&true)
}

fn bind_nonblocking(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = bind_udp(address)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}
