//! JSON views of nodes, services and checks, with Consul's structure and order of fields.
//!
//! Pure. The views borrow from the catalog; nothing is copied. Clients distinguish `null`, `[]` and `{}`, so each field
//! defines its empty value.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Serialize, Serializer};
use usher_catalog::{NodeEntry, ServiceInstance};
use usher_model::{Check, Node, Service, ServiceAddress, Weights};
use usher_syntax::duration;

use super::check_definition::CheckDefinitionView;

/// A map; `null` if empty.
pub(crate) fn map_or_null<V: Serialize>(map: &BTreeMap<String, V>) -> Option<&BTreeMap<String, V>> {
    (!map.is_empty()).then_some(map)
}

/// A list; `null` if empty.
fn list_or_null(list: &[String]) -> Option<&[String]> {
    (!list.is_empty()).then_some(list)
}

/// The metadata of a node. For an agent's node it is always a map; for any other it is `null` if empty.
pub(crate) fn node_meta(node: &Node) -> Option<&BTreeMap<String, String>> {
    let is_agent = !node.id.is_empty() && !node.tagged_addresses.is_empty();
    (is_agent || !node.meta.is_empty()).then_some(&node.meta)
}

/// A node (`/v1/catalog/nodes`, and within other responses).
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeView<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: &'a str,
    datacenter: &'a str,
    tagged_addresses: Option<&'a BTreeMap<String, String>>,
    meta: Option<&'a BTreeMap<String, String>>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> From<&'a Node> for NodeView<'a> {
    fn from(node: &'a Node) -> Self {
        Self {
            id: &node.id,
            node: &node.name,
            address: &node.address,
            datacenter: &node.datacenter,
            tagged_addresses: map_or_null(&node.tagged_addresses),
            meta: node_meta(node),
            create_index: node.create_index,
            modify_index: node.modify_index,
        }
    }
}

/// SRV weights.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct WeightsView {
    passing: i64,
    warning: i64,
}

impl From<Weights> for WeightsView {
    fn from(weights: Weights) -> Self {
        Self { passing: weights.passing, warning: weights.warning }
    }
}

/// Tagged addresses with their ports.
pub(crate) struct TaggedAddressesView<'a>(pub(super) &'a BTreeMap<String, ServiceAddress>);

impl<'a> TaggedAddressesView<'a> {
    /// The view; `None` if empty, which omits the field.
    pub(crate) fn unless_empty(addresses: &'a BTreeMap<String, ServiceAddress>) -> Option<Self> {
        (!addresses.is_empty()).then_some(Self(addresses))
    }
}

impl Serialize for TaggedAddressesView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "PascalCase")]
        struct TaggedAddressView<'a> {
            address: &'a str,
            port: i64,
        }
        serializer.collect_map(
            self.0.iter().map(|(purpose, address)| {
                (purpose, TaggedAddressView { address: &address.address, port: address.port })
            }),
        )
    }
}

/// The fields of a service that a reply has only if they are set, with a prefix for their names.
pub(crate) struct OptionalFields<'a>(pub(crate) &'static str, pub(crate) &'a Service);

impl Serialize for OptionalFields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer
            .collect_map(self.1.optional_fields().map(|(field, value)| ([self.0, field.api_name].concat(), value)))
    }
}

/// An empty object for settings of the service mesh. Go programs dereference these without a check.
#[derive(Serialize)]
struct NoMesh {}

/// A service as part of its node (`/v1/catalog/node/:node`, `/v1/health/service/:service`).
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NodeServiceView<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    service: &'a str,
    tags: Option<&'a [String]>,
    address: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    tagged_addresses: Option<TaggedAddressesView<'a>>,
    meta: Option<&'a BTreeMap<String, String>>,
    port: i64,
    weights: WeightsView,
    #[serde(flatten)]
    optional: OptionalFields<'a>,
    enable_tag_override: bool,
    proxy: NoMesh,
    connect: NoMesh,
    create_index: u64,
    modify_index: u64,
}

