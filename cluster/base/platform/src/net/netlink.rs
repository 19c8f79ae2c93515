//! Linux's routes and links (rtnetlink(7)), and the messages about changes of links and of the firewall.

use std::{
    io, iter,
    net::Ipv4Addr,
    os::fd::{AsRawFd as _, OwnedFd},
    time::Duration,
};

use nix::{
    errno::Errno,
    sys::socket::{self as system, AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType},
};
use tokio::io::{Interest, unix::AsyncFd};

use super::routing::{HostRoute, NetworkLink};
use crate::optional_call::NETLINK_GROUPS;

/// Sizes of `nlmsghdr`, `rtmsg`, `ifinfomsg` and `rtattr`.
const MESSAGE_HEADER_BYTES: usize = 16;
const ROUTE_HEADER_BYTES: usize = 12;
const LINK_HEADER_BYTES: usize = 16;
const ATTRIBUTE_HEADER_BYTES: usize = 4;
/// Offsets of `rtm_type` and `ifi_index`.
const ROUTE_TYPE_OFFSET: usize = 7;
const LINK_INDEX_OFFSET: usize = 4;
/// The kernel sends no longer datagram.
const MAX_DATAGRAM_BYTES: usize = 32 * 1024;

/// The route that a packet from this host would take.
pub fn route_to(address: Ipv4Addr) -> io::Result<HostRoute> {
    let header: [u8; ROUTE_HEADER_BYTES] = [libc::AF_INET as u8, 32, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let destination = [&8_u16.to_ne_bytes()[..], &libc::RTA_DST.to_ne_bytes(), &address.octets()].concat();
    let routes = match request(libc::RTM_GETROUTE, libc::NLM_F_ACK, &[&header[..], &destination].concat())? {
        Ok(routes) => routes,
        // The errors of a missing route, and of the types `unreachable`, `prohibit` and `blackhole`.
        Err(Errno::ENETUNREACH | Errno::EHOSTUNREACH | Errno::EACCES | Errno::EINVAL) => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    Ok(routes.first().and_then(|route| parse_route(route)).unwrap_or(HostRoute::Unreachable))
}

fn parse_route(route: &[u8]) -> Option<HostRoute> {
    match *route.get(ROUTE_TYPE_OFFSET)? {
        libc::RTN_LOCAL => Some(HostRoute::Local),
        libc::RTN_UNICAST => number(attribute(route.get(ROUTE_HEADER_BYTES..)?, libc::RTA_OIF)?).map(HostRoute::Link),
        _ => None,
    }
}

/// All links of this network namespace.
pub fn network_links() -> io::Result<Vec<NetworkLink>> {
    let links = request(libc::RTM_GETLINK, libc::NLM_F_DUMP, &[0; LINK_HEADER_BYTES])??;
    Ok(links.iter().filter_map(|link| parse_link(link)).collect())
}

fn parse_link(link: &[u8]) -> Option<NetworkLink> {
    let attributes = link.get(LINK_HEADER_BYTES..)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned();
    let kind = attribute(attributes, libc::IFLA_LINKINFO).and_then(|nested| attribute(nested, libc::IFLA_INFO_KIND));
    Some(NetworkLink {
        index: number(link.get(LINK_INDEX_OFFSET..)?)?,
        name: text(attribute(attributes, libc::IFLA_IFNAME)?),
        kind: kind.map_or_default(text),
        master: attribute(attributes, libc::IFLA_MASTER).and_then(number),
    })
}

/// The bodies of the kernel's responses, or its error.
fn request(kind: u16, flags: libc::c_int, body: &[u8]) -> io::Result<Result<Vec<Vec<u8>>, Errno>> {
    let socket = open(SockProtocol::NetlinkRoute, SockFlag::empty())?;
    let length = (MESSAGE_HEADER_BYTES + body.len()) as u32;
    let flags = (libc::NLM_F_REQUEST | flags) as u16;
    let sequence_and_port = [0; 8];
    let message = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &sequence_and_port, body];
    system::send(socket.as_raw_fd(), &message.concat(), MsgFlags::empty())?;

    let mut bodies = Vec::new();
    let mut datagram = vec![0; MAX_DATAGRAM_BYTES];
    loop {
        let length = system::recv(socket.as_raw_fd(), &mut datagram, MsgFlags::empty())?;
        for (kind, body) in messages(datagram.get(..length).unwrap_or_default()) {
            // Both end the responses. They carry a negated error number, which is 0 for a success.
            if !matches!(kind.into(), libc::NLMSG_DONE | libc::NLMSG_ERROR) {
                bodies.push(body.to_vec());
                continue;
            }
            return Ok(match number(body).unwrap_or_default().cast_signed() {
                0 => Ok(bodies),
                negated => Err(Errno::from_raw(-negated)),
            });
        }
    }
}

fn open(protocol: SockProtocol, flags: SockFlag) -> io::Result<OwnedFd> {
    Ok(system::socket(AddressFamily::Netlink, SockType::Datagram, flags | SockFlag::SOCK_CLOEXEC, protocol)?)
}

/// The types and bodies of the messages in a datagram.
fn messages(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    iter::from_fn(move || {
        let [l0, l1, l2, l3, k0, k1] = *rest.first_chunk()?;
        let body = take(&mut rest, MESSAGE_HEADER_BYTES, u32::from_ne_bytes([l0, l1, l2, l3]) as usize)?;
        Some((u16::from_ne_bytes([k0, k1]), body))
    })
}

/// The value of the first attribute of this type.
fn attribute(mut rest: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let [l0, l1, k0, k1] = *rest.first_chunk()?;
        let value = take(&mut rest, ATTRIBUTE_HEADER_BYTES, u16::from_ne_bytes([l0, l1]).into())?;
        if u16::from_ne_bytes([k0, k1]) & libc::NLA_TYPE_MASK as u16 == wanted {
            return Some(value);
        }
    }
}

