//! The facts of a host's name resolution. Only data: `local_host` gathers it, and `detection` judges it.

use std::{collections::BTreeSet, net::IpAddr, path::PathBuf};

pub(crate) const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The files in which systemd-resolved and NetworkManager list their upstream servers.
pub(crate) const RESOLVED_UPLINK: &str = "/run/systemd/resolve/resolv.conf";
pub(crate) const NETWORK_MANAGER_UPLINK: &str = "/run/NetworkManager/no-stub-resolv.conf";
/// The content that `resolv.conf` had when Debian's resolvconf was installed, which that uses until the next boot.
pub(crate) const RESOLVCONF_RECORD: &str = "/run/resolvconf/interface/original.resolvconf";
/// The copies that resolvconf makes of the file, and brings back later.
pub(crate) const RESOLVCONF_COPIES: [&str; 2] = [RESOLVCONF_RECORD, "/etc/resolvconf/resolv.conf.d/original"];
/// Exists if systemd is the service manager (sd_booted(3)).
pub(crate) const SYSTEMD_RUNTIME: &str = "/run/systemd/system";
pub(crate) const DHCLIENT_HOOKS: &str = "/etc/dhcp/dhclient-enter-hooks.d";
/// Debian's resolvconf has this directory, and openresolv has not.
pub(crate) const RESOLVCONF_DIRECTORY: &str = "/etc/resolvconf/resolv.conf.d";
pub(crate) const DNSMASQ_FILE: &str = "/etc/dnsmasq.conf";
pub(crate) const DNSMASQ_DIRECTORY: &str = "/etc/dnsmasq.d";
pub(crate) const UNBOUND_DIRECTORY: &str = "/etc/unbound/unbound.conf.d";
/// The file that a plan adds to the directory of a resolver.
pub(crate) const ROUTE_FILE: &str = "usher-dns.conf";
/// Where a hand-made set-up has the agent as a global server of systemd-resolved.
pub(crate) const GLOBAL_DROP_IN: &str = "/etc/systemd/resolved.conf.d/usher.conf";
/// The package's drop-in that lets units which resolve names start after the agent.
pub(crate) const BOOT_ORDER: &str = "/usr/share/usher/10-boot-order.conf";
/// Exists on a node of Kubernetes, also while that is stopped.
pub(crate) const KUBELET_DIRECTORY: &str = "/var/lib/kubelet/pods";
pub(crate) const KUBELET_FILE: &str = "/var/lib/kubelet/config.yaml";
/// The keeper's files: the last name servers, and the reason why it does not hide them.
pub(crate) const SAVED_SERVERS: &str = "/var/lib/usher-dns/keeper/resolv.conf";
pub(crate) const KEEPER_NOTICE: &str = "/var/lib/usher-dns/keeper/obstacle";

/// The paths and programs whose existence matters.
pub(crate) const KNOWN_PATHS: [&str; 8] = [
    SYSTEMD_RUNTIME,
    DHCLIENT_HOOKS,
    RESOLVCONF_DIRECTORY,
    DNSMASQ_DIRECTORY,
    UNBOUND_DIRECTORY,
    GLOBAL_DROP_IN,
    BOOT_ORDER,
    KUBELET_DIRECTORY,
];
pub(crate) const KNOWN_PROGRAMS: [&str; 5] = ["dnsmasq", "ip", "nmcli", "resolvconf", "sudo"];

/// A host's name resolution at one moment. On macOS and Windows only `system` is set.
#[derive(Clone, Debug, Default)]
pub struct ResolverFacts {
    /// The operating system, as in [`std::env::consts::OS`].
    pub(crate) system: &'static str,
    /// The content of [`RESOLV_CONF`], if it exists.
    pub(crate) resolv_conf: Option<String>,
    /// The file that it leads to, if it is a symbolic link.
    pub(crate) resolv_conf_target: Option<PathBuf>,
    /// The name servers on other hosts, also those behind systemd-resolved, NetworkManager and the relay.
    pub upstream_servers: Vec<IpAddr>,
    /// The contents of [`DNSMASQ_FILE`] and of the other files in [`DNSMASQ_DIRECTORY`], as far as they can be read.
    pub(crate) dnsmasq_settings: String,
    /// The content of [`KUBELET_FILE`], as far as it can be read.
    pub(crate) kubelet_settings: String,
    /// The output of `resolvectl --version` and `resolvectl status`, if systemd-resolved runs.
    pub(crate) resolved_status: String,
    /// The properties `Id`, `IPAddressAllow` and `IPAddressDeny` of systemd's units, as `systemctl show` prints them.
    pub(crate) unit_address_rules: String,
    /// Whether musl is the host's C library.
    pub(crate) has_musl: bool,
    /// Whether root may change routes and mounts, which it may not in most containers.
    pub(crate) is_root_privileged: bool,
    /// The content of [`KEEPER_NOTICE`], if it exists.
    pub(crate) keeper_notice: Option<String>,
    pub(crate) listeners: Vec<DnsListener>,
    /// Names of the running processes outside of containers. Linux cuts them to 15 bytes.
    pub(crate) processes: BTreeSet<String>,
    /// Those of [`KNOWN_PATHS`] that exist.
    pub(crate) paths: BTreeSet<&'static str>,
    /// Those of [`KNOWN_PROGRAMS`] that are installed.
    pub(crate) programs: BTreeSet<&'static str>,
}

impl ResolverFacts {
    pub fn has_sudo(&self) -> bool {
        self.programs.contains("sudo")
    }
}

/// A UDP socket on port 53.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DnsListener {
    pub(crate) address: IpAddr,
    /// `None` if this user may not see it.
    pub(crate) process: Option<ListeningProcess>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListeningProcess {
    pub(crate) name: String,
    /// The last part of its cgroup, which under systemd is its unit.
    pub(crate) unit: String,
}
