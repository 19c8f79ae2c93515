//! Expands the configured listen addresses to the addresses that sockets are bound to.
//!
//! An agent that listens on `::` is expected to accept IPv4 as well. One IPv6 socket could do both, but would see IPv4
//! clients as `::ffff:192.0.2.1`, and rules for their networks would not match. So each family has its own sockets.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Adds `0.0.0.0` for each `::`, unless the list has an IPv4 address with the same port: then each address is taken
/// literally. On a host without IPv6, `::` stands for `0.0.0.0` alone.
pub fn expand_wildcard(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    expand(addresses, usher_platform::net::has_ipv6)
}

fn expand(addresses: &[SocketAddr], has_ipv6: fn() -> bool) -> Vec<SocketAddr> {
    let mut all: Vec<SocketAddr> = Vec::with_capacity(addresses.len() + 1);
    let mut add = |address| {
        if !all.contains(&address) {
            all.push(address);
        }
    };
    for address in addresses {
        let is_wildcard = address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED);
        if !is_wildcard || has_ipv6() {
            add(unmap_ipv4(*address));
        }
        let is_ipv4_with_same_port =
            |other: &SocketAddr| other.port() == address.port() && unmap_ipv4(*other).is_ipv4();
        if is_wildcard && !addresses.iter().any(is_ipv4_with_same_port) {
            add(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())));
        }
    }
    all
}

/// Turns an IPv4-mapped IPv6 address into the IPv4 address.
fn unmap_ipv4(address: SocketAddr) -> SocketAddr {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::from((ip, address.port())),
        IpAddr::V6(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ipv6_wildcard_includes_ipv4() {
        let cases: &[(&[&str], &[&str])] = &[
            (&["[::]:53"], &["[::]:53", "0.0.0.0:53"]),
            (&["[::]:53", "0.0.0.0:53"], &["[::]:53", "0.0.0.0:53"]),
            (&["0.0.0.0:53", "[::]:53"], &["0.0.0.0:53", "[::]:53"]),
            (&["127.0.0.1:53", "[::]:53"], &["127.0.0.1:53", "[::]:53"]),
            (&["127.0.0.1:54", "[::]:53"], &["127.0.0.1:54", "[::]:53", "0.0.0.0:53"]),
            (&["0.0.0.0:53"], &["0.0.0.0:53"]),
            (&["[::1]:53", "[2001:db8::1]:53"], &["[::1]:53", "[2001:db8::1]:53"]),
            (&["[::ffff:127.0.0.1]:53", "127.0.0.1:53"], &["127.0.0.1:53"]),
            (&[], &[]),
        ];
        let read = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<_>>();
        for (input, want) in cases {
            assert_eq!(expand(&read(input), || true), read(want), "{input:?}");
        }
        assert_eq!(expand(&read(&["[::]:53", "[::1]:54"]), || false), read(&["0.0.0.0:53", "[::1]:54"]));
    }
}