/// Removes an item of `length` bytes with its padding, and returns what follows its header.
fn take<'b>(rest: &mut &'b [u8], header_bytes: usize, length: usize) -> Option<&'b [u8]> {
    let body = rest.get(header_bytes..length)?;
    *rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
    Some(body)
}

fn number(bytes: &[u8]) -> Option<u32> {
    bytes.first_chunk().copied().map(u32::from_ne_bytes)
}

/// A subscription to messages of the kernel. Only their types are read.
pub struct NetlinkEvents {
    socket: AsyncFd<OwnedFd>,
    is_relevant: fn(u16) -> bool,
}

impl NetlinkEvents {
    /// The changes of links and addresses. `None` if the host refuses.
    pub(super) fn of_interfaces() -> Option<Self> {
        const GROUPS: u32 = (libc::RTMGRP_LINK | libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR).cast_unsigned();
        NETLINK_GROUPS.best_effort(Self::subscribe(SockProtocol::NetlinkRoute, GROUPS, |_| true))
    }

    /// The changes of the chains and rules of nftables, which include those by `iptables-nft`. `None` if the kernel lacks it, or
    /// without `CAP_NET_ADMIN`.
    pub fn of_firewall() -> Option<Self> {
        Self::subscribe(SockProtocol::NetlinkNetFilter, 1 << (libc::NFNLGRP_NFTABLES - 1), is_about_chains).ok()
    }

