//! Finds the resolver that can route a domain on a host, or the reason why there is none. Pure.
//!
//! On Linux, `resolv.conf` can name neither a domain nor a port, so a resolver on the host has to forward. If applications
//! already query one, it gets the route. Otherwise the relay is put before the present name servers.

mod harm;
#[cfg(test)]
pub(crate) mod tests;

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use usher_platform::host::ResolverSettings;

pub use self::harm::ResolverHarm;
use self::harm::harm_of;
pub(crate) use self::harm::is_worth_keeping;
use crate::{
    facts::{
        BOOT_ORDER, DHCLIENT_HOOKS, DNSMASQ_DIRECTORY, DnsListener, GLOBAL_DROP_IN, RESOLVCONF_DIRECTORY,
        RESOLVED_UPLINK, ResolverFacts, SYSTEMD_RUNTIME, UNBOUND_DIRECTORY,
    },
    route::{DNS_PORT, DnsRoute, DomainName},
};

/// Address of a forwarder that is put before the host's name servers. It is that of an interface, because dnsmasq ignores
/// only those in `resolv.conf`, and would otherwise forward to itself.
pub(crate) const FORWARDER: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Addresses at which systemd-resolved listens.
const RESOLVED_STUB: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53));
const RESOLVED_PROXY: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 54));
/// The C library uses no more name servers than this (resolv.conf(5)).
pub(crate) const MAX_SERVERS: usize = 3;
/// Words in the comments of a `resolv.conf` that a program writes.
const GENERATOR_WORDS: [&str; 5] = ["generated", "created by", "managed by", "do not edit", "overwritten"];
/// DHCP clients that may write `resolv.conf` without a comment.
const OTHER_DHCP_CLIENTS: [&str; 3] = ["udhcpc", "dhcpcd", "connmand"];

/// A host's resolver, as far as a plan depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostResolver {
    pub(crate) kind: ResolverKind,
    pub(crate) has_nscd: bool,
    /// Whether the forwarder that the plan starts is the relay, and not dnsmasq.
    #[serde(default)]
    pub uses_relay: bool,
    /// Whether the package's boot order can be turned on.
    #[serde(default)]
    pub(crate) has_boot_order: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstallMode {
    Harmless,
    /// Accepts any [`ResolverHarm`], and forwards by dnsmasq.
    Forced,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ResolverKind {
    SystemdResolved {
        stub: StubListener,
        has_network_manager: bool,
    },
    /// NetworkManager writes `resolv.conf`. `is_queried` if that leads to its own dnsmasq.
    NetworkManager {
        is_queried: bool,
    },
    /// The host's dnsmasq. `owner` is set if applications do not query it yet.
    Dnsmasq {
        owner: Option<ResolvConfOwner>,
    },
    Unbound,
    /// A forwarder that the plan starts.
    #[serde(rename = "NewDnsmasq")]
    NewForwarder {
        owner: ResolvConfOwner,
        has_systemd: bool,
    },
    /// The agent is the first name server.
    AgentItself,
    MacOs,
    Windows,
}

/// State of systemd-resolved's listener for applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StubListener {
    InUse,
    /// It listens, but `resolv.conf` has the upstream servers.
    Bypassed,
    Disabled,
}

/// The program that writes `resolv.conf`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ResolvConfOwner {
    Dhclient,
    Resolvconf,
    Openresolv,
    Nobody,
}

/// Why a host's resolver is not configured.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResolverRefusal {
    #[error("the resolver of {0} is not supported")]
    UnknownSystem(&'static str),
    #[error("Windows sends queries only to port 53, and the agent has {0}: start it with -dns-port=53")]
    WindowsPort(u16),
    #[error("/etc/resolv.conf does not exist")]
    NoResolvConf,
    #[error("/etc/resolv.conf is written by a program that is not supported: {0}")]
    UnknownOwner(String),
    #[error("/etc/resolv.conf is a link to {}, whose owner is not known", .0.display())]
    UnknownLink(PathBuf),
    #[error("/etc/resolv.conf leads to systemd-resolved, which does not run as a service of systemd")]
    ResolvedNotRunning,
    #[error("the host's name server is {0}, which this command cannot configure: see docs/resolvers.md")]
    UnknownResolver(String),
    #[error(
        "{program} has port 53 of {address}, which a forwarder needs: move it to another address or port, or make it the \
         first name server in /etc/resolv.conf"
    )]
    PortTaken { program: String, address: IpAddr },
    #[error("the agent has port 53 of {FORWARDER}, which a forwarder needs: restart it with ports.dns = 8600")]
    AgentHasPort,
    #[error("the process on port 53 of {0} is visible only to root")]
    HiddenListener(IpAddr),
    #[error("this host needs the program {program}: install {package}")]
    MissingProgram { program: &'static str, package: &'static str },
    #[error("{0}. To install the route all the same, add -force")]
    Harmful(ResolverHarm),
}

