//! The UDP socket of a forward. Replies leave from the address that the client sent to, also if the socket listens on
//! all.

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::{self, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    os::fd::AsRawFd as _,
};

use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use tokio::{io::Interest, net::UdpSocket};

/// Bytes of datagrams that the system queues, if it allows that many. It drops further ones.
const RECEIVE_BUFFER_SIZE: usize = 1 << 20;

/// Both ends of a client's datagrams. They identify its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct SessionEndpoints {
    pub(super) client: SocketAddr,
    /// The address of this host that the client sends to. A link-local one has its interface as its scope.
    pub(super) local: SocketAddr,
}

/// A socket that receives the datagrams of a forward's clients.
pub(crate) struct DatagramListener {
    socket: UdpSocket,
    address: SocketAddr,
}

impl DatagramListener {
    /// Must be called within the runtime that receives the datagrams.
    pub(crate) fn new(socket: net::UdpSocket) -> io::Result<Self> {
        let address = socket.local_addr()?;
        match address {
            SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
            SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
        }
        setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BUFFER_SIZE)?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket: UdpSocket::from_std(socket)?, address })
    }

    /// The length and the endpoints of the next datagram.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SessionEndpoints)> {
        self.socket.async_io(Interest::READABLE, || self.try_receive(buffer)).await
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SessionEndpoints)> {
        let (mut parts, mut control) = ([IoSliceMut::new(buffer)], ControlBuffer([0; 64]));
        let message =
            recvmsg::<SockaddrStorage>(self.socket.as_raw_fd(), &mut parts, Some(&mut control.0), MsgFlags::empty())?;
        let client = message.address.as_ref().and_then(socket_address).ok_or(io::ErrorKind::InvalidData)?;
        let local = message.cmsgs()?.find_map(|control| local_address(&control, self.address.port()));
        Ok((message.bytes, SessionEndpoints { client, local: local.unwrap_or(self.address) }))
    }

    /// Sends a reply. Does not wait: without room in the socket it is an error.
    pub(super) fn reply(&self, endpoints: &SessionEndpoints, datagram: &[u8]) -> io::Result<()> {
        let (parts, client) = ([IoSlice::new(datagram)], SockaddrStorage::from(endpoints.client));
        let send = |source| sendmsg(self.socket.as_raw_fd(), &parts, &[source], MsgFlags::empty(), Some(&client));
        let (ipv4, ipv6);
        match endpoints.local {
            SocketAddr::V4(local) => {
                let ipi_spec_dst = libc::in_addr { s_addr: local.ip().to_bits().to_be() };
                ipv4 = libc::in_pktinfo { ipi_ifindex: 0, ipi_spec_dst, ipi_addr: libc::in_addr { s_addr: 0 } };
                send(ControlMessage::Ipv4PacketInfo(&ipv4))?
            }
            SocketAddr::V6(local) => {
                let ipi6_addr = libc::in6_addr { s6_addr: local.ip().octets() };
                ipv6 = libc::in6_pktinfo { ipi6_addr, ipi6_ifindex: local.scope_id() };
                send(ControlMessage::Ipv6PacketInfo(&ipv6))?
            }
        };
        Ok(())
    }
}

/// Room for one `IP_PKTINFO` or `IPV6_PKTINFO`, aligned as a control message.
#[repr(align(8))]
struct ControlBuffer([u8; 64]);

fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    let ipv4 = address.as_sockaddr_in().map(|address| SocketAddr::V4((*address).into()));
    ipv4.or_else(|| address.as_sockaddr_in6().map(|address| SocketAddr::V6((*address).into())))
}

/// The source address for replies, if the control message has it.
fn local_address(control: &ControlMessageOwned, port: u16) -> Option<SocketAddr> {
    match control {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some((Ipv4Addr::from_bits(u32::from_be(info.ipi_spec_dst.s_addr)), port).into())
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => {
            let address = Some(Ipv6Addr::from(info.ipi6_addr.s6_addr)).filter(|address| !address.is_multicast())?;
            let scope = if address.is_unicast_link_local() { info.ipi6_ifindex } else { 0 };
            Some(SocketAddrV6::new(address, port, 0, scope).into())
        }
        _ => None,
    }
}
