//! The addresses of this host at which other hosts can reach it. Pure.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use usher_platform::net::InterfaceFlags;

use super::{AddressError, HostInterface, default_advertise_address, ip, select};

/// Prefixes of the interfaces that container engines and hypervisors create for the guests of one host.
const BRIDGE_PREFIXES: [&str; 9] = ["docker", "podman", "cni", "cbr", "flannel", "kube-", "virbr", "lxcbr", "lxdbr"];
/// Hexadecimal digits after `br-` in the name of a Docker network's bridge.
const DOCKER_NETWORK_DIGITS: usize = 12;

/// The default address of an agent that joins `targets`; `None` while the host has no usable one. A loopback, link-local or
/// bridge address is usable only if a target is in its network.
pub(crate) fn address_for_joining(
    bind: IpAddr,
    host: &[HostInterface],
    targets: &[&String],
) -> Result<Option<IpAddr>, AddressError> {
    let targets: Vec<IpAddr> = targets.iter().filter_map(|target| literal_address(target)).collect();
    let is_usable = |each: &&HostInterface| {
        each.flags.contains(InterfaceFlags::UP)
            && each.address.addr().is_ipv4() == bind.is_ipv4()
            && (!is_host_local(each) || targets.iter().any(|target| each.address.contains(target)))
    };
    let usable: Vec<HostInterface> = host.iter().filter(is_usable).cloned().collect();
    if usable.is_empty() { Ok(None) } else { default_advertise_address(bind, &usable).map(Some) }
}

/// Whether the address has a meaning only on this host or its link.
pub(crate) fn is_host_local(interface: &HostInterface) -> bool {
    let address = interface.address.addr();
    address.is_loopback() || select::is_link_local(&address) || is_bridge(&interface.name) && !interface.default
}

fn is_bridge(name: &str) -> bool {
    let is_network_id = |id: &str| id.len() == DOCKER_NETWORK_DIGITS && id.bytes().all(|it| it.is_ascii_hexdigit());
    BRIDGE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) || name.strip_prefix("br-").is_some_and(is_network_id)
}

/// The address in a join target, if that needs no resolver.
fn literal_address(target: &str) -> Option<IpAddr> {
    if target.split(':').next() == Some("localhost") {
        return Some(Ipv4Addr::LOCALHOST.into());
    }
    target.parse::<SocketAddr>().map(|address| address.ip()).ok().or_else(|| ip(target).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address::test_interfaces;

    #[test]
    fn an_agent_that_joins_takes_no_host_local_address_by_accident() {
        let local = [
            ("lo", "127.0.0.1/8"),
            ("eth0", "169.254.3.4/16"),
            ("docker0", "172.17.0.1/16"),
            ("br-0123456789ab", "172.18.0.1/16"),
        ];
        for (lease, target, expected) in [
            (None, "10.0.0.1", None),
            (None, "servers.example.com", None),
            (None, "localhost:8301", Some("127.0.0.1")),
            (None, "172.17.0.2:8301", Some("172.17.0.1")),
            (Some(("eth0", "10.0.0.7/24")), "10.0.0.1", Some("10.0.0.7")),
            (Some(("br-lan", "203.0.113.7/24")), "servers.example.com", Some("203.0.113.7")),
        ] {
            let host = test_interfaces(&[&local, lease.as_slice()].concat());
            let found = address_for_joining(Ipv4Addr::UNSPECIFIED.into(), &host, &[&target.to_owned()]).unwrap();
            assert_eq!(found, expected.map(|address| address.parse().unwrap()), "{lease:?} {target}");
        }
    }
}
