//! Decides who may query the relay's shared address: this host and its containers, and no other host.
//!
//! A client is judged by the link over which its response would leave. So a spoofed address gets no response out.

use std::{
    collections::HashSet,
    io,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use usher_platform::net::{HostRoute, NetworkLink, network_links, route_to};

/// An address for documentation (RFC 5737), to which only the default route leads.
const ELSEWHERE: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
/// Time for which the list of links is used. It is read again at once for a link that is not in it.
const MAX_LIST_AGE: Duration = Duration::from_secs(1);
/// Kinds of links whose other end is in a network namespace of the same kernel.
const PAIRED_KINDS: [&str; 2] = ["veth", "netkit"];
/// A container manager gives such a name to the end that is inside, and leads to a network.
const UPLINK_PREFIXES: [&str; 3] = ["eth", "en", "host0"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RelayClient {
    ThisHost,
    Container,
}

#[derive(Default)]
pub(super) struct ClientAdmission(Mutex<Option<LinkList>>);

struct LinkList {
    read: Instant,
    all: HashSet<u32>,
    internal: HashSet<u32>,
}

impl ClientAdmission {
    /// The admission for a listener's address; `None` on loopback, which only this host reaches.
    pub(super) fn for_listener(address: IpAddr) -> Option<Self> {
        (!address.is_loopback()).then(Self::default)
    }

    /// `None` for another host.
    pub(super) fn identify(&self, client: IpAddr) -> io::Result<Option<RelayClient>> {
        identify_by_route(client, route_to, |index| self.is_internal(index))
    }

    fn is_internal(&self, index: u32) -> io::Result<bool> {
        let mut cached = self.0.lock();
        let list = match cached.take().filter(|list| list.read.elapsed() < MAX_LIST_AGE && list.all.contains(&index)) {
            Some(list) => list,
            None => {
                let links = network_links()?;
                let internal = internal_links(&links, route_to(ELSEWHERE)?);
                LinkList { read: Instant::now(), all: links.iter().map(|link| link.index).collect(), internal }
            }
        };
        Ok(cached.insert(list).internal.contains(&index))
    }
}

fn identify_by_route(
    client: IpAddr,
    route_to: impl FnOnce(Ipv4Addr) -> io::Result<HostRoute>,
    is_internal: impl FnOnce(u32) -> io::Result<bool>,
) -> io::Result<Option<RelayClient>> {
    let route = match client {
        _ if client.is_loopback() => HostRoute::Local,
        IpAddr::V4(address) => route_to(address)?,
        IpAddr::V6(_) => HostRoute::Unreachable,
    };
    Ok(match route {
        HostRoute::Local => Some(RelayClient::ThisHost),
        HostRoute::Link(index) => is_internal(index)?.then_some(RelayClient::Container),
        HostRoute::Unreachable => None,
    })
}

/// The links that lead only to namespaces of this host: pairs, and bridges that have no other ports.
fn internal_links(links: &[NetworkLink], default_route: HostRoute) -> HashSet<u32> {
    let is_pair = |link: &NetworkLink| {
        PAIRED_KINDS.contains(&link.kind.as_str()) && !UPLINK_PREFIXES.iter().any(|it| link.name.starts_with(it))
    };
    let open_bridges: HashSet<u32> =
        links.iter().filter(|port| !is_pair(port)).filter_map(|port| port.master).collect();
    let is_closed_bridge = |link: &NetworkLink| link.kind == "bridge" && !open_bridges.contains(&link.index);
    let internal = links.iter().filter(|link| is_pair(link) || is_closed_bridge(link));
    internal.map(|link| link.index).filter(|index| HostRoute::Link(*index) != default_route).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::detection::{FORWARDER, SHARED_ADDRESS};

    #[test]
    fn only_the_shared_address_needs_an_admission() {
        assert!(ClientAdmission::for_listener(SHARED_ADDRESS.into()).is_some());
        assert!(ClientAdmission::for_listener(FORWARDER).is_none());
    }

    #[test]
    fn a_client_is_judged_by_the_route_of_its_response() {
        const INTERNAL: u32 = 1;
        for (client, route, expected) in [
            ("127.0.0.1", HostRoute::Unreachable, Some(RelayClient::ThisHost)),
            ("10.0.0.5", HostRoute::Local, Some(RelayClient::ThisHost)),
            ("172.17.0.2", HostRoute::Link(INTERNAL), Some(RelayClient::Container)),
            ("10.0.0.6", HostRoute::Link(2), None),
            ("10.9.0.1", HostRoute::Unreachable, None),
            ("fd00::2", HostRoute::Link(INTERNAL), None),
        ] {
            let found = identify_by_route(client.parse().unwrap(), |_| Ok(route), |index| Ok(index == INTERNAL));
            assert_eq!(found.unwrap(), expected, "{client}");
        }
    }

    #[test]
    fn only_links_to_namespaces_are_internal() {
        let table = [
            ("eno1", "", None, false),
            ("docker0", "bridge", None, true),
            ("veth1a", "veth", Some(1), true),
            ("br0", "bridge", None, false),
            ("veth2b", "veth", Some(3), true),
            ("bond0", "bond", Some(3), false),
            ("vpn", "bridge", None, false),
            ("tap0", "tun", Some(6), false),
            ("wg0", "wireguard", None, false),
            ("eth1", "veth", None, false),
            ("cali7", "veth", None, true),
            ("uplink", "veth", None, false),
        ];
        let links: Vec<_> = (0..)
            .zip(table)
            .map(|(index, (name, kind, master, _))| NetworkLink { index, name: name.into(), kind: kind.into(), master })
            .collect();
        let internal = internal_links(&links, HostRoute::Link(11));
        for (index, (name, .., expected)) in (0..).zip(table) {
            assert_eq!(internal.contains(&index), expected, "{name}");
        }
    }
}
