//! The addresses of this host at which other hosts can reach it. Pure.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use usher_platform::net::InterfaceFlags;

use super::{AddressError, HostInterface, default_advertise_address, ip};

/// The default address of an agent that joins `targets`; `None` while the host has no usable one. A loopback, link-local or
/// bridge address is usable only if a target is in its network.
pub(crate) fn address_for_joining(
    bind: IpAddr,
    host: &[HostInterface],
    targets: &[String],
) -> Result<Option<IpAddr>, AddressError> {
    let targets: Vec<IpAddr> = targets.iter().filter_map(|target| literal_address(target)).collect();
    let is_usable = |each: &&HostInterface| {
        each.flags.contains(InterfaceFlags::UP)
            && each.address.addr().is_ipv4() == bind.is_ipv4()
            && (!each.is_host_local() || targets.iter().any(|target| each.address.contains(target)))
    };
    let usable: Vec<HostInterface> = host.iter().filter(is_usable).cloned().collect();
    if usable.is_empty() { Ok(None) } else { default_advertise_address(bind, &usable).map(Some) }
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
            let found = address_for_joining(Ipv4Addr::UNSPECIFIED.into(), &host, &[target.to_owned()]).unwrap();
            assert_eq!(found, expected.map(|address| address.parse().unwrap()), "{lease:?} {target}");
        }
    }
}
