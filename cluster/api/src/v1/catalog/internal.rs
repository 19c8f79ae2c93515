//! `/v1/internal/ui/…`: data for Consul's web page, which custom dashboards read, too.

use std::collections::BTreeSet;

use serde::Serialize;
use usher_catalog::{CatalogState, NodeEntry, ServiceEntry, ServiceInstance, Topic};
use usher_http::{
    context::{ItemPermission, RequestContext},
    list_read,
    reply::{ApiError, Reply},
};
use usher_model::{FoldedName, HealthStatus, service::meta::SOURCE_META_KEY};

use super::views::{CheckView, NodeServiceView, map_or_null, node_meta};

/// `GET /v1/internal/ui/services`: each service with its number of checks per status.
pub(crate) async fn services(cx: RequestContext) -> Result<Reply, ApiError> {
    let reply = list_read::read(cx, Topic::Catalog, CatalogState::node_dump_index, |cx, state| {
        let listed = state.services(&[]).value;
        let entries = listed.iter().filter_map(|(name, _)| state.stored_service(name));
        let readable = entries.filter(|entry| cx.may_read_item(&ItemPermission::service(entry.name())));
        Reply::json(&readable.filter_map(|entry| ServiceSummary::new(cx, entry)).collect::<Vec<_>>())
    });
    Ok(reply.await?.without_cache())
}

/// `GET /v1/internal/ui/nodes`: each node with its services and checks.
pub(crate) async fn nodes(cx: RequestContext) -> Result<Reply, ApiError> {
    let reply = list_read::read(cx, Topic::Catalog, CatalogState::node_dump_index, |cx, state| {
        let mut entries = state.node_dump().value;
        cx.retain_readable(&mut entries, |entry| ItemPermission::node(&entry.node.name));
        Reply::json(&entries.iter().map(|entry| NodeInfo::new(cx, entry)).collect::<Vec<_>>())
    });
    Ok(reply.await?.without_cache())
}

/// `GET /v1/internal/ui/node/:node`: one node with its services and checks.
pub(crate) async fn node(cx: RequestContext) -> Result<Reply, ApiError> {
    let name: FoldedName = cx.require_path_param("Missing node name")?.into();
    let topic = Topic::Node(name.clone());
    let index_of = move |state: &CatalogState| state.node(&name).index;
    let reply = list_read::read(cx, topic, index_of, |cx, state| {
        let entry = state.node(&cx.path_param).value;
        let entry = entry.filter(|entry| cx.may_read_item(&ItemPermission::node(&entry.node.name)));
        Reply::json(&NodeInfo::new(cx, entry.as_deref().ok_or_else(ApiError::not_found)?))
    });
    Ok(reply.await?.without_cache())
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceSummary<'a> {
    name: &'a str,
    tags: Option<Vec<&'a str>>,
    nodes: Vec<&'a str>,
    instance_count: usize,
    checks_passing: usize,
    checks_warning: usize,
    checks_critical: usize,
    external_sources: Option<BTreeSet<&'a str>>,
    gateway_config: EmptyObjectView,
}

/// An empty object, in place of the configuration of a mesh gateway.
#[derive(Serialize)]
struct EmptyObjectView {}

impl<'a> ServiceSummary<'a> {
    /// Summarises the instances on nodes that the caller may read. `None` if there are none.
    fn new(cx: &RequestContext, entry: &'a ServiceEntry) -> Option<Self> {
        let mut instances: Vec<&ServiceInstance> = entry.instances.iter().map(AsRef::as_ref).collect();
        cx.retain_readable(&mut instances, |instance| ItemPermission::node(&instance.node.name));
        if instances.is_empty() {
            return None;
        }
        let checks = || instances.iter().flat_map(|instance| instance.checks.iter());
        let count = |status: &HealthStatus| checks().filter(|check| check.status == *status).count();
        let sources = instances.iter().filter_map(|it| it.service.meta.get(SOURCE_META_KEY).map(String::as_str));
        let (tags, sources): (Vec<_>, BTreeSet<_>) = (entry.tags().collect(), sources.collect());
        Some(Self {
            name: entry.name(),
            tags: (!tags.is_empty()).then_some(tags),
            nodes: instances.iter().map(|instance| instance.node.name.as_str()).collect(),
            instance_count: instances.len(),
            checks_passing: count(&HealthStatus::Passing),
            checks_warning: count(&HealthStatus::Warning),
            checks_critical: count(&HealthStatus::Critical),
            external_sources: (!sources.is_empty()).then_some(sources),
            gateway_config: EmptyObjectView {},
        })
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeInfo<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: &'a str,
    tagged_addresses: Option<&'a std::collections::BTreeMap<String, String>>,
    meta: Option<&'a std::collections::BTreeMap<String, String>>,
    services: Vec<NodeServiceView<'a>>,
    checks: Vec<CheckView<'a>>,
}

impl<'a> NodeInfo<'a> {
    fn new(cx: &RequestContext, entry: &'a NodeEntry) -> Self {
        let node = &*entry.node;
        let services =
            entry.services.iter().filter(|service| cx.may_read_item(&ItemPermission::service(&service.name)));
        let checks = entry.checks.iter().filter(|check| cx.may_read_item(&ItemPermission::check(check)));
        Self {
            id: &node.id,
            node: &node.name,
            address: &node.address,
            tagged_addresses: map_or_null(&node.tagged_addresses),
            meta: node_meta(node),
            services: services.map(|service| NodeServiceView::with_nulls(service)).collect(),
            checks: checks.map(|check| CheckView::with_nulls(check)).collect(),
        }
    }
}
