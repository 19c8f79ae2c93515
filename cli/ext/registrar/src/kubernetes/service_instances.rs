//! The instances of one Kubernetes Service. Pure.
//!
//! Each has the health of the best endpoint that serves its port in its address family.

use std::collections::{BTreeMap, HashMap};

use usher_model::{Locality, NamedPort, Service, Weights, service::meta::LABEL_META_KEY};

use super::{
    annotations::{ANNOTATED_PORT, ENDPOINT_KEYS, PortChoice, ServiceSettings},
    catalog_instance::CatalogInstance,
    objects::{EndpointConditions, EndpointSlice, KubePort, KubeService, ServiceType, SliceEndpoint},
};

/// The health of an endpoint, the best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EndpointHealth {
    Ready,
    Draining,
    NotReady,
}

impl EndpointHealth {
    /// `terminating` goes first: with `publishNotReadyAddresses` a terminating pod stays ready.
    fn of(conditions: &EndpointConditions) -> Self {
        let is_ready = conditions.ready.unwrap_or(true);
        match conditions.terminating {
            Some(true) if conditions.serving.unwrap_or(is_ready) => Self::Draining,
            None | Some(false) if is_ready => Self::Ready,
            _ => Self::NotReady,
        }
    }
}

/// An address at which a Service is reached.
struct ServiceTarget<'a> {
    address: &'a str,
    ports: &'a [KubePort],
    /// Whether the address is a node's, with the node ports.
    is_node: bool,
    health: EndpointHealth,
    /// `None` for an address of the whole Service.
    endpoint: Option<&'a SliceEndpoint>,
}

/// The beginning of the IDs of a Service's instances. Neither name can contain a dot or a colon.
pub(super) fn id_prefix(namespace: &str, name: &str) -> String {
    format!("{name}.{namespace}:")
}

/// The namespace and the name of the Service in an instance's ID.
pub(super) fn service_of(id: &str) -> Option<(&str, &str)> {
    let (name, namespace) = id.split_once(':')?.0.split_once('.')?;
    Some((namespace, name))
}

/// Whether the instances of a Service have the addresses of nodes.
pub(super) fn needs_nodes(service: &KubeService) -> bool {
    service.spec.kind == ServiceType::NodePort && service.spec.external_ips.is_empty()
}

/// `nodes` has the addresses of nodes by their names.
pub(super) fn instances_of(
    service: &KubeService,
    settings: &ServiceSettings,
    slices: &[&EndpointSlice],
    nodes: &HashMap<String, Vec<String>>,
) -> Vec<CatalogInstance> {
    let prefix = id_prefix(&service.metadata.namespace, &service.metadata.name);
    let mut targets = targets_of(service, &serving_slices(service, &settings.port, slices), nodes);
    // An endpoint can be in several slices for a moment, and a node can have several. The healthiest counts.
    targets.sort_by_key(|target| target.health);
    let mut instances = BTreeMap::new();
    for instance in targets.iter().map(|target| target.to_instance(&prefix, settings)) {
        instances.entry(instance.service.id.clone()).or_insert(instance);
    }
    instances.into_values().collect()
}

/// The slices whose endpoints have the chosen port. Pods with other ports are in other slices.
fn serving_slices<'a>(
    service: &KubeService,
    choice: &PortChoice,
    slices: &[&'a EndpointSlice],
) -> Vec<&'a EndpointSlice> {
    let port = match choice {
        PortChoice::Named(name) => service.spec.ports.iter().find(|port| port.name == *name),
        PortChoice::Number(number) => {
            let has_number = |port: &&KubePort| [port.port, port.node_port].contains(&i64::from(*number));
            let has_pod_addresses = service.spec.kind == ServiceType::ClusterIp && service.spec.external_ips.is_empty();
            let of_pods = || {
                let targeted = service.spec.ports.iter().find(|port| port.target_port == *number);
                targeted.or_else(|| slices.iter().flat_map(|slice| &slice.ports).find(has_number))
            };
            has_pod_addresses.then(of_pods).flatten().or_else(|| service.spec.ports.iter().find(has_number))
        }
    };
    // Kubernetes does not know who serves a port that only the annotation has.
    let serves = |slice: &&EndpointSlice| port.is_none_or(|port| slice.ports.iter().any(|it| it.name == port.name));
    slices.iter().copied().filter(serves).collect()
}