impl<'a> From<&'a Service> for NodeServiceView<'a> {
    fn from(service: &'a Service) -> Self {
        Self {
            id: &service.id,
            service: &service.name,
            tags: Some(&service.tags),
            address: &service.address,
            tagged_addresses: TaggedAddressesView::unless_empty(&service.tagged_addresses),
            meta: map_or_null(&service.meta),
            port: service.port,
            weights: service.weights.into(),
            optional: OptionalFields("", service),
            enable_tag_override: service.enable_tag_override,
            proxy: NoMesh {},
            connect: NoMesh {},
            create_index: service.create_index,
            modify_index: service.modify_index,
        }
    }
}

impl<'a> NodeServiceView<'a> {
    /// As in transactions, with `null` for an empty list of tags.
    pub fn with_nulls(service: &'a Service) -> Self {
        Self { tags: list_or_null(&service.tags), ..Self::from(service) }
    }
}

/// An instance with its node as a flat object (`/v1/catalog/service/:service`).
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceNodeView<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: &'a str,
    datacenter: &'a str,
    tagged_addresses: Option<&'a BTreeMap<String, String>>,
    node_meta: Option<&'a BTreeMap<String, String>>,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    service_address: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_tagged_addresses: Option<TaggedAddressesView<'a>>,
    service_weights: WeightsView,
    service_meta: &'a BTreeMap<String, String>,
    service_port: i64,
    #[serde(flatten)]
    optional: OptionalFields<'a>,
    service_enable_tag_override: bool,
    service_proxy: NoMesh,
    service_connect: NoMesh,
    create_index: u64,
    modify_index: u64,
}

impl<'a> From<&'a ServiceInstance> for ServiceNodeView<'a> {
    fn from(instance: &'a ServiceInstance) -> Self {
        let node = &*instance.node;
        let service = &*instance.service;
        Self {
            id: &node.id,
            node: &node.name,
            address: &node.address,
            datacenter: &node.datacenter,
            tagged_addresses: map_or_null(&node.tagged_addresses),
            node_meta: node_meta(node),
            service_id: &service.id,
            service_name: &service.name,
            service_tags: &service.tags,
            service_address: &service.address,
            service_tagged_addresses: TaggedAddressesView::unless_empty(&service.tagged_addresses),
            service_weights: service.weights.into(),
            service_meta: &service.meta,
            service_port: service.port,
            optional: OptionalFields("Service", service),
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: NoMesh {},
            service_connect: NoMesh {},
            create_index: service.create_index,
            modify_index: service.modify_index,
        }
    }
}

/// A check with a definition of type `D`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CheckView<'a, D = CheckDefinitionView<'a>> {
    node: &'a str,
    #[serde(rename = "CheckID")]
    check_id: &'a str,
    name: &'a str,
    status: &'a str,
    notes: &'a str,
    output: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: Option<&'a [String]>,
    r#type: &'a str,
    interval: String,
    timeout: String,
    exposed_port: u16,
    definition: D,
    create_index: u64,
    modify_index: u64,
}

impl<'a> From<&'a Check> for CheckView<'a> {
    fn from(check: &'a Check) -> Self {
        Self::with_definition(check, CheckDefinitionView(&check.definition))
    }
}

impl<'a, D> CheckView<'a, D> {
    fn with_definition(check: &'a Check, definition: D) -> Self {
        Self {
            node: &check.node,
            check_id: &check.id,
            name: &check.name,
            status: check.status.as_str(),
            notes: &check.notes,
            output: &check.output,
            service_id: &check.service_id,
            service_name: &check.service_name,
            service_tags: Some(&check.service_tags),
            r#type: &check.kind,
            interval: format_ns(check.definition.interval_ns),
            timeout: format_ns(check.definition.timeout_ns),
            exposed_port: 0,
            definition,
            create_index: check.create_index,
            modify_index: check.modify_index,
        }
    }

    /// Without the check's type, and with `null` for an empty list of tags.
    pub(crate) fn untyped(check: &'a Check, definition: D) -> Self {
        let service_tags = list_or_null(&check.service_tags);
        Self { r#type: "", service_tags, ..Self::with_definition(check, definition) }
    }
}

/// Formats nanoseconds as a duration; empty for 0.
pub(crate) fn format_ns(nanos: i64) -> String {
    if nanos == 0 { String::new() } else { duration::format(duration::from_nanos(nanos)) }
}

impl<'a> CheckView<'a> {
    /// As in transactions, with `null` for an empty list of tags.
    pub fn with_nulls(check: &'a Check) -> Self {
        Self { service_tags: list_or_null(&check.service_tags), ..Self::from(check) }
    }
}

/// An instance with its node and health (`/v1/health/service/:service`).
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HealthView<'a> {
    node: NodeView<'a>,
    service: NodeServiceView<'a>,
    checks: Option<Vec<CheckView<'a>>>,
    /// The worst status of the checks. Consul has no such field; its clients compute it.
    aggregated_status: &'a str,
}

