//! Addresses, names and directories of the hosts of a simulated cluster.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
};

use crate::faults::Host;

/// First address of a host.
pub(super) fn address(host: Host) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(192, 168, 0, u8::try_from(host + 1).unwrap()))
}

/// Second address of a host, used after a move. The next move returns to the first.
pub(super) fn spare_address(host: Host) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(192, 168, 1, u8::try_from(host + 1).unwrap()))
}

/// Both addresses as text.
pub(super) fn both_addresses(host: Host) -> [String; 2] {
    [address(host), spare_address(host)].map(|address| address.to_string())
}

/// Data directory of a host.
pub(super) fn directory(host: Host) -> PathBuf {
    PathBuf::from(format!("./{host}"))
}

/// Node name of a host. The first client agents are called like the ways to register without an agent.
pub(super) fn name(host: Host) -> String {
    match host {
        3 => "dns".to_owned(),
        4 => "eureka".to_owned(),
        _ => format!("node-{host}"),
    }
}

/// Name of the service that a node's agent registers.
pub(super) fn own_service(node: &str) -> String {
    format!("own-{node}")
}
