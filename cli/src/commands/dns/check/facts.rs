//! Findings about the way from an application of this host to the agent's DNS.

use std::net::{IpAddr, SocketAddr};

/// Port to which `resolv.conf` and Windows send all queries.
pub(super) const DNS_PORT: u16 = 53;

/// Results of all probes.
#[derive(Clone, Debug)]
pub(super) struct HostFacts {
    /// The name that is looked up, and the agent's domain, both without the last dot.
    pub(super) name: String,
    pub(super) domain: String,
    /// `None` if the agent's DNS is off.
    pub(super) agent: Option<AgentDns>,
    /// A name that may be meant, if the agent has no records for this one.
    pub(super) similar_name: Option<String>,
    /// Addresses that the system's resolver returns, or its error.
    pub(super) system_answer: Result<Vec<IpAddr>, String>,
    pub(super) resolver: SystemResolver,
    /// Name servers that do not have the name, and get a share of the queries because of `options rotate`.
    pub(super) rotating_servers: Vec<IpAddr>,
    /// Variable that makes curl send the request to a proxy.
    pub(super) proxy_variable: Option<&'static str>,
}

/// The agent as a name server.
#[derive(Clone, Debug)]
pub(super) struct AgentDns {
    pub(super) address: SocketAddr,
    pub(super) is_dev: bool,
    /// `None` if it is not known.
    pub(super) has_recursors: Option<bool>,
    /// Its records for the name, or why it did not respond.
    pub(super) answer: Result<NameRecords, String>,
}

/// Records of a name.
#[derive(Clone, Debug, Default)]
pub(super) struct NameRecords {
    pub(super) addresses: Vec<IpAddr>,
    /// Target of a CNAME record.
    pub(super) alias: Option<String>,
    /// Ports of the SRV records, in order and each once.
    pub(super) ports: Vec<u16>,
}

impl NameRecords {
    /// Whether an application gets nothing to connect to.
    pub(super) fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.alias.is_none()
    }
}

/// The kind of resolver that applications use.
#[derive(Clone, Debug)]
pub(super) enum SystemResolver {
    /// `has_file` tells whether the file of the remedy exists.
    SystemdResolved {
        has_file: bool,
    },
    MacOs {
        has_file: bool,
    },
    Windows,
    /// The name servers of `resolv.conf`. The first is probed if it is on this host.
    ResolvConf {
        servers: Vec<IpAddr>,
        first: FirstServer,
    },
}

/// Behaviour of the first name server in `resolv.conf`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstServer {
    /// It was not asked, or does not respond.
    Unknown,
    LacksName,
    HasName,
}
