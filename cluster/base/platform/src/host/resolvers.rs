//! The name servers of the host.

use std::net::IpAddr;

use resolv_conf::ScopedIp;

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
        let hidden = |line: &str| {
            let address = line.trim_start().strip_prefix(HIDDEN_SERVER_KEYWORD)?.split_whitespace().next()?;
            address.parse::<ScopedIp>().ok().map(IpAddr::from)
        };
        Self {
            servers: config.nameservers.iter().map(IpAddr::from).collect(),
            hidden_servers: String::from_utf8_lossy(resolv_conf).lines().filter_map(hidden).collect(),
            rotates: config.rotate,
        }
    }
}
