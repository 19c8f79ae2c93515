//! Calls for networks in place of Linux's own.

use std::{
    fs::File,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use socket2::Socket;

use super::{
    interface::HostInterface,
    routing::{HostRoute, NetworkLink},
};
use crate::system::unavailable;

/// An address for documentation (RFC 5737), to which only the default route leads.
const ELSEWHERE: (Ipv4Addr, u16) = (Ipv4Addr::new(198, 51, 100, 1), 53);

/// The kernel moves no bytes between sockets here: callers copy them.
pub enum KernelPipe {}

impl KernelPipe {
    pub fn open(_size: usize) -> Option<Self> {
        None
    }

    pub fn fill_from(&self, _: &Socket, _length: usize) -> io::Result<Option<usize>> {
        match *self {}
    }

    pub fn empty_into(&self, _: &Socket, _length: usize) -> io::Result<Option<usize>> {
        match *self {}
    }

    pub fn read_exact(&self, _: &mut [u8]) -> io::Result<()> {
        match *self {}
    }
}

/// Not known here: the system's limit on retransmissions ends such a connection.
pub fn unanswered_time(_: &Socket) -> Option<Duration> {
    None
}

/// The system decides here which errors a socket reports.
pub fn report_icmp_errors(_: &UdpSocket) -> io::Result<()> {
    Ok(())
}

pub fn discard_icmp_errors(_: &Socket) {}

/// The size of the send buffer is the limit here.
pub(super) fn limit_unsent(_: &Socket, _bytes: u32) {}

/// The system's limit applies here.
pub fn force_receive_buffer(socket: &Socket, bytes: usize) -> io::Result<()> {
    socket.set_recv_buffer_size(bytes)
}

pub fn udp_socket_in(_namespace: &File, _local: SocketAddr) -> io::Result<UdpSocket> {
    Err(unavailable("a network namespace"))
}

pub fn route_to(_: Ipv4Addr) -> io::Result<HostRoute> {
    Err(unavailable("the routing table"))
}

pub fn network_links() -> io::Result<Vec<NetworkLink>> {
    Err(unavailable("the list of links"))
}

/// The system sends no events here: callers poll.
pub enum NetlinkEvents {}

impl NetlinkEvents {
    pub(super) fn of_interfaces() -> Option<Self> {
        None
    }

    pub fn of_firewall() -> Option<Self> {
        None
    }

    pub async fn wait(&self, _gathering_time: Duration) -> io::Result<()> {
        match *self {}
    }
}

/// Not known here.
pub(super) fn unsettled_addresses() -> Vec<(Ipv6Addr, String, super::interface::UnsettledAddress)> {
    Vec::new()
}

/// Connecting a UDP socket sends nothing, and selects the address of the route.
pub(super) fn default_interface(all: &[HostInterface]) -> Option<String> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    let source = socket.connect(ELSEWHERE).and_then(|()| socket.local_addr()).ok()?.ip();
    all.iter().find(|each| each.address.addr() == source).map(|each| each.name.clone())
}
