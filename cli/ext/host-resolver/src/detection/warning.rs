//! What the user of a route should know. Pure.

use std::fmt;

use super::{HostResolver, RelayObstacle, ResolverHarm, ResolverKind, harm_of, obstacle_of};
use crate::{
    facts::{GLOBAL_DROP_IN, ResolverFacts},
    route::{DnsRoute, DomainName},
};

const TO_CHANGE: &str = "run 'usher dns uninstall', and then 'usher dns install'";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResolverWarning {
    Nscd,
    GlobalDropIn,
    NoServiceManager,
    AgentGetsAllQueries,
    Harmful(ResolverHarm),
    /// Other name servers stay beside the forwarder. Without an obstacle that is the user's choice, or a former release's.
    OtherServers(Option<RelayObstacle>),
    /// The flags ask for another mechanism than the installed one.
    MechanismStays,
    /// A search domain of the agent that other ones follow.
    SearchDomain(String),
    ReverseZone(DomainName),
}

/// The warnings for a route on a host.
pub fn warnings(facts: &ResolverFacts, resolver: HostResolver, route: &DnsRoute) -> Vec<ResolverWarning> {
    let obstacle = obstacle_of(resolver, facts);
    let is_first_of_several = resolver.uses_relay
        || matches!(resolver.kind, ResolverKind::NewForwarder { .. } | ResolverKind::Dnsmasq { owner: Some(_) });
    let conditions = [
        (resolver.is_agent(), ResolverWarning::AgentGetsAllQueries),
        (resolver.has_nscd, ResolverWarning::Nscd),
        (facts.paths.contains(GLOBAL_DROP_IN), ResolverWarning::GlobalDropIn),
        (
            matches!(resolver.kind, ResolverKind::NewForwarder { has_systemd: false, .. }),
            ResolverWarning::NoServiceManager,
        ),
        (
            if resolver.is_relay_alone { obstacle.is_some() } else { is_first_of_several },
            ResolverWarning::OtherServers(obstacle),
        ),
    ];
    let harm = harm_of(resolver, facts, route.server).map(ResolverWarning::Harmful);
    let search =
        early_search_domain(facts, route).filter(|_| resolver.is_relay_alone).map(ResolverWarning::SearchDomain);
    let zones = route.domains.iter().filter(|it| it.is_reverse_zone()).cloned().map(ResolverWarning::ReverseZone);
    conditions
        .into_iter()
        .filter_map(|(holds, warning)| holds.then_some(warning))
        .chain(harm)
        .chain(search)
        .chain(zones)
        .collect()
}

/// musl and c-ares end their search at a SERVFAIL.
fn early_search_domain(facts: &ResolverFacts, route: &DnsRoute) -> Option<String> {
    let (settings, _ignored) = resolv_conf::Config::parse_with_errors(facts.resolv_conf.as_ref()?.as_bytes());
    let is_routed = |name: &&String| {
        let name = format!(".{}", name.trim_end_matches('.').to_ascii_lowercase());
        route.domains.iter().any(|domain| name.ends_with(&format!(".{domain}")))
    };
    let mut search = settings.get_last_search_or_domain();
    let first = search.find(is_routed)?;
    search.any(|later| !is_routed(&later)).then(|| first.clone())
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
                "Without systemd nothing starts the forwarder at a boot. Run 'usher dns install' at each start of this host.",
            ),
            Self::AgentGetsAllQueries => f.write_str(
                "All of the host's queries go to the agent, and nothing has been set up to keep it in /etc/resolv.conf.",
            ),
            Self::Harmful(harm) => {
                write!(f, "The route has a side effect: {harm}. To have the mechanism chosen anew, {TO_CHANGE}.")
            }
            Self::OtherServers(obstacle) => {
                let because = obstacle.as_ref().map_or_default(|it| format!(", because {it}"));
                let first = if obstacle.is_some() { "remove the cause, " } else { "" };
                write!(
                    f,
                    "Other name servers stay in /etc/resolv.conf{because}. Programs that use musl often miss services. Those \
                     that use c-ares, such as Envoy and aiohttp, may miss them for minutes after a restart of the agent. To make \
                     the relay the only name server, {first}{TO_CHANGE}."
                )
            }
            Self::MechanismStays => write!(f, "The installed mechanism stays. To change it, {TO_CHANGE} with these flags."),
            Self::SearchDomain(domain) => write!(
                f,
                "{domain:?} stands before other search domains. While the agent is down, programs that use musl or c-ares find no \
                 short name in those. Put it last."
            ),
            Self::ReverseZone(zone) => {
                write!(f, "Addresses in {zone} that are not in the catalog have no reverse name on this host.")
            }
        }
    }
}