impl<'a> From<&'a ServiceInstance> for HealthView<'a> {
    fn from(instance: &'a ServiceInstance) -> Self {
        Self {
            node: NodeView::from(&*instance.node),
            service: NodeServiceView::from(&*instance.service),
            checks: Some(checks(instance.checks.iter())),
            aggregated_status: aggregated_status(instance),
        }
    }
}

impl<'a> HealthView<'a> {
    /// As in prepared queries, with `null` for empty lists of tags and checks.
    pub fn with_nulls(instance: &'a ServiceInstance) -> Self {
        Self {
            service: NodeServiceView::with_nulls(&instance.service),
            checks: (!instance.checks.is_empty()).then(|| checks(instance.checks.iter())),
            ..Self::from(instance)
        }
    }
}

/// `maintenance` if a check puts the instance into that mode, else the worst status of its checks.
pub fn aggregated_status(instance: &ServiceInstance) -> &str {
    if instance.checks.iter().any(|check| check.is_maintenance()) {
        return "maintenance";
    }
    instance.status.as_str()
}

/// The views of a list of checks; never `null`.
pub(crate) fn checks<'c>(checks: impl IntoIterator<Item = &'c Arc<Check>>) -> Vec<CheckView<'c>> {
    checks.into_iter().map(|check| CheckView::from(&**check)).collect()
}

/// A node with its services by ID (`/v1/catalog/node/:node`).
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeServicesView<'a> {
    node: NodeView<'a>,
    services: BTreeMap<&'a str, NodeServiceView<'a>>,
}

impl<'a> NodeServicesView<'a> {
    /// `services` are those of the node to include.
    pub(crate) fn new(entry: &'a NodeEntry, services: &'a [Arc<Service>]) -> Self {
        Self {
            node: NodeView::from(&*entry.node),
            services: services.iter().map(|service| (service.id.as_str(), (&**service).into())).collect(),
        }
    }
}

/// A node with its services as a list (`/v1/catalog/node-services/:node`).
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeServiceListView<'a> {
    node: Option<NodeView<'a>>,
    services: Option<Vec<NodeServiceView<'a>>>,
}

impl<'a> NodeServiceListView<'a> {
    /// `services` are those of the node to include. For an unknown node both fields are `null`.
    pub(crate) fn new(found: Option<(&'a NodeEntry, &'a [Arc<Service>])>) -> Self {
        Self {
            node: found.map(|(entry, _)| NodeView::from(&*entry.node)),
            services: found.map(|(_, services)| services.iter().map(|service| (&**service).into()).collect()),
        }
    }
}

/// Service names with their tags (`/v1/catalog/services`).
pub(crate) struct ServicesView<'a>(pub(super) &'a [(Arc<str>, Vec<String>)]);

