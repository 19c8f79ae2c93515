//! Looks up the addresses of host names for the agent itself. It has a cache and limits of its own, so the queries of
//! clients cannot crowd it out, and it needs no DNS listener.

use std::net::{IpAddr, SocketAddr};

use futures_util::future::join;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use usher_dns_core::{
    answer::ExternalRecord,
    policy::DnsPolicy,
    wire::{name::encoded_name, rcode, rtype},
};

use super::Recursors;

/// Asks the recursors of a name, or else this host's resolvers.
pub struct NameResolver(Recursors);

impl NameResolver {
    /// Must be called within the runtime that its queries are to run in.
    pub fn new(policy: &DnsPolicy) -> Self {
        let or_host_resolvers = |recursors: &Vec<SocketAddr>| {
            if recursors.is_empty() { policy.host_resolvers.clone() } else { recursors.clone() }
        };
        let domains = policy.domain_recursors.iter();
        let policy = DnsPolicy {
            recursors: or_host_resolvers(&policy.recursors),
            domain_recursors: domains.map(|(domain, list)| (domain.clone(), or_host_resolvers(list))).collect(),
            ..policy.clone()
        };
        Self(Recursors::new(&policy, &CancellationToken::new(), Handle::current()))
    }

    /// The IPv4 and the IPv6 addresses of a name; `None` where the lookup has failed.
    pub async fn addresses(&self, name: &str) -> [Option<Vec<IpAddr>>; 2] {
        join(self.addresses_of_type(name, rtype::A), self.addresses_of_type(name, rtype::AAAA)).await.into()
    }

    async fn addresses_of_type(&self, name: &str, qtype: u16) -> Option<Vec<IpAddr>> {
        let Ok(labels) = encoded_name(name) else { return Some(Vec::new()) };
        let (code, records) = self.0.resolve_host(&labels, qtype).await;
        matches!(code, rcode::NOERROR | rcode::NXDOMAIN)
            .then(|| records.iter().filter_map(ExternalRecord::address).collect())
    }
}
