//! Detects recursors that are this agent itself. A query to one would come back at once.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The addresses of this host's interfaces; none if the system does not report them.
pub(crate) fn interface_addresses() -> Vec<IpAddr> {
    usher_platform::net::interfaces().iter().map(|each| each.address.addr()).collect()
}

/// Whether `address` reaches an agent that listens on `listening`, on a host with these interfaces.
pub(crate) fn is_own_address(address: SocketAddr, listening: &[SocketAddr], interfaces: &[IpAddr]) -> bool {
    let ip = address.ip().to_canonical();
    // NAT redirects port 53 of loopback aliases such as Docker's 127.0.0.11. The loop probe finds those that lead back
    // here.
    let may_be_redirected = address.port() == 53 && ip.is_ipv4() && ip != Ipv4Addr::LOCALHOST;
    let is_local = (ip.is_loopback() && !may_be_redirected)
        || ip.is_unspecified()
        || interfaces.iter().any(|own| own.to_canonical() == ip);
    listening.iter().any(|own| {
        let same_family = own.ip().to_canonical().is_ipv4() == ip.is_ipv4();
        let by_wildcard = own.ip().is_unspecified() && same_family && is_local;
        // A connection to the unspecified address goes to this host.
        let by_loopback = ip.is_unspecified() && own.ip().is_loopback() && same_family;
        own.port() == address.port() && (own.ip().to_canonical() == ip || by_wildcard || by_loopback)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_this_agent_are_known() {
        let interfaces: Vec<IpAddr> = ["127.0.0.1", "192.0.2.1", "2001:db8::1"].map(|ip| ip.parse().unwrap()).to_vec();
        let cases: &[(&str, &[&str])] = &[
            ("127.0.0.1:8600", &["127.0.0.1:8600", "0.0.0.0:8600", "[::ffff:127.0.0.1]:8600"]),
            (
                "0.0.0.0:8600",
                &[
                    "127.0.0.1:8600",
                    "127.9.9.9:8600",
                    "192.0.2.1:8600",
                    "0.0.0.0:8600",
                    "[::ffff:127.0.0.1]:8600",
                    "[::ffff:192.0.2.1]:8600",
                ],
            ),
            ("0.0.0.0:53", &["127.0.0.1:53"]),
            ("127.0.0.11:53", &["127.0.0.11:53"]),
            ("192.0.2.1:8600", &["192.0.2.1:8600", "[::ffff:192.0.2.1]:8600"]),
            ("[::]:8600", &["[::1]:8600", "[2001:db8::1]:8600", "[::]:8600"]),
        ];
        let all = [
            "127.0.0.1:8600",
            "127.0.0.1:53",
            "127.0.0.11:53",
            "127.9.9.9:8600",
            "192.0.2.1:8600",
            "192.0.2.2:8600",
            "0.0.0.0:8600",
            "[::1]:8600",
            "[2001:db8::1]:8600",
            "[2001:db8::2]:8600",
            "[::]:8600",
            "[::ffff:127.0.0.1]:8600",
            "[::ffff:192.0.2.1]:8600",
        ];
        for (listening, own) in cases {
            let listening = [listening.parse().unwrap()];
            let found = all.iter().filter(|address| is_own_address(address.parse().unwrap(), &listening, &interfaces));
            let (mut found, mut want) = (found.copied().collect::<Vec<_>>(), own.to_vec());
            found.sort_unstable();
            want.sort_unstable();
            assert_eq!(found, want, "{listening:?}");
        }
    }
}
