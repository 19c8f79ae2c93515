//! The reasons why other name servers stay in `resolv.conf` beside a forwarder. Pure.

use usher_platform::host::ResolverSettings;

use super::{HostResolver, ResolvConfOwner, ResolverKind};
use crate::{facts::ResolverFacts, hidden_servers::SHARED_ADDRESS};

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
        _ => None,
    }
}