fn targets_of<'a>(
    service: &'a KubeService,
    slices: &[&'a EndpointSlice],
    nodes: &'a HashMap<String, Vec<String>>,
) -> Vec<ServiceTarget<'a>> {
    let ports = service.spec.ports.as_slice();
    let endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().map(|endpoint| (&slice.ports, endpoint)));
    let of_service = |address: &'a String, is_proxy: bool| {
        let behind = endpoints.clone().filter(|(_, endpoint)| is_proxy || endpoint.has_family_of(address));
        let health = behind.map(|(_, endpoint)| EndpointHealth::of(&endpoint.conditions)).min();
        ServiceTarget {
            address,
            ports,
            is_node: false,
            health: health.unwrap_or(EndpointHealth::NotReady),
            endpoint: None,
        }
    };
    let of_endpoint = |address: &'a String, ports: &'a [KubePort], endpoint: &'a SliceEndpoint| {
        let health = EndpointHealth::of(&endpoint.conditions);
        ServiceTarget { address, ports, is_node: needs_nodes(service), health, endpoint: Some(endpoint) }
    };
    match service.spec.kind {
        _ if !service.spec.external_ips.is_empty() => {
            service.spec.external_ips.iter().map(|address| of_service(address, false)).collect()
        }
        ServiceType::ClusterIp => endpoints
            .flat_map(|(ports, endpoint)| {
                endpoint.addresses.iter().map(|address| of_endpoint(address, ports, endpoint))
            })
            .collect(),
        ServiceType::NodePort => endpoints
            .filter_map(|(_, endpoint)| {
                let addresses = nodes.get(endpoint.node_name.as_ref()?)?;
                Some(of_endpoint(addresses.iter().find(|address| endpoint.has_family_of(address))?, ports, endpoint))
            })
            .collect(),
        ServiceType::LoadBalancer => {
            let targets = service.status.load_balancer.ingress.iter().filter_map(|it| {
                Some(of_service(it.ip.as_ref().or(it.hostname.as_ref())?, it.ip_mode.as_deref() == Some("Proxy")))
            });
            targets.collect()
        }
        ServiceType::Other => Vec::new(),
    }
}

impl ServiceTarget<'_> {
    fn to_instance(&self, id_prefix: &str, settings: &ServiceSettings) -> CatalogInstance {
        let (port, ports) = NamedPort::normalise(0, self.named_ports(&settings.port));
        let mut meta = settings.meta.clone();
        if let Some(endpoint) = self.endpoint {
            // A node stands for all its pods.
            let pod = endpoint.target_ref.as_ref().filter(|_| !self.is_node);
            let values = [
                pod.map(|pod| &pod.kind),
                pod.map(|pod| &pod.name),
                endpoint.node_name.as_ref(),
                endpoint.zone.as_ref(),
            ];
            meta.extend(
                ENDPOINT_KEYS.into_iter().zip(values).filter_map(|(key, value)| Some((key.to_owned(), value?.clone()))),
            );
            if settings.has_stable_names
                && !self.is_node
                && let Some(hostname) = &endpoint.hostname
            {
                meta.insert(LABEL_META_KEY.to_owned(), hostname.clone());
            }
        }
        let zone = self.endpoint.and_then(|endpoint| endpoint.zone.clone());
        let service = Service {
            id: format!("{id_prefix}{}:{port}", self.address).into(),
            name: settings.name.as_str().into(),
            address: self.address.to_owned(),
            port,
            ports,
            tags: settings.tags.clone(),
            meta,
            weights: Weights { passing: settings.weight, ..Weights::default() },
            draining: self.health == EndpointHealth::Draining,
            locality: zone.and_then(|zone| Locality { zone, ..Locality::default() }.non_empty()),
            ..Service::default()
        };
        CatalogInstance { service, is_passing: Some(self.health != EndpointHealth::NotReady) }
    }

    fn named_ports(&self, choice: &PortChoice) -> Vec<NamedPort> {
        let named = self.ports.iter().zip(1..).map(|(port, position)| NamedPort {
            name: if port.name.is_empty() { format!("port{position}") } else { port.name.clone() },
            port: if self.is_node { port.node_port } else { port.port },
            default: matches!(choice, PortChoice::Named(name) if *name == port.name),
        });
        let mut named: Vec<NamedPort> = named.collect();
        if let PortChoice::Number(number) = *choice {
            let port = i64::from(number);
            match named.iter_mut().find(|named| named.port == port) {
                Some(same) => same.default = true,
                None => named.push(NamedPort { name: ANNOTATED_PORT.to_owned(), port, default: true }),
            }
        }
        named
    }
}
