//! The name servers of this host, which resolve the host names in the catalog that have no recursor. They get no loop probes,
//! since clients' queries are never forwarded to them.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{runtime::Handle, time::Instant};
use tokio_util::sync::CancellationToken;
use usher_dns_core::policy::DnsPolicy;
use usher_platform::{
    host::{ResolverSettings, resolver_settings},
    system::IS_LINUX,
};

use super::{RecursorSettings, Recursors, self_detection};

const DNS_PORT: u16 = 53;
const SYSTEMD_RESOLVED: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53));
/// Shortest time between two readings of the system's settings.
const READ_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct HostResolvers {
    /// The agent's own DNS addresses.
    listening: Vec<SocketAddr>,
    ending: CancellationToken,
    runtime: Handle,
    /// `None` until the first lookup.
    current: Mutex<Option<CurrentResolvers>>,
}

struct CurrentResolvers {
    listed: Vec<SocketAddr>,
    recursors: Arc<Recursors>,
    next_read: Instant,
}

impl HostResolvers {
    /// Must be called within the runtime that its queries are to run in.
    pub(crate) fn new(listening: &[SocketAddr], ending: &CancellationToken) -> Self {
        Self {
            listening: listening.to_vec(),
            ending: ending.clone(),
            runtime: Handle::current(),
            current: Mutex::default(),
        }
    }

    /// The servers of the policy, or those that the system has at present. They keep their cache while they stay the same.
    pub(crate) fn current(&self, policy: &DnsPolicy) -> Arc<Recursors> {
        let mut current = self.current.lock();
        let now = Instant::now();
        if let Some(known) = current.as_ref().filter(|known| now < known.next_read) {
            return known.recursors.clone();
        }
        let former = current.take();
        let listed =
            policy.host_resolvers.clone().unwrap_or_else(|| match (resolver_settings().unwrap_or_default(), &former) {
                // The file is being written, or the network is down. Stale answers are needed most then.
                (settings, Some(former)) if settings.servers.is_empty() => former.listed.clone(),
                (settings, _) => servers_in(settings),
            });
        let interfaces = self_detection::interface_addresses();
        let others =
            listed.iter().filter(|server| !self_detection::is_own_address(**server, &self.listening, &interfaces));
        let settings = RecursorSettings {
            recursors: others.copied().collect(),
            domain_recursors: Vec::new(),
            ..RecursorSettings::of(policy)
        };
        let recursors = former.map(|former| former.recursors).filter(|former| former.inner.settings == settings);
        let recursors = recursors
            .unwrap_or_else(|| Arc::new(Recursors::with_settings(settings, &self.ending, self.runtime.clone())));
        current.insert(CurrentResolvers { listed, recursors, next_read: now + READ_INTERVAL }).recursors.clone()
    }

    /// Has the settings read and all answers fetched again.
    pub(crate) fn expire(&self) {
        if let Some(known) = &mut *self.current.lock() {
            known.next_read = Instant::now();
            known.recursors.expire_cache();
        }
    }
}

/// Those behind the relay follow it. systemd-resolved is last: a host may run it without naming it in `resolv.conf`.
fn servers_in(settings: ResolverSettings) -> Vec<SocketAddr> {
    let mut servers = Vec::new();
    for address in
        settings.servers.into_iter().chain(settings.hidden_servers).chain(IS_LINUX.then_some(SYSTEMD_RESOLVED))
    {
        // These need an interface, which an address does not have here.
        let is_link_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
        let server = SocketAddr::new(address, DNS_PORT);
        if !is_link_local && !servers.contains(&server) {
            servers.push(server);
        }
    }
    servers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resolvers_of_this_host_are_found() {
        let found = |text: &str| {
            Vec::from_iter(servers_in(ResolverSettings::parse(text.as_bytes())).iter().map(ToString::to_string))
        };
        let text = "search corp.example\n# nameserver 10.0.0.9\nnameserver 10.0.0.53\nnameserver\t2001:db8::53 \n\
                    nameserver fe80::1%eth0\noptions edns0\n";
        assert_eq!(found(text), ["10.0.0.53:53", "[2001:db8::53]:53", "127.0.0.53:53"][..2 + usize::from(IS_LINUX)]);
        assert_eq!(found("nameserver 127.0.0.53"), ["127.0.0.53:53"]);
        assert_eq!(found("#usher-dns 10.0.0.53\nnameserver 169.254.86.53")[..2], ["169.254.86.53:53", "10.0.0.53:53"]);
    }
}
