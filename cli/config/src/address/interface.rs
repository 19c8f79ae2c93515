//! Addresses of this host with their interfaces, read from the operating system. All other address code is pure.

use std::{fs, net::IpAddr};

use ipnet::IpNet;
use nix::{ifaddrs::getifaddrs, net::if_::InterfaceFlags, sys::socket::SockaddrStorage};

/// An address and the interface it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interface {
    /// The interface's name, such as `eth0`.
    pub(crate) name: String,
    pub(crate) address: IpNet,
    /// Interface flags, such as `IFF_UP`.
    pub(crate) flags: InterfaceFlags,
    /// Whether the default route leaves by this interface.
    pub(crate) default: bool,
}

/// The host's addresses sorted by interface, IPv4 before IPv6. Empty if the system reports an error.
pub(crate) fn host_interfaces() -> Vec<Interface> {
    let all: Vec<_> = getifaddrs().map(Iterator::collect).unwrap_or_default();
    // `getifaddrs` lists each interface once without an IP address, in order of creation.
    let position = |name: &str| all.iter().position(|each| each.interface_name == name);
    let default = fs::read_to_string("/proc/net/route").ok().and_then(|routes| default_interface(&routes));
    let mut interfaces: Vec<Interface> = all
        .iter()
        .filter_map(|each| {
            let netmask = each.netmask.as_ref().and_then(ip);
            let address = ip(each.address.as_ref()?)?;
            let address = match netmask.and_then(|netmask| IpNet::with_netmask(address, netmask).ok()) {
                Some(network) => network,
                None => IpNet::from(address),
            };
            let default = default.as_ref() == Some(&each.interface_name);
            Some(Interface { name: each.interface_name.clone(), address, flags: each.flags, default })
        })
        .collect();
    interfaces.sort_by_key(|each| (position(&each.name), each.address.addr().is_ipv6()));
    interfaces
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
}

/// Interface of the default route in `/proc/net/route`. A route with a gateway wins, then the lowest metric.
fn default_interface(routes: &str) -> Option<String> {
    const GATEWAY: u32 = 0x2;
    let defaults = routes.lines().skip(1).filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [name, "00000000", _gateway, flags, _references, _use, metric, "00000000", ..] = fields.as_slice() else {
            return None;
        };
        let flags = u32::from_str_radix(flags, 16).ok()?;
        Some((flags & GATEWAY == 0, metric.parse::<u32>().ok()?, (*name).to_owned()))
    });
    let first = defaults.reduce(|best, next| if (next.0, next.1) < (best.0, best.1) { next } else { best });
    first.map(|(_, _, name)| name)
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;

    #[test]
    fn this_host_has_addresses() {
        let found = host_interfaces();
        assert!(found.iter().all(|each| !each.name.is_empty() && !each.flags.is_empty()), "{found:?}");
    }

    #[test]
    fn the_default_route() {
        let head = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n";
        let route = |name: &str, to: &str, flags: &str, metric: u32| {
            format!("{name}\t{to}\t0100000A\t{flags}\t0\t0\t{metric}\t{to}\t0\t0\t0\n")
        };
        let table = [
            (vec![], None),
            (vec![route("eth0", "00FFFFFF", "0001", 0)], None),
            (vec![route("eth0", "00000000", "0003", 100), route("eth1", "00000000", "0003", 50)], Some("eth1")),
            (vec![route("wg0", "00000000", "0001", 0), route("eth1", "00000000", "0003", 50)], Some("eth1")),
            (vec![route("wg0", "00000000", "0001", 0)], Some("wg0")),
            (vec!["eth0 00000000".into()], None),
        ];
        for (routes, expected) in table {
            let text: String = iter::once(head.to_owned()).chain(routes).collect();
            assert_eq!(default_interface(&text).as_deref(), expected, "{text}");
        }
    }
}
