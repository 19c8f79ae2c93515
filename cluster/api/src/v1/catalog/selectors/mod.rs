//! Selectors of catalog objects in filter expressions. The names are Consul's, mostly those of the JSON.
//!
//! Pure. [`super::views`] converts the same objects to JSON; a test compares the names.
//!
//! Usher has no service mesh, so the mesh fields are constant: no kind, no proxy, no peer. Clients that exclude
//! proxies (`Service.Kind != "connect-proxy"`) get every service.

use usher_catalog::ServiceInstance;
use usher_model::{Check, Node, Service, ServiceAddress, Weights};
use usher_syntax::filter::{FieldGetter, FieldTable, NestedList, NestedMap, NestedStruct};

use super::views;

/// A node (`/v1/catalog/nodes`).
pub(crate) const NODE: FieldTable<Node> = &[
    ("ID", FieldGetter::String(|node| &node.id)),
    ("Node", FieldGetter::String(|node| &node.name)),
    ("Address", FieldGetter::String(|node| &node.address)),
    ("Datacenter", FieldGetter::String(|node| &node.datacenter)),
    ("TaggedAddresses", FieldGetter::StringMap(|node| &node.tagged_addresses)),
    ("Meta", FieldGetter::StringMap(|node| &node.meta)),
    ("PeerName", FieldGetter::String(|_| "")),
];

/// A service of a node or an agent (`/v1/catalog/node/:node`, `/v1/agent/services`).
pub(crate) const SERVICE: FieldTable<Service> = &[
    ("Kind", FieldGetter::String(|_| "")),
    ("ID", FieldGetter::String(|service| &service.id)),
    ("Service", FieldGetter::String(|service| &service.name)),
    ("Tags", FieldGetter::StringList(|service| &service.tags)),
    ("Address", FieldGetter::String(|service| &service.address)),
    (
        "TaggedAddresses",
        FieldGetter::Nested(&NestedMap { get: |service: &Service| &service.tagged_addresses, fields: ADDRESS }),
    ),
    ("Meta", FieldGetter::StringMap(|service| &service.meta)),
    ("Port", FieldGetter::Int(|service| service.port)),
    ("Weights", FieldGetter::Nested(&NestedStruct { get: |service: &Service| &service.weights, fields: WEIGHTS })),
    ("EnableTagOverride", FieldGetter::Bool(|service| service.enable_tag_override)),
    ("SocketPath", FieldGetter::String(socket_path)),
    ("PeerName", FieldGetter::String(|_| "")),
    ("Proxy", FieldGetter::Nested(&NestedStruct { get: |service: &Service| service, fields: PROXY })),
    ("Connect", FieldGetter::Nested(&NestedStruct { get: |service: &Service| service, fields: CONNECT })),
];

/// A check, in the catalog or on an agent (`/v1/health/…`, `/v1/agent/checks`).
pub(crate) const CHECK: FieldTable<Check> = &[
    ("Node", FieldGetter::String(|check| &check.node)),
    ("CheckID", FieldGetter::String(|check| &check.id)),
    ("Name", FieldGetter::String(|check| &check.name)),
    ("Status", FieldGetter::String(|check| check.status.as_str())),
    ("Notes", FieldGetter::String(|check| &check.notes)),
    ("Output", FieldGetter::String(|check| &check.output)),
    ("ServiceID", FieldGetter::String(|check| &check.service_id)),
    ("ServiceName", FieldGetter::String(|check| &check.service_name)),
    ("ServiceTags", FieldGetter::StringList(|check| &check.service_tags)),
    ("Type", FieldGetter::String(|check| &check.kind)),
    ("Interval", FieldGetter::Formatted(|check| views::format_ns(check.definition.interval_ns))),
    ("Timeout", FieldGetter::Formatted(|check| views::format_ns(check.definition.timeout_ns))),
    ("ExposedPort", FieldGetter::Int(|_| 0)),
    ("PeerName", FieldGetter::String(|_| "")),
];