impl ResolverRefusal {
    /// Whether the message names a step after which the resolver can be configured.
    pub fn has_remedy(&self) -> bool {
        matches!(
            self,
            Self::WindowsPort(_)
                | Self::PortTaken { .. }
                | Self::AgentHasPort
                | Self::Harmful(_)
                | Self::MissingProgram { .. }
        )
    }
}

/// Something that a user of the route should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResolverWarning {
    Nscd,
    GlobalDropIn,
    NoServiceManager,
    AgentGetsAllQueries,
    Harmful(ResolverHarm),
    ReverseZone(DomainName),
}

/// The resolver that can send queries to `server`.
pub fn detect(facts: &ResolverFacts, server: SocketAddr, mode: InstallMode) -> Result<HostResolver, ResolverRefusal> {
    let kind = match facts.system {
        "linux" => detect_on_linux(facts, server)?,
        "macos" => ResolverKind::MacOs,
        "windows" if server.port() == DNS_PORT => ResolverKind::Windows,
        "windows" => return Err(ResolverRefusal::WindowsPort(server.port())),
        other => return Err(ResolverRefusal::UnknownSystem(other)),
    };
    choose(kind, facts, server, mode)
}

/// Decides how a kind of resolver gets the route.
pub(crate) fn choose(
    kind: ResolverKind,
    facts: &ResolverFacts,
    server: SocketAddr,
    mode: InstallMode,
) -> Result<HostResolver, ResolverRefusal> {
    let needs_forwarder =
        matches!(kind, ResolverKind::NetworkManager { is_queried: false } | ResolverKind::NewForwarder { .. });
    let resolver = HostResolver {
        kind,
        has_nscd: facts.processes.contains("nscd"),
        uses_relay: needs_forwarder && mode == InstallMode::Harmless,
        has_boot_order: facts.paths.contains(BOOT_ORDER) && facts.paths.contains(SYSTEMD_RUNTIME),
    };
    if needs_forwarder && !resolver.uses_relay {
        require(facts, "dnsmasq", "dnsmasq-base on Debian and Ubuntu, or dnsmasq elsewhere")?;
    }
    match harm_of(resolver, facts, server) {
        Some(harm) if mode == InstallMode::Harmless => Err(ResolverRefusal::Harmful(harm)),
        _ => Ok(resolver),
    }
}

fn detect_on_linux(facts: &ResolverFacts, server: SocketAddr) -> Result<ResolverKind, ResolverRefusal> {
    let text = facts.resolv_conf.as_deref().ok_or(ResolverRefusal::NoResolvConf)?;
    let settings = ResolverSettings::parse(text.as_bytes());
    let first = settings.servers.first().copied();
    if first == Some(RESOLVED_STUB) || first == Some(RESOLVED_PROXY) {
        return systemd_resolved(facts, StubListener::InUse);
    }
    if first.is_some_and(|first| server == (first, DNS_PORT).into()) {
        return Ok(ResolverKind::AgentItself);
    }
    if let Some(listener) = first.and_then(|first| listener_at(facts, first)) {
        return local_resolver(facts, listener);
    }
    if facts.resolv_conf_target.as_deref() == Some(Path::new(RESOLVED_UPLINK)) {
        return match listener_at(facts, RESOLVED_STUB) {
            None => systemd_resolved(facts, StubListener::Disabled),
            Some(listener) if listener.address == RESOLVED_STUB => systemd_resolved(facts, StubListener::Bypassed),
            Some(listener) => Err(port_taken(listener)),
        };
    }
    if server == (FORWARDER, DNS_PORT).into() {
        return Err(ResolverRefusal::AgentHasPort);
    }
    let comments: Vec<&str> = text.lines().filter(|line| line.starts_with(['#', ';'])).collect();
    let listener = listener_at(facts, FORWARDER);
    if facts.processes.contains("NetworkManager") && mentions(&comments, "by NetworkManager") {
        // Its own dnsmasq may still be stopping.
        let other = listener.filter(|it| it.process.as_ref().is_none_or(|it| it.unit != "NetworkManager.service"));
        return other.map_or_else(|| network_manager(facts, false), |listener| Err(port_taken(listener)));
    }
    let owner = resolv_conf_owner(facts, &comments)?;
    let Some(listener) = listener else {
        return Ok(ResolverKind::NewForwarder { owner, has_systemd: facts.paths.contains(SYSTEMD_RUNTIME) });
    };
    // Only a resolver that forwards to the servers of `resolv.conf` gives the same answers as these.
    match local_resolver(facts, listener) {
        Ok(ResolverKind::Dnsmasq { .. }) if !facts.dnsmasq_settings.lines().any(replaces_name_servers) => {
            Ok(ResolverKind::Dnsmasq { owner: Some(owner) })
        }
        _ => Err(port_taken(listener)),
    }
}