    fn subscribe(protocol: SockProtocol, groups: u32, is_relevant: fn(u16) -> bool) -> io::Result<Self> {
        let socket = open(protocol, SockFlag::SOCK_NONBLOCK)?;
        system::bind(socket.as_raw_fd(), &NetlinkAddr::new(0, groups))?;
        // SAFETY: an `OwnedFd` keeps its descriptor open and unchanged until it is dropped.
        Ok(Self { socket: unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }?, is_relevant })
    }

    /// Waits for a message, and discards it with those that follow within `gathering_time`.
    pub async fn wait(&self, gathering_time: Duration) -> io::Result<()> {
        loop {
            let mut ready = self.socket.readable().await?;
            tokio::time::sleep(gathering_time).await;
            ready.clear_ready();
            if self.discard_messages()? {
                return Ok(());
            }
        }
    }

    /// Returns whether one of them may have been relevant.
    fn discard_messages(&self) -> io::Result<bool> {
        let mut datagram = vec![0; MAX_DATAGRAM_BYTES];
        let mut has_relevant = false;
        loop {
            has_relevant |= match system::recv(self.socket.as_raw_fd(), &mut datagram, MsgFlags::empty()) {
                Ok(length) => {
                    messages(datagram.get(..length).unwrap_or_default()).any(|(kind, _)| (self.is_relevant)(kind))
                }
                // It stands for messages that had no room.
                Err(Errno::ENOBUFS) => true,
                Err(Errno::EAGAIN) => return Ok(has_relevant),
                Err(error) => return Err(error.into()),
            };
        }
    }
}

/// The low byte of a type is that of nftables. Those of tables, chains and rules come before all others, such as those of sets.
fn is_about_chains(kind: u16) -> bool {
    libc::c_int::from(kind & 0xff) <= libc::NFT_MSG_DELRULE
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_header(kind: u16, value: &[u8]) -> Vec<u8> {
        let length = u16::try_from(ATTRIBUTE_HEADER_BYTES + value.len()).unwrap();
        let mut attribute = [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
        attribute.resize(attribute.len().next_multiple_of(4), 0);
        attribute
    }

    #[test]
    fn a_link_has_its_kind_and_its_bridge() {
        let link = [
            [0_u32, 7, 0, 0].map(u32::to_ne_bytes).concat(),
            with_header(libc::IFLA_IFNAME, b"veth1\0"),
            with_header(libc::IFLA_MASTER, &3_u32.to_ne_bytes()),
            with_header(libc::IFLA_LINKINFO | libc::NLA_F_NESTED as u16, &with_header(libc::IFLA_INFO_KIND, b"veth\0")),
        ]
        .concat();
        let expected = NetworkLink { index: 7, name: "veth1".into(), kind: "veth".into(), master: Some(3) };
        assert_eq!(parse_link(&link), Some(expected));
        assert_eq!(parse_link(&link[..LINK_HEADER_BYTES + 6]), None);
        assert_eq!(attribute(&[0; 8], libc::IFLA_IFNAME), None, "a length of 0 ends the list");
    }

    #[test]
    fn a_change_of_a_set_is_not_about_chains() {
        let of_nftables = |kind| u16::try_from(libc::NFNL_SUBSYS_NFTABLES << 8 | kind).unwrap();
        let about_chains =
            [libc::NFT_MSG_DELTABLE, libc::NFT_MSG_NEWCHAIN, libc::NFT_MSG_NEWRULE, libc::NFT_MSG_DELRULE];
        let others = [libc::NFT_MSG_NEWSET, libc::NFT_MSG_NEWSETELEM, libc::NFT_MSG_DELSETELEM, libc::NFT_MSG_NEWGEN];
        assert_eq!(about_chains.map(of_nftables).map(is_about_chains), [true; 4]);
        assert_eq!(others.map(of_nftables).map(is_about_chains), [false; 4]);
    }

    #[test]
    #[ignore = "needs rtnetlink, which gVisor has only in part"]
    fn the_kernel_reports_its_loopback() {
        assert_eq!(route_to(Ipv4Addr::new(127, 1, 2, 3)).unwrap(), HostRoute::Local);
        assert_ne!(route_to(Ipv4Addr::new(198, 51, 100, 1)).unwrap(), HostRoute::Local);
        assert!(network_links().unwrap().contains(&NetworkLink { index: 1, name: "lo".into(), ..Default::default() }));
    }
}
