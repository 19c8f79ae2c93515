//! Headers of the PROXY protocol, which tell an instance the address of the client. Pure.
//!
//! The format is that of HAProxy's `proxy-protocol.txt`: section 2.1 for version 1, section 2.2 for version 2.

use std::net::{IpAddr, SocketAddr};

use usher_model::forward::ProxyVersion;

const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Version and command.
const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;
/// Address families, in the high half of a byte.
const V2_INET: u8 = 0x10;
const V2_INET6: u8 = 0x20;

/// The transport protocol of a client, with its number in version 2.
#[derive(Clone, Copy)]
pub(crate) enum ClientTransport {
    Stream = 1,
    Datagram = 2,
}

/// The header for the address of a client and the one that it connected to; `None` for a client without addresses.
pub(crate) fn header(version: ProxyVersion, transport: ClientTransport, addresses: Option<[SocketAddr; 2]>) -> Vec<u8> {
    match (version, addresses.map(in_one_family)) {
        (ProxyVersion::V1, None) => b"PROXY UNKNOWN\r\n".to_vec(),
        (ProxyVersion::V1, Some([from, to])) => {
            let protocol = if from.is_ipv4() { "TCP4" } else { "TCP6" };
            format!("PROXY {protocol} {} {} {} {}\r\n", from.ip(), to.ip(), from.port(), to.port()).into_bytes()
        }
        (ProxyVersion::V2, None) => [V2_SIGNATURE, &[V2_LOCAL, 0, 0, 0]].concat(),
        (ProxyVersion::V2, Some([from, to])) => {
            let (family, length) = if from.is_ipv4() { (V2_INET, 12) } else { (V2_INET6, 36) };
            let mut header = [V2_SIGNATURE, &[V2_PROXY, family | transport as u8, 0, length]].concat();
            for address in [from.ip(), to.ip()] {
                match address {
                    IpAddr::V4(address) => header.extend(address.octets()),
                    IpAddr::V6(address) => header.extend(address.octets()),
                }
            }
            header.extend([from.port(), to.port()].into_iter().flat_map(u16::to_be_bytes));
            header
        }
    }
}

/// Both as IPv4 addresses if that is possible, and otherwise as IPv6 addresses.
fn in_one_family(addresses: [SocketAddr; 2]) -> [SocketAddr; 2] {
    let is_ipv4 = addresses.iter().all(|address| address.ip().to_canonical().is_ipv4());
    addresses.map(|address| match address.ip().to_canonical() {
        IpAddr::V4(ip) if !is_ipv4 => (ip.to_ipv6_mapped(), address.port()).into(),
        ip => (ip, address.port()).into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_have_both_addresses_in_one_family() {
        let header = |version: ProxyVersion, addresses: Option<[&str; 2]>| {
            header(version, ClientTransport::Stream, addresses.map(|both| both.map(|it| it.parse().unwrap())))
        };
        for (addresses, expected) in [
            (Some(["10.0.0.1:5", "[::ffff:10.0.0.2]:80"]), "PROXY TCP4 10.0.0.1 10.0.0.2 5 80\r\n"),
            (Some(["[fe80::1%2]:5", "[::1]:80"]), "PROXY TCP6 fe80::1 ::1 5 80\r\n"),
            (Some(["10.0.0.1:5", "[::1]:80"]), "PROXY TCP6 ::ffff:10.0.0.1 ::1 5 80\r\n"),
            (None, "PROXY UNKNOWN\r\n"),
        ] {
            assert_eq!(header(ProxyVersion::V1, addresses), expected.as_bytes());
        }
        let ipv4 = header(ProxyVersion::V2, Some(["10.0.0.1:258", "10.0.0.2:80"]));
        assert_eq!(ipv4[12..], [0x21, 0x11, 0, 12, 10, 0, 0, 1, 10, 0, 0, 2, 1, 2, 0, 80]);
        assert_eq!(header(ProxyVersion::V2, None)[12..], [0x20, 0, 0, 0]);
    }
}