/// Whether a line of dnsmasq's settings sends all names elsewhere than `resolv.conf` does.
fn replaces_name_servers(line: &str) -> bool {
    let (name, value) = line.split_once('=').unwrap_or((line, ""));
    let is_for_all = !value.trim_start().starts_with('/') || value.contains("/#/");
    matches!(name.trim(), "no-resolv" | "resolv-file") || matches!(name.trim(), "server" | "address") && is_for_all
}

/// The socket of this host that gets the queries for `address`.
fn listener_at(facts: &ResolverFacts, address: IpAddr) -> Option<&DnsListener> {
    let exact = facts.listeners.iter().find(|it| it.address == address);
    exact.or_else(|| facts.listeners.iter().find(|it| address.is_loopback() && it.address.is_unspecified()))
}

fn port_taken(listener: &DnsListener) -> ResolverRefusal {
    match &listener.process {
        Some(process) => ResolverRefusal::PortTaken { program: process.name.clone(), address: listener.address },
        None => ResolverRefusal::HiddenListener(listener.address),
    }
}

fn systemd_resolved(facts: &ResolverFacts, stub: StubListener) -> Result<ResolverKind, ResolverRefusal> {
    if !facts.paths.contains(SYSTEMD_RUNTIME) || !facts.processes.contains("systemd-resolve") {
        return Err(ResolverRefusal::ResolvedNotRunning);
    }
    require(facts, "ip", "iproute2")?;
    let has_network_manager = facts.processes.contains("NetworkManager") && facts.programs.contains("nmcli");
    Ok(ResolverKind::SystemdResolved { stub, has_network_manager })
}

fn network_manager(facts: &ResolverFacts, is_queried: bool) -> Result<ResolverKind, ResolverRefusal> {
    if !facts.paths.contains(SYSTEMD_RUNTIME) {
        return Err(ResolverRefusal::UnknownOwner("NetworkManager without systemd".to_owned()));
    }
    require(facts, "nmcli", "NetworkManager's command line")?;
    Ok(ResolverKind::NetworkManager { is_queried })
}

/// A resolver is known by its unit: another instance of the same program reads other files.
fn local_resolver(facts: &ResolverFacts, listener: &DnsListener) -> Result<ResolverKind, ResolverRefusal> {
    let process = listener.process.as_ref().ok_or(ResolverRefusal::HiddenListener(listener.address))?;
    match process.unit.as_str() {
        "NetworkManager.service" => network_manager(facts, true),
        "dnsmasq.service" if facts.paths.contains(DNSMASQ_DIRECTORY) => Ok(ResolverKind::Dnsmasq { owner: None }),
        "unbound.service" if facts.paths.contains(UNBOUND_DIRECTORY) => Ok(ResolverKind::Unbound),
        _ => Err(ResolverRefusal::UnknownResolver(process.name.clone())),
    }
}

