//! The ways in which a route would change a host's other names, or work unreliably. Pure.

use std::net::SocketAddr;

use usher_platform::host::ResolverSettings;

use super::{FORWARDER, HostResolver, ResolverKind, StubListener};
use crate::facts::{KUBELET_DIRECTORY, KUBELET_FILE, RESOLV_CONF, ResolverFacts};

/// Programs that are or contain a kubelet.
const KUBELETS: [&str; 4] = ["kubelet", "kubelite", "k3s-server", "k3s-agent"];
/// A version of systemd that is known to use its fallback servers beside a route.
const KEEPS_FALLBACK_SINCE: u32 = 257;
/// Options of dnsmasq that change no answer.
const NEUTRAL_OPTIONS: [&str; 11] = [
    "bind-dynamic",
    "bind-interfaces",
    "conf-dir",
    "except-interface",
    "group",
    "interface",
    "listen-address",
    "local-service",
    "rebind-domain-ok",
    "strict-order",
    "user",
];

/// Each message names the harm, and the way around it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResolverHarm {
    #[error(
        "this is a node of Kubernetes, whose CoreDNS exits with a loop if it gets a loopback address from /etc/resolv.conf. \
         Set resolvConf in {KUBELET_FILE} to a file with the upstream name servers"
    )]
    KubernetesNode,
    #[error(
        "programs that use musl ask all name servers at once, so some of their lookups of services fail. Make dnsmasq, \
         Unbound or an agent with recursors the only name server in /etc/resolv.conf"
    )]
    ParallelQueries,
    #[error("/etc/resolv.conf has \"options rotate\", so some queries miss the agent. Remove that option")]
    RotatingServers,
    #[error(
        "applications have to query systemd-resolved, which does not pass on names without a dot, or in .local outside of the \
         search domains. If they need none, turn on its stub, and link /etc/resolv.conf to \
         /run/systemd/resolve/stub-resolv.conf"
    )]
    StubTakesOver,
    #[error(
        "systemd-resolved has only fallback servers, and ignores them beside a route, so other names do not resolve. List \
         them as DNS= in /etc/systemd/resolved.conf, and restart it"
    )]
    FallbackIgnored,
    #[error(
        "all queries have to go through the host's dnsmasq, whose setting {0:?} may change their answers. Move it off \
         127.0.0.1, or make it the host's name server yourself"
    )]
    OtherAnswers(String),
    #[error(
        "dnsmasq delays every lookup by seconds while the first of the name servers is stopped. The route needs no dnsmasq if \
         port 53 of 127.0.0.1 is free"
    )]
    SlowFailover,
    #[error(
        "NetworkManager's dnsmasq is the only name server in /etc/resolv.conf, so Docker gives its containers public ones, and \
         a stopped name server delays every lookup. Use the relay in its place once the host has containers or a second \
         name server"
    )]
    ServersHidden,
}

/// The worst harm of a route to `agent`. The facts may be those from before or after its installation.
pub(super) fn harm_of(resolver: HostResolver, facts: &ResolverFacts, agent: SocketAddr) -> Option<ResolverHarm> {
    let harm = match resolver.kind {
        ResolverKind::SystemdResolved { .. } if loses_fallback(&facts.resolved_status, agent) => {
            return Some(ResolverHarm::FallbackIgnored);
        }
        ResolverKind::SystemdResolved { stub, .. } if stub != StubListener::InUse => Some(ResolverHarm::StubTakesOver),
        ResolverKind::NetworkManager { is_queried: false } if !resolver.uses_relay => Some(ResolverHarm::ServersHidden),
        ResolverKind::NetworkManager { is_queried: false }
        | ResolverKind::NewForwarder { .. }
        | ResolverKind::Dnsmasq { owner: Some(_) } => harm_of_first_server(resolver, facts, agent),
        // Applications keep their name servers.
        _ => return None,
    };
    do_pods_inherit_servers(facts).then_some(ResolverHarm::KubernetesNode).or(harm)
}

fn loses_fallback(status: &str, agent: SocketAddr) -> bool {
    let version = status.split_whitespace().nth(1).and_then(|word| word.parse().ok());
    let lines = status.lines().map(str::trim);
    let mut servers = lines.filter_map(|line| line.strip_prefix("DNS Servers")).flat_map(str::split_whitespace);
    let has_only_agent = servers.all(|word| word == ":" || word.parse() == Ok(agent));
    version < Some(KEEPS_FALLBACK_SINCE) && status.contains("Fallback DNS Servers") && has_only_agent
}

fn do_pods_inherit_servers(facts: &ResolverFacts) -> bool {
    let has_kubelet =
        facts.paths.contains(KUBELET_DIRECTORY) || KUBELETS.iter().any(|it| facts.processes.contains(*it));
    let setting = facts.kubelet_settings.lines().find_map(|line| line.strip_prefix("resolvConf:"));
    has_kubelet && setting.is_none_or(|path| path.split([' ', '"', '\'']).any(|word| word == RESOLV_CONF))
}

fn harm_of_first_server(resolver: HostResolver, facts: &ResolverFacts, agent: SocketAddr) -> Option<ResolverHarm> {
    if resolver.is_relay_alone {
        return None;
    }
    let ResolverSettings { servers, rotates, .. } =
        ResolverSettings::parse(facts.resolv_conf.as_deref().unwrap_or_default().as_bytes());
    if matches!(resolver.kind, ResolverKind::Dnsmasq { .. })
        && let Some(line) = facts.dnsmasq_settings.lines().map(str::trim).find(|line| may_change_answers(line, agent))
    {
        Some(ResolverHarm::OtherAnswers(line.to_owned()))
    } else if !resolver.uses_relay && servers.iter().filter(|server| **server != FORWARDER).count() > 1 {
        Some(ResolverHarm::SlowFailover)
    } else if rotates {
        Some(ResolverHarm::RotatingServers)
    } else {
        facts.has_musl.then_some(ResolverHarm::ParallelQueries)
    }
}

fn may_change_answers(line: &str, agent: SocketAddr) -> bool {
    let name = line.split(['=', '#']).next().unwrap_or_default().trim();
    !name.is_empty() && !NEUTRAL_OPTIONS.contains(&name) && !line.ends_with(&format!("{}#{}", agent.ip(), agent.port()))
}
