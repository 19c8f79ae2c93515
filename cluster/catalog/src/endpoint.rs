//! The address and port at which an instance is reached, and the instances that have registered them.

use std::net::IpAddr;

use usher_model::{AnyCase, NodeName, Service, discoverability::parse_address};

use crate::{CatalogState, SubscriptionKey};

/// Equal for all spellings of an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    host: EndpointHost,
    port: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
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
}

impl CatalogState {
    /// The instances at an endpoint, each with the name of its node. Only IP addresses are indexed. A partial catalog has them
    /// once it holds the address, and the [subscriptions](Self::subscriptions_at) for it.
    pub fn instances_at(&self, endpoint: &Endpoint) -> Vec<(&NodeName, &Service)> {
        let Some(address) = endpoint.ip() else { return Vec::new() };
        let mut nodes: Vec<_> = self.nodes_by_address(address).collect();
        let mut instances: Vec<_> = self.instances_by_address(address).collect();
        if let Ok(Some(names)) = self.subscribed_names(address) {
            nodes.extend(names.nodes.iter().filter_map(|name| self.nodes.get(&AnyCase(name))));
            let services = names.services.iter().filter_map(|name| self.services.get(&AnyCase(name)));
            instances.extend(services.flat_map(|entry| &entry.instances));
        }
        let on_nodes = nodes.into_iter().flat_map(|entry| entry.services.iter().map(|service| (&entry.node, service)));
        let candidates = instances.into_iter().map(|instance| (&instance.node, &instance.service)).chain(on_nodes);
        let found = candidates.filter(|(node, service)| endpoint.is_of(service, &node.address));
        found.map(|(node, service)| (&node.name, &**service)).collect()
    }

    /// The subscriptions to the nodes and services that a partial catalog knows to have an address.
    pub fn subscriptions_at(&self, address: IpAddr) -> Vec<SubscriptionKey> {
        let Ok(Some(names)) = self.subscribed_names(address) else { return Vec::new() };
        let nodes = names.nodes.iter().map(|name| SubscriptionKey::node(name));
        nodes.chain(names.services.iter().map(|name| SubscriptionKey::service(name))).collect()
    }
}
