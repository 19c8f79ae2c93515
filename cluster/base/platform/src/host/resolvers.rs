//! The settings by which the host resolves names.

use std::{fs, io, net::IpAddr, path::Path, time::Duration};

/// The content of `resolv.conf` (resolv.conf(5)), or the same of the network adapters on Windows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResolverSettings {
    pub servers: Vec<IpAddr>,
    /// The domain of the host's own name.
    pub domain: Option<String>,
    /// Domains that are tried for a name with fewer than `ndots` dots.
    pub search: Vec<String>,
    pub ndots: usize,
    pub timeout: Duration,
    pub attempts: usize,
    pub edns: bool,
}

impl ResolverSettings {
    pub fn read(resolv_conf: &Path) -> io::Result<Self> {
        fs::read(resolv_conf).map(|text| Self::parse(&text))
    }

    /// Lines that are not understood are ignored, as the C library does.
    pub fn parse(resolv_conf: &[u8]) -> Self {
        let (config, _ignored) = resolv_conf::Config::parse_with_errors(resolv_conf);
        Self {
            servers: config.nameservers.iter().map(IpAddr::from).collect(),
            domain: config.get_system_domain(),
            search: config.get_last_search_or_domain().filter(|domain| *domain != "--").cloned().collect(),
            ndots: config.ndots as usize,
            timeout: Duration::from_secs(config.timeout.into()),
            attempts: config.attempts as usize,
            edns: config.edns0,
        }
    }
}