fn resolv_conf_owner(facts: &ResolverFacts, comments: &[&str]) -> Result<ResolvConfOwner, ResolverRefusal> {
    if facts.programs.contains("resolvconf") && mentions(comments, "generated by resolvconf") {
        let is_debians = facts.paths.contains(RESOLVCONF_DIRECTORY) && mentions(comments, "resolvconf(8)");
        return Ok(if is_debians { ResolvConfOwner::Resolvconf } else { ResolvConfOwner::Openresolv });
    }
    // Docker leaves the file alone once it has been edited.
    if mentions(comments, "by Docker Engine") {
        return Ok(ResolvConfOwner::Nobody);
    }
    if let Some(comment) = comments.iter().find(|it| GENERATOR_WORDS.iter().any(|word| mentions(&[it], word))) {
        return Err(ResolverRefusal::UnknownOwner(format!("{comment:?}")));
    }
    if let Some(target) = &facts.resolv_conf_target {
        return Err(ResolverRefusal::UnknownLink(target.clone()));
    }
    if let Some(client) = OTHER_DHCP_CLIENTS.into_iter().find(|name| facts.processes.contains(*name)) {
        return Err(ResolverRefusal::UnknownOwner(client.to_owned()));
    }
    // dhclient may have ended because the host is offline, and its hook does no harm if it never runs.
    match (facts.processes.contains("dhclient"), facts.paths.contains(DHCLIENT_HOOKS)) {
        (_, true) => Ok(ResolvConfOwner::Dhclient),
        (true, false) => Err(ResolverRefusal::UnknownOwner(format!("dhclient without {DHCLIENT_HOOKS}"))),
        (false, false) => Ok(ResolvConfOwner::Nobody),
    }
}

fn mentions(comments: &[&str], words: &str) -> bool {
    comments.iter().any(|comment| comment.to_ascii_lowercase().contains(&words.to_ascii_lowercase()))
}

fn require(facts: &ResolverFacts, program: &'static str, package: &'static str) -> Result<(), ResolverRefusal> {
    if facts.programs.contains(program) { Ok(()) } else { Err(ResolverRefusal::MissingProgram { program, package }) }
}

/// The warnings for a route on a host.
pub fn warnings(facts: &ResolverFacts, resolver: HostResolver, route: &DnsRoute) -> Vec<ResolverWarning> {
    let conditions = [
        (resolver.is_agent(), ResolverWarning::AgentGetsAllQueries),
        (resolver.has_nscd, ResolverWarning::Nscd),
        (facts.paths.contains(GLOBAL_DROP_IN), ResolverWarning::GlobalDropIn),
        (
            matches!(resolver.kind, ResolverKind::NewForwarder { has_systemd: false, .. }),
            ResolverWarning::NoServiceManager,
        ),
    ];
    let harm = harm_of(resolver, facts, route.server).map(ResolverWarning::Harmful);
    let zones = route.domains.iter().filter(|it| it.is_reverse_zone()).cloned().map(ResolverWarning::ReverseZone);
    conditions.into_iter().filter_map(|(holds, warning)| holds.then_some(warning)).chain(harm).chain(zones).collect()
}

impl HostResolver {
    /// Whether all queries of the host go to the agent, so that there is nothing to configure.
    pub fn is_agent(self) -> bool {
        self.kind == ResolverKind::AgentItself
    }
}

impl fmt::Display for HostResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.kind {
            _ if self.uses_relay => "Usher's relay",
            ResolverKind::SystemdResolved { .. } => "systemd-resolved",
            ResolverKind::NetworkManager { .. } => "NetworkManager's dnsmasq",
            ResolverKind::Dnsmasq { .. } => "the host's dnsmasq",
            ResolverKind::Unbound => "Unbound",
            ResolverKind::NewForwarder { .. } => "a dedicated dnsmasq",
            ResolverKind::AgentItself => "the agent itself",
            ResolverKind::MacOs => "the resolver of macOS",
            ResolverKind::Windows => "the DNS client of Windows",
        })
    }
}

impl fmt::Display for ResolverWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nscd => f.write_str(
                "nscd is running. Unless /etc/nscd.conf has \"enable-cache hosts no\", applications see changes of \
                 services late.",
            ),
            Self::GlobalDropIn => write!(
                f,
                "{GLOBAL_DROP_IN} may send all of the host's queries to the agent. Remove it, and restart systemd-resolved."
            ),
            Self::NoServiceManager => f.write_str(
                "Without systemd nothing restarts the forwarder. Run 'usher dns install' at each start of this host.",
            ),
            Self::AgentGetsAllQueries => f.write_str(
                "All of the host's queries go to the agent, and nothing has been set up to keep it in /etc/resolv.conf.",
            ),
Self::Harmful(harm) => write!(f, "The route has a side effect: {harm}."),
            Self::ReverseZone(zone) => {
                write!(f, "Addresses in {zone} that are not in the catalog have no reverse name on this host.")
            }
        }
    }
}
