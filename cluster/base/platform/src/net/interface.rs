//! An address of this host.

use std::net::IpAddr;

use ipnet::IpNet;

/// Prefixes of the interfaces that container engines and hypervisors create for the guests of one host.
const BRIDGE_PREFIXES: [&str; 9] = ["docker", "podman", "cni", "cbr", "flannel", "kube-", "virbr", "lxcbr", "lxdbr"];
/// Hexadecimal digits after `br-` in the name of a Docker network's bridge.
const DOCKER_NETWORK_DIGITS: usize = 12;

/// An address and the interface it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostInterface {
    /// The interface's name, such as `eth0`.
    pub name: String,
    pub address: IpNet,
    pub flags: InterfaceFlags,
    /// Whether the default route leaves by this interface.
    pub default: bool,
}

bitflags::bitflags! {
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct InterfaceFlags: u8 {
        const UP = 1;
        const BROADCAST = 2;
        const LOOPBACK = 4;
        const POINT_TO_POINT = 8;
        const MULTICAST = 16;
        /// Of the address: duplicate address detection is in progress, or has failed (RFC 4862 section 5.4).
        const TENTATIVE = 32;
    }
}

impl HostInterface {
    /// With those of the flags that are set.
    pub(super) fn new(name: String, address: IpNet, flags: [(InterfaceFlags, bool); 5]) -> Self {
        let flags = flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();
        Self { name, address, flags, default: false }
    }

    /// Whether the host receives packets at the address. A link without a carrier counts: its address is still the host's.
    pub fn is_usable(&self) -> bool {
        self.flags.contains(InterfaceFlags::UP) && !self.flags.contains(InterfaceFlags::TENTATIVE)
    }

    /// Whether the address has a meaning only on this host or its link.
    pub fn is_host_local(&self) -> bool {
        let is_link_local = match self.address.addr() {
            IpAddr::V4(v4) => v4.is_link_local(),
            IpAddr::V6(v6) => v6.is_unicast_link_local(),
        };
        self.address.addr().is_loopback()
            || is_link_local
            || self.name == RESOLVER_LINK
            || is_bridge(&self.name) && !self.default
    }
}

/// The link that `usher dns install` creates. No host is reached at its address.
pub const RESOLVER_LINK: &str = "usher0";

/// Whether an address is private: RFC 1918, RFC 6598, or unique local for IPv6.
pub fn is_private(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => {
            let [a, b, ..] = v4.octets();
            v4.is_private() || (a == 100 && (64..128).contains(&b))
        }
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

fn is_bridge(name: &str) -> bool {
    let is_network_id = |id: &str| id.len() == DOCKER_NETWORK_DIGITS && id.bytes().all(|it| it.is_ascii_hexdigit());
    BRIDGE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) || name.strip_prefix("br-").is_some_and(is_network_id)
}

/// An IPv6 address at which other hosts cannot rely on reaching this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UnsettledAddress {
    /// It cannot be used yet.
    Tentative,
    /// It is for outgoing connections, and is replaced within a day (RFC 8981).
    Temporary,
}
