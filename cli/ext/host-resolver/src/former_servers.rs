//! The host's name servers for the time when `resolv.conf` has none but the relay. Pure.
//!
//! A program that is installed later may take the relay for a resolver with servers of its own, and drop all others.

use resolv_conf::ScopedIp;

use crate::{
    detection::is_by_network_manager,
    facts::{NETWORK_MANAGER_UPLINK, RESOLVCONF_RECORD, SAVED_SERVERS},
    hidden_servers::upstream_servers,
};

/// `read` returns the content of a file, which is empty if it cannot be read.
pub(crate) fn former_servers(resolv_conf: &[u8], read: impl Fn(&str) -> Vec<u8>) -> Vec<ScopedIp> {
    // NetworkManager keeps this file current, also while it means applications to query its dnsmasq.
    let of_owner = is_by_network_manager(&String::from_utf8_lossy(resolv_conf)).then_some(NETWORK_MANAGER_UPLINK);
    let files = of_owner.into_iter().chain([SAVED_SERVERS, RESOLVCONF_RECORD]);
    files.map(|path| upstream_servers(&read(path))).find(|servers| !servers.is_empty()).unwrap_or_default()
}
