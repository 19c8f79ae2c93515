//! Looks up the addresses of host names for the agent itself. It has a cache and limits of its own, so the queries of
//! clients cannot crowd it out, and it needs no DNS listener.

use std::net::IpAddr;

use futures_util::future::join;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use usher_dns_core::{
    answer::ExternalRecord,
    policy::DnsPolicy,
    wire::{name::encoded_name, rcode, rtype},
};

use super::{MAX_RESOLVE_TIME, Recursors, host_resolvers::HostResolvers};

/// Asks the recursors of a name, or else this host's resolvers.
pub struct NameResolver {
    policy: DnsPolicy,
    recursors: Recursors,
    host_resolvers: HostResolvers,
}

impl NameResolver {
    /// Must be called within the runtime that its queries are to run in.
    pub fn new(policy: &DnsPolicy) -> Self {
        let ending = CancellationToken::new();
        let recursors = Recursors::new(policy, &ending, Handle::current());
        Self { policy: policy.clone(), recursors, host_resolvers: HostResolvers::new(&[], &ending) }
    }

    /// The IPv4 and the IPv6 addresses of a name; `None` where the lookup has failed.
    pub async fn addresses(&self, name: &str) -> [Option<Vec<IpAddr>>; 2] {
        join(self.addresses_of_type(name, rtype::A), self.addresses_of_type(name, rtype::AAAA)).await.into()
    }

    async fn addresses_of_type(&self, name: &str, qtype: u16) -> Option<Vec<IpAddr>> {
        let Ok(labels) = encoded_name(name) else { return Some(Vec::new()) };
        let has_recursors = self.recursors.inner.domain_of(&labels).is_some_and(|domain| !domain.recursors.is_empty());
        let resolvers = if has_recursors { &self.recursors } else { &self.host_resolvers.current(&self.policy) };
        let (code, records) = resolvers.resolve_host(&labels, qtype, MAX_RESOLVE_TIME).await?;
        matches!(code, rcode::NOERROR | rcode::NXDOMAIN)
            .then(|| records.iter().filter_map(ExternalRecord::address).collect())
    }
}
