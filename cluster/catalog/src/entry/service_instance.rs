//! One instance of a service with its node and health.

use std::{net::IpAddr, sync::Arc};

use usher_model::{
    Check, CheckRole, HealthStatus, LAN_IPV4, LAN_IPV6, Node, Service,
    discoverability::{is_unspecified, is_usable_address, is_usable_ip, parse_address},
};

use super::{HostAddress, InstanceChecks, NodeEntry, Standing};

/// One instance for readers: the service, its node and its health, rebuilt when any of them changes.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceInstance {
    pub node: Arc<Node>,
    pub service: Arc<Service>,
    pub checks: InstanceChecks,
    /// The worst status of its checks: critical, then any custom text, then warning. Passing without checks.
    pub status: HealthStatus,
    pub standing: Standing,
    /// Its own address, or its node's if it has none.
    pub address: HostAddress,
    pub node_address: HostAddress,
}

impl ServiceInstance {
    pub(crate) fn new(entry: &NodeEntry, service: &Arc<Service>) -> Self {
        let own = entry.checks_of(&service.id).cloned().collect();
        let checks = InstanceChecks { of_node: entry.node_checks().clone(), own };
        let address = match service.address.as_str() {
            "" => entry.address.clone(),
            own => HostAddress::parse(own),
        };
        Self {
            node: entry.node.clone(),
            service: service.clone(),
            status: checks.status(),
            standing: checks.standing(),
            checks,
            address,
            node_address: entry.address.clone(),
        }
    }

    /// An instance as received from another agent: the checks are those of its node and its own, in order.
    pub(crate) fn from_parts(node: Arc<Node>, service: Arc<Service>, checks: Vec<Arc<Check>>) -> Self {
        let checks = InstanceChecks::from(checks);
        let node_address = HostAddress::parse(&node.address);
        let address = match service.address.as_str() {
            "" => node_address.clone(),
            own => HostAddress::parse(own),
        };
        Self { status: checks.status(), standing: checks.standing(), checks, node, service, address, node_address }
    }

    /// Its own checks, without those of its node.
    pub fn own_checks(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.checks.own.iter().filter(|check| !check.service_id.is_empty())
    }

    /// The status of its node's `serfHealth`; `None` on a node without an agent.
    pub fn host_health(&self) -> Option<&HealthStatus> {
        self.checks.iter().find(|check| check.role() == CheckRole::Host).map(|check| &check.status)
    }

    /// The address of its service, or else that of its node.
    pub fn registered_address(&self) -> &str {
        self.service.address_or(&self.node.address)
    }

    /// The address that DNS prefers for a query of any family.
    pub fn dns_address(&self) -> &str {
        self.address_by_tags(&[LAN_IPV6, LAN_IPV4])
    }

    /// The addresses that DNS has for it: that for IPv4 first, or a single host name.
    pub fn dns_addresses(&self) -> Vec<&str> {
        let [for_ipv4, for_ipv6] = [LAN_IPV4, LAN_IPV6].map(|tag| self.address_by_tags(&[tag]));
        if for_ipv4 == for_ipv6 {
            return vec![for_ipv4];
        }
        let of_family = |(address, is_ipv4)| {
            parse_address(address).is_some_and(|ip| ip.to_canonical().is_ipv4() == is_ipv4).then_some(address)
        };
        let addresses: Vec<_> = [(for_ipv4, true), (for_ipv6, false)].into_iter().filter_map(of_family).collect();
        if addresses.is_empty() { vec![self.dns_address()] } else { addresses }
    }

    fn address_by_tags<'a>(&'a self, tags: &[&str]) -> &'a str {
        let of_service = |tag: &str| self.service.tagged_addresses.get(tag).map(|tagged| &tagged.address);
        let of_node = |tag: &str| self.node.tagged_addresses.get(tag);
        let is_set = |address: &&'a String| !address.is_empty() && !is_unspecified(address);
        let of_service = tags.iter().copied().filter_map(of_service).find(is_set);
        let own = of_service.or(Some(&self.service.address).filter(|address| !address.is_empty()));
        own.or_else(|| tags.iter().copied().filter_map(of_node).find(is_set)).unwrap_or(&self.node.address)
    }

    /// Whether a client can connect to that.
    pub fn has_usable_address(&self) -> bool {
        match (self.dns_address(), self.address.ip()) {
            // Reports ask this for every instance, and parsing would take a fifth of their time.
            (address, Some(ip)) if address == self.service.address_or(&self.node.address) => is_usable_ip(ip),
            (address, _) => is_usable_address(address),
        }
    }

    /// The address it registered itself, if that is an IP address.
    pub(crate) fn own_ip(&self) -> Option<IpAddr> {
        if self.service.address.is_empty() {
            return None;
        }
        self.address.ip()
    }
}
