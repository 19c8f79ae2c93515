//! The address and port at which an instance is reached, and the instances that have registered them.

use std::net::IpAddr;

use usher_model::{AnyCase, Node, NodeName, Service, discoverability::parse_address};

use crate::{CatalogState, SubscriptionKey};

/// Equal for all spellings of an address.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Endpoint {
    host: EndpointHost,
    port: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum EndpointHost {
    Ip(IpAddr),
    /// In lower case, without the final dot.
    Name(String),
}

impl Endpoint {
    /// `None` for a service without a port. One without an address is at that of its node.
    pub fn of(service: &Service, node_address: &str) -> Option<Self> {
        let address = service.address_or(node_address);
        let host = match parse_address(address) {
            Some(ip) => EndpointHost::Ip(ip.to_canonical()),
            None => EndpointHost::Name(address.trim_end_matches('.').to_ascii_lowercase()),
        };
        (service.port != 0).then_some(Self { host, port: service.port })
    }

    pub fn is_of(&self, service: &Service, node_address: &str) -> bool {
        service.port == self.port && Self::of(service, node_address).as_ref() == Some(self)
    }

    pub fn ip(&self) -> Option<IpAddr> {
        if let EndpointHost::Ip(ip) = self.host { Some(ip) } else { None }
    }

    /// Whether an `other` instance at this endpoint has come after the one on `node` was last known to be there, at
    /// `seen_index`. Those that came before share its program, and each host has its own loopback addresses.
    pub fn is_successor(&self, node: &NodeName, seen_index: u64, other: (&NodeName, &Service)) -> bool {
        let (other_node, other_service) = other;
        let is_loopback = self.ip().is_some_and(|address| address.is_loopback());
        other_service.endpoint_index() > seen_index && (other_node == node || !is_loopback)
    }
}

impl CatalogState {
    /// The instances at an endpoint, each with the name of its node. Only IP addresses are indexed. A partial catalog has them
    /// once it holds the address, and the [subscriptions](Self::subscriptions_at) for it.
    pub fn instances_at(&self, endpoint: &Endpoint) -> Vec<(&NodeName, &Service)> {
        let mut found = endpoint.ip().map_or_default(|address| self.instances_near(address));
        found.retain(|(node, service)| endpoint.is_of(service, &node.address));
        found.into_iter().map(|(node, service)| (&node.name, service)).collect()
    }

    /// The instances that have registered an address, and all on the nodes that have it.
    pub(crate) fn instances_near(&self, address: IpAddr) -> Vec<(&Node, &Service)> {
        let mut nodes: Vec<_> = self.nodes_by_address(address).collect();
        let mut instances: Vec<_> = self.instances_by_address(address).collect();
        if let Ok(Some(names)) = self.subscribed_names(address) {
            nodes.extend(names.nodes.iter().filter_map(|name| self.nodes.get(&AnyCase(name))));
            let services = names.services.iter().filter_map(|name| self.services.get(&AnyCase(name)));
            instances.extend(services.flat_map(|entry| &entry.instances));
        }
        let on_nodes = nodes.into_iter().flat_map(|entry| entry.services.iter().map(|service| (&entry.node, service)));
        let candidates = instances.into_iter().map(|instance| (&instance.node, &instance.service)).chain(on_nodes);
        candidates.map(|(node, service)| (&**node, &**service)).collect()
    }

    /// The subscriptions to the nodes and services that a partial catalog knows to have an address.
    pub fn subscriptions_at(&self, address: IpAddr) -> Vec<SubscriptionKey> {
        let Ok(Some(names)) = self.subscribed_names(address) else { return Vec::new() };
        let nodes = names.nodes.iter().map(|name| SubscriptionKey::node(name));
        nodes.chain(names.services.iter().map(|name| SubscriptionKey::service(name))).collect()
    }
}
