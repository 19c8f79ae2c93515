//! The name servers of the host.

use std::net::IpAddr;

/// The content of `resolv.conf` (resolv.conf(5)), or the same of the network adapters on Windows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolverSettings {
    pub servers: Vec<IpAddr>,
    /// Whether queries go to the servers in turn, instead of to the first one that responds.
    pub rotates: bool,
}

impl ResolverSettings {
    /// Lines that are not understood are ignored, as the C library does.
    pub fn parse(resolv_conf: &[u8]) -> Self {
        let (config, _ignored) = resolv_conf::Config::parse_with_errors(resolv_conf);
        Self { servers: config.nameservers.iter().map(IpAddr::from).collect(), rotates: config.rotate }
    }
}
