//! The name servers of the host.

use std::net::IpAddr;

use resolv_conf::ScopedIp;

pub const SERVER_KEYWORD: &str = "nameserver";
/// Replaces `nameserver` in the lines of the servers behind Usher's relay, which makes them comments. It has the same length, so
/// a file can be changed in place.
pub const HIDDEN_SERVER_KEYWORD: &str = "#usher-dns";

/// The content of `resolv.conf` (resolv.conf(5)), or the same of the network adapters on Windows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolverSettings {
    pub servers: Vec<IpAddr>,
    /// Those with [`HIDDEN_SERVER_KEYWORD`], which only the relay queries.
    pub hidden_servers: Vec<IpAddr>,
    /// Whether queries go to the servers in turn, instead of to the first one that responds.
    pub rotates: bool,
}

impl ResolverSettings {
    /// Lines that are not understood are ignored, as the C library does.
    pub fn parse(resolv_conf: &[u8]) -> Self {
        let (config, _ignored) = resolv_conf::Config::parse_with_errors(resolv_conf);
        let addresses = |keyword| {
            let lines = resolv_conf.split(|byte| *byte == b'\n');
            lines.filter_map(|line| name_server_in(line, keyword)).map(IpAddr::from).collect()
        };
        Self {
            servers: addresses(SERVER_KEYWORD),
            hidden_servers: addresses(HIDDEN_SERVER_KEYWORD),
            rotates: config.rotate,
        }
    }
}

/// The server in a line of `resolv.conf` that has this keyword. The crate `resolv_conf` rejects interfaces such as `br-lan`.
pub fn name_server_in(line: &[u8], keyword: &str) -> Option<ScopedIp> {
    let line = String::from_utf8_lossy(line);
    let mut words = line.split_whitespace();
    if words.next() != Some(keyword) {
        return None;
    }
    let server = words.next()?.split(['#', ';']).next()?;
    match server.split_once('%') {
        Some((address, interface)) => Some(ScopedIp::V6(address.parse().ok()?, Some(interface.to_owned()))),
        None => server.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_has_any_interface_and_may_have_a_comment() {
        let table: [(&[u8], _); 6] = [
            (b"nameserver 192.0.2.1 # caf\xe9\r\n", Some("192.0.2.1")),
            (b" nameserver\t2001:db8::1;old", Some("2001:db8::1")),
            (b"nameserver fe80::1%br-lan.7", Some("fe80::1%br-lan.7")),
            (b"nameserver 192.0.2.1%eth0", None),
            (b"nameservers 192.0.2.1", None),
            (b"#nameserver 192.0.2.1", None),
        ];
        for (line, expected) in table {
            assert_eq!(name_server_in(line, SERVER_KEYWORD).map(|it| it.to_string()).as_deref(), expected);
        }
    }
}