/// An instance with its node as a flat object (`/v1/catalog/service/:service`).
pub(crate) const SERVICE_NODE: FieldTable<ServiceInstance> = &[
    ("ID", FieldGetter::String(|instance| &instance.node.id)),
    ("Node", FieldGetter::String(|instance| &instance.node.name)),
    ("Address", FieldGetter::String(|instance| &instance.node.address)),
    ("Datacenter", FieldGetter::String(|instance| &instance.node.datacenter)),
    ("TaggedAddresses", FieldGetter::StringMap(|instance| &instance.node.tagged_addresses)),
    ("NodeMeta", FieldGetter::StringMap(|instance| &instance.node.meta)),
    ("ServiceKind", FieldGetter::String(|_| "")),
    ("ServiceID", FieldGetter::String(|instance| &instance.service.id)),
    ("ServiceName", FieldGetter::String(|instance| &instance.service.name)),
    ("ServiceTags", FieldGetter::StringList(|instance| &instance.service.tags)),
    ("ServiceAddress", FieldGetter::String(|instance| &instance.service.address)),
    (
        "ServiceTaggedAddresses",
        FieldGetter::Nested(&NestedMap {
            get: |instance: &ServiceInstance| &instance.service.tagged_addresses,
            fields: ADDRESS,
        }),
    ),
    (
        "ServiceWeights",
        FieldGetter::Nested(&NestedStruct {
            get: |instance: &ServiceInstance| &instance.service.weights,
            fields: WEIGHTS,
        }),
    ),
    ("ServiceMeta", FieldGetter::StringMap(|instance| &instance.service.meta)),
    ("ServicePort", FieldGetter::Int(|instance| instance.service.port)),
    ("ServiceSocketPath", FieldGetter::String(|instance| socket_path(&instance.service))),
    ("PeerName", FieldGetter::String(|_| "")),
    ("ServiceEnableTagOverride", FieldGetter::Bool(|instance| instance.service.enable_tag_override)),
    (
        "ServiceProxy",
        FieldGetter::Nested(&NestedStruct { get: |instance: &ServiceInstance| &*instance.service, fields: PROXY }),
    ),
    (
        "ServiceConnect",
        FieldGetter::Nested(&NestedStruct { get: |instance: &ServiceInstance| &*instance.service, fields: CONNECT }),
    ),
];

/// An instance with its node and health (`/v1/health/service/:service`).
pub const HEALTH: FieldTable<ServiceInstance> = &[
    ("Node", FieldGetter::Nested(&NestedStruct { get: |instance: &ServiceInstance| &*instance.node, fields: NODE })),
    (
        "Service",
        FieldGetter::Nested(&NestedStruct { get: |instance: &ServiceInstance| &*instance.service, fields: SERVICE }),
    ),
    (
        "Checks",
        FieldGetter::Nested(&NestedList { get: |instance: &ServiceInstance| instance.checks.parts(), fields: CHECK }),
    ),
    ("AggregatedStatus", FieldGetter::String(views::aggregated_status)),
];

const ADDRESS: FieldTable<ServiceAddress> =
    &[("Address", FieldGetter::String(|address| &address.address)), ("Port", FieldGetter::Int(|address| address.port))];

const WEIGHTS: FieldTable<Weights> = &[
    ("Passing", FieldGetter::Int(|weights| weights.passing)),
    ("Warning", FieldGetter::Int(|weights| weights.warning)),
];

const PROXY: FieldTable<Service> = &[
    ("DestinationServiceName", FieldGetter::String(|_| "")),
    ("DestinationServiceID", FieldGetter::String(|_| "")),
    ("LocalServiceAddress", FieldGetter::String(|_| "")),
    ("LocalServicePort", FieldGetter::Int(|_| 0)),
];

const CONNECT: FieldTable<Service> = &[("Native", FieldGetter::Bool(|_| false))];

fn socket_path(service: &Service) -> &str {
    service.locality.as_ref().map_or("", |locality| &locality.socket_path)
}

#[cfg(test)]
mod tests;
