//! A UDP socket that knows where each datagram was sent to (`IP_PKTINFO`).

use std::{
    io::{self, IoSlice, IoSliceMut},
    net::{self, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    os::fd::AsRawFd as _,
};

use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use socket2::SockRef;
use tokio::{io::Interest, net::UdpSocket};

use crate::optional_call::FORWARD_PKTINFO;

/// A socket whose replies leave from the address that the client sent to, also if it listens on all.
pub struct ReplyingSocket {
    socket: UdpSocket,
    address: SocketAddr,
    /// Whether datagrams carry their local address. Only a wildcard socket needs that.
    has_packet_info: bool,
}

impl ReplyingSocket {
    /// Whether it can listen on all addresses.
    pub const TAKES_WILDCARD: bool = true;

    /// Must be called within the runtime that receives the datagrams.
    pub fn new(socket: net::UdpSocket) -> io::Result<Self> {
        let address = socket.local_addr()?;
        let enable = || match address {
            SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true),
            SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true),
        };
        let has_packet_info = address.ip().is_unspecified() && FORWARD_PKTINFO.unless_refused(enable())?.is_some();
        socket.set_nonblocking(true)?;
        Ok(Self { socket: UdpSocket::from_std(socket)?, address, has_packet_info })
    }

    /// The length of the next datagram, its sender and its destination. A link-local one has its interface as its scope.
    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr, SocketAddr)> {
        self.socket.async_io(Interest::READABLE, || self.try_receive(buffer)).await
    }

    fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr, SocketAddr)> {
        let mut parts = [IoSliceMut::new(buffer)];
        let mut control = ControlBuffer([0; 64]);
        let message =
            recvmsg::<SockaddrStorage>(self.socket.as_raw_fd(), &mut parts, Some(&mut control.0), MsgFlags::empty())?;
        let client = message.address.as_ref().and_then(socket_address).ok_or(io::ErrorKind::InvalidData)?;
        let local = message.cmsgs()?.find_map(|control| local_address(&control, self.address.port()));
        Ok((message.bytes, client, local.unwrap_or(self.address)))
    }

    /// Sends a reply. Does not wait: without room in the socket it is an error.
    pub fn reply(&self, datagram: &[u8], from: SocketAddr, to: SocketAddr) -> io::Result<()> {
        // macOS leaves a socket bound to all addresses after a datagram with a source address of its own.
        if !self.has_packet_info {
            return SockRef::from(&self.socket).send_to(datagram, &to.into()).map(drop);
        }
        let parts = [IoSlice::new(datagram)];
        let client = SockaddrStorage::from(to);
        let send = |source| sendmsg(self.socket.as_raw_fd(), &parts, &[source], MsgFlags::empty(), Some(&client));
        let (ipv4, ipv6);
        match from {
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
            // macOS reports only the destination in the header.
            let address = if info.ipi_spec_dst.s_addr == 0 { info.ipi_addr } else { info.ipi_spec_dst };
            Some((Ipv4Addr::from_bits(u32::from_be(address.s_addr)), port).into())
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => {
            let address = Some(Ipv6Addr::from(info.ipi6_addr.s6_addr)).filter(|address| !address.is_multicast())?;
            let scope = if address.is_unicast_link_local() { info.ipi6_ifindex } else { 0 };
            Some(SocketAddrV6::new(address, port, 0, scope).into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_socket_at_one_address_names_no_source() {
        let [socket, client] = [(); 2].map(|()| net::UdpSocket::bind("127.0.0.1:0").unwrap());
        let address = socket.local_addr().unwrap();
        let other = SocketAddr::from(([127, 0, 0, 2], address.port()));
        let socket = ReplyingSocket::new(socket).unwrap();
        socket.reply(b"x", other, client.local_addr().unwrap()).unwrap();
        assert_eq!(client.recv_from(&mut [0]).unwrap(), (1, address));
        assert_eq!(socket.socket.local_addr().unwrap(), address);
    }
}
