//! The reasons why other name servers stay in `resolv.conf` beside a forwarder. Pure.

use std::net::IpAddr;

use ipnet::IpNet;
use usher_platform::host::ResolverSettings;

use super::{HostResolver, ResolvConfOwner, ResolverKind, SHARED_ADDRESS};
use crate::facts::ResolverFacts;

/// Each message completes "because".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RelayObstacle {
    #[error("the host's dnsmasq has the relay's port")]
    Dnsmasq,
    #[error("the program ip is missing (iproute2)")]
    NoIp,
    #[error("root may not change routes and mounts here")]
    Unprivileged,
    #[error("another program writes the file, and without systemd nothing starts the relay at a boot")]
    NoServiceManager,
    #[error("the relay of an outer host has the address {SHARED_ADDRESS}")]
    AddressInUse,
    #[error("IPAddressDeny keeps {0} from {SHARED_ADDRESS}")]
    DeniedToUnit(String),
    /// What an attempt has shown.
    #[error("{0}")]
    Found(String),
}

/// What keeps the relay from being the only name server. The facts may be those from before or after an installation.
pub(super) fn obstacle_of(resolver: HostResolver, facts: &ResolverFacts) -> Option<RelayObstacle> {
    if let Some(notice) = &facts.keeper_notice {
        return Some(RelayObstacle::Found(notice.clone()));
    }
    if resolver.is_relay_alone {
        return None;
    }
    let servers = ResolverSettings::parse(facts.resolv_conf.as_deref().unwrap_or_default().as_bytes()).servers;
    let is_rewritten = |owner| match owner {
        ResolvConfOwner::Resolvconf | ResolvConfOwner::Openresolv => true,
        ResolvConfOwner::Dhclient => facts.processes.contains("dhclient"),
        ResolvConfOwner::Nobody => false,
    };
    match resolver.kind {
        ResolverKind::Dnsmasq { .. } => Some(RelayObstacle::Dnsmasq),
        ResolverKind::NewForwarder { owner, has_systemd: false } if is_rewritten(owner) => {
            Some(RelayObstacle::NoServiceManager)
        }
        _ if servers.contains(&SHARED_ADDRESS.into()) => Some(RelayObstacle::AddressInUse),
        _ if !facts.is_root_privileged => Some(RelayObstacle::Unprivileged),
        _ if !facts.programs.contains("ip") => Some(RelayObstacle::NoIp),
        _ => unit_without_relay(facts).map(RelayObstacle::DeniedToUnit),
    }
}

/// A unit that may query one of the host's name servers, and not the relay (systemd.resource-control(5)).
fn unit_without_relay(facts: &ResolverFacts) -> Option<String> {
    facts.unit_address_rules.split("\n\n").find_map(|unit| {
        let values =
            |name| unit.lines().filter_map(move |line| line.strip_prefix(name)).flat_map(str::split_whitespace);
        let covers = |name, address| values(name).any(|it| it.parse().is_ok_and(|it: IpNet| it.contains(&address)));
        let may_reach = |address: IpAddr| covers("IPAddressAllow=", address) || !covers("IPAddressDeny=", address);
        let loses_names = !may_reach(SHARED_ADDRESS.into()) && facts.upstream_servers.iter().copied().any(may_reach);
        values("Id=").next().filter(|_| loses_names).map(str::to_owned)
    })
}
