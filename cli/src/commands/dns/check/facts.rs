//! Findings about the way from an application of this host to the agent's DNS.

use std::net::{IpAddr, SocketAddr};

use usher_host_resolver::{DnsRoute, HostResolver, OtherNames, ResolverRefusal, ResolverWarning};

use crate::commands::dns::lookups::NameRecords;

/// Results of all probes.
#[derive(Clone, Debug)]
pub(super) struct HostFacts {
    /// The name that is looked up, and the agent's domain, both without the last dot.
    pub(super) name: String,
    pub(super) domain: String,
    /// The zones that the agent serves.
    pub(super) zones: Vec<String>,
    /// `None` if the agent's DNS is off.
    pub(super) agent: Option<AgentDns>,
    /// A name that may be meant, if the agent has no records for this one.
    pub(super) similar_name: Option<String>,
    /// Addresses that the system's resolver returns, or its error.
    pub(super) system_answer: Result<Vec<IpAddr>, String>,
    pub(super) resolver: SystemResolver,
    /// Name servers in `resolv.conf` that deny the name.
    pub(super) denying_servers: Vec<IpAddr>,
    /// Variable that makes curl send the request to a proxy.
    pub(super) proxy_variable: Option<&'static str>,
}

/// The agent as a name server.
#[derive(Clone, Debug)]
pub(super) struct AgentDns {
    pub(super) address: SocketAddr,
    /// `None` if it is not known.
    pub(super) has_recursors: Option<bool>,
    /// Its records for the name, or why it did not respond.
    pub(super) answer: Result<NameRecords, String>,
}

/// The resolver that applications use.
#[derive(Clone, Debug)]
pub(super) struct SystemResolver {
    pub(super) detected: Result<HostResolver, ResolverRefusal>,
    pub(super) warnings: Vec<ResolverWarning>,
    /// The route that `usher dns install` has set up.
    pub(super) installed: Option<DnsRoute>,
    /// The name servers of `resolv.conf`.
    pub(super) servers: Vec<IpAddr>,
    /// Whether the C library queries them in turn.
    pub(super) rotates: bool,
    /// Whether the first of them is on this host, and has the name that applications miss.
    pub(super) first_has_name: bool,
    /// How the relay does with names outside the agent's domains; `None` without a relay.
    pub(super) other_names: Option<OtherNames>,
    /// Whether a firewall drops the queries that the relay sends to the agent for containers.
    pub(super) drops_container_queries: bool,
    /// The words of a shell that run this program as root.
    pub(super) privileged_usher: String,
}
