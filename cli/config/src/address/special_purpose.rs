//! Special-purpose networks by the RFC that reserves them. Address templates select by these numbers. Pure.

use ipnet::IpNet;

/// Networks that routers do not forward (RFC 6890).
pub(super) const NOT_FORWARDED: &[&str] = &[
    "0.0.0.0/8",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "240.0.0.0/4",
    "::/128",
    "::1/128",
    "::ffff:0.0.0.0/96",
    "2001:10::/28",
    "2001:db8::/32",
    "fe80::/10",
];

/// All special-purpose networks of RFC 6890.
const SPECIAL: &[&str] = &[
    "0.0.0.0/8",
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "192.88.99.0/24",
    "192.168.0.0/16",
    "198.18.0.0/15",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "240.0.0.0/4",
    "::/128",
    "::1/128",
    "::ffff:0.0.0.0/96",
    "64:ff9b::/96",
    "100::/64",
    "2001::/23",
    "2001:db8::/32",
    "2002::/16",
    "fc00::/7",
    "fe80::/10",
];

const NETWORKS_BY_RFC: &[(u32, &[&str])] = &[
    (919, &["255.255.255.255/32"]),
    (1112, &["224.0.0.0/4"]),
    (1122, &["0.0.0.0/8", "127.0.0.0/8"]),
    (1918, &["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"]),
    (2544, &["198.18.0.0/15"]),
    (3056, &["2002::/16"]),
    (3068, &["192.88.99.0/24", "2002:c058:6301::/120"]),
    (3171, &["224.0.0.0/4"]),
    (3849, &["2001:db8::/32"]),
    (3927, &["169.254.0.0/16"]),
    (4193, &["fc00::/7"]),
    (4291, &["::/96", "::ffff:0.0.0.0/96", "fe80::/10", "fec0::/10", "ff00::/8"]),
    (4380, &["2001::/32"]),
    (4843, &["2001:10::/28"]),
    (5180, &["2001:2::/48"]),
    (5735, &["192.0.2.0/24", "198.18.0.0/15", "198.51.100.0/24", "203.0.113.0/24"]),
    (5737, &["192.0.2.0/24", "198.51.100.0/24", "203.0.113.0/24"]),
    (6052, &["64:ff9b::/96"]),
    (6333, &["192.0.0.0/29"]),
    (6598, &["100.64.0.0/10"]),
    (6666, &["100::/64"]),
    (6890, SPECIAL),
    (7335, &["192.0.0.0/29"]),
];

/// Networks that an RFC reserves. `None` for an unknown number.
pub(super) fn networks_of_rfc(rfc: u32) -> Option<Vec<IpNet>> {
    let (_, networks) = NETWORKS_BY_RFC.iter().find(|(number, _)| *number == rfc)?;
    Some(networks.iter().map(|text| net(text)).collect())
}

/// Parses one of the networks above. A test checks all of them.
pub(super) fn net(text: &str) -> IpNet {
    text.parse().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_network_is_one() {
        for text in NETWORKS_BY_RFC.iter().flat_map(|(_, networks)| networks.iter()).chain(NOT_FORWARDED) {
            assert_eq!(net(text).to_string(), *text);
            assert_eq!(net(text).trunc(), net(text), "{text}");
        }
    }
}