impl Serialize for ServicesView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, tags)| (&**name, tags)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;
    use usher_catalog::{
        CatalogState, ChangeSet,
        command::{Command, Registration},
    };
    use usher_model::{
        Check, Node, Service, ServiceAddress,
        check::{CheckDefinition, CheckSpec},
    };

    use super::{CheckView, HealthView, NodeServiceListView, NodeServicesView, NodeView, ServiceNodeView};

    fn text(value: &impl serde::Serialize) -> String {
        serde_json::to_string(value).unwrap()
    }

    fn node() -> Node {
        Node {
            name: "n".into(),
            address: "10.0.0.1".into(),
            datacenter: "dc1".into(),
            create_index: 5,
            modify_index: 6,
            ..Node::default()
        }
    }

    fn service() -> Service {
        Service {
            id: "w1".into(),
            name: "web".into(),
            port: 80,
            create_index: 7,
            modify_index: 8,
            ..Service::default()
        }
    }

    #[test]
    fn a_node_without_anything_has_nulls() {
        assert_eq!(
            text(&NodeView::from(&node())),
            r#"{"ID":"","Node":"n","Address":"10.0.0.1","Datacenter":"dc1","TaggedAddresses":null,"Meta":null,"CreateIndex":5,"ModifyIndex":6}"#
        );
    }

    #[test]
    fn an_agents_node_has_a_map() {
        let named = Node { id: "x".into(), ..node() };
        assert!(text(&NodeView::from(&named)).contains(r#""Meta":null"#));
        let node = Node { tagged_addresses: [("lan".into(), "10.0.0.1".into())].into(), ..named };
        assert!(text(&NodeView::from(&node)).contains(r#""Meta":{}"#));
    }

    /// A catalog with this service on a single node.
    fn catalog(service: Service) -> CatalogState {
        let mut state = CatalogState::default();
        let registration = Registration {
            node: "n".into(),
            address: "10.0.0.1".into(),
            datacenter: "dc1".into(),
            service: Some(service),
            ..Registration::default()
        };
        state.apply(7, Command::Register(registration), &mut ChangeSet::default()).unwrap();
        state
    }

    #[test]
    fn an_instance_flat() {
        let entry = catalog(service()).service("web").value.unwrap();
        let instance = entry.instances.first().unwrap();
        assert_eq!(
            text(&ServiceNodeView::from(&**instance)),
            r#"{"ID":"","Node":"n","Address":"10.0.0.1","Datacenter":"dc1","TaggedAddresses":null,"NodeMeta":null,"ServiceID":"w1","ServiceName":"web","ServiceTags":[],"ServiceAddress":"","ServiceWeights":{"Passing":1,"Warning":1},"ServiceMeta":{},"ServicePort":80,"ServiceEnableTagOverride":false,"ServiceProxy":{},"ServiceConnect":{},"CreateIndex":7,"ModifyIndex":7}"#
        );
        assert!(text(&HealthView::from(&**instance)).ends_with(r#""Checks":[],"AggregatedStatus":"passing"}"#));
    }

    #[test]
    fn an_instance_of_a_node() {
        let tagged = BTreeMap::from([("wan".to_owned(), ServiceAddress { address: "1.2.3.4".into(), port: 9 })]);
        let entry = catalog(Service { tagged_addresses: tagged, ..service() }).node("n").value.unwrap();
        let expected = json!({
            "ID": "w1", "Service": "web", "Tags": [], "Address": "",
            "TaggedAddresses": {"wan": {"Address": "1.2.3.4", "Port": 9}}, "Meta": null, "Port": 80,
            "Weights": {"Passing": 1, "Warning": 1}, "EnableTagOverride": false, "CreateIndex": 7, "ModifyIndex": 7,
            "Proxy": {}, "Connect": {}
        });
        let services: Vec<_> = entry.services.iter().cloned().collect();
        let by_id = serde_json::to_value(NodeServicesView::new(&entry, &services)).unwrap();
        assert_eq!(by_id["Services"], json!({"w1": expected}));
        let list = serde_json::to_value(NodeServiceListView::new(Some((&entry, &services)))).unwrap();
        assert_eq!(list["Services"], json!([expected]));
        assert_eq!(text(&NodeServiceListView::new(None)), r#"{"Node":null,"Services":null}"#);
    }

    #[test]
    fn a_check_with_and_without_definition() {
        let plain = Check { node: "n".into(), id: "c".into(), name: "c".into(), ..Check::default() };
        assert_eq!(
            text(&CheckView::from(&plain)),
            r#"{"Node":"n","CheckID":"c","Name":"c","Status":"critical","Notes":"","Output":"","ServiceID":"","ServiceName":"","ServiceTags":[],"Type":"","Interval":"","Timeout":"","ExposedPort":0,"Definition":{},"CreateIndex":0,"ModifyIndex":0}"#
        );
        let target = CheckSpec {
            http: "http://x".into(),
            header: BTreeMap::from([("a".to_owned(), vec!["b".to_owned()])]),
            ..CheckSpec::default()
        };
        let definition =
            CheckDefinition { interval_ns: 10_000_000_000, target: Some(target.into()), ..CheckDefinition::default() };
        let full = Check { definition, ..plain };
        let value = serde_json::to_value(CheckView::from(&full)).unwrap();
        assert_eq!(value["Definition"], json!({"Interval": "10s", "HTTP": "http://x", "Header": {"a": ["b"]}}));
    }
}
