//! `/v1/catalog/…`: nodes and services. Each read uses a single version of the catalog.
//!
//! Here and in all other lists, items that the caller may not read are left out before filters apply. Filters would
//! otherwise tell whether a hidden item matches.

pub(crate) mod check_definition;
pub(crate) mod fail_open;
pub(crate) mod health;
pub mod history;
pub(crate) mod internal;
pub mod query_reports;
mod replacement_check;
pub mod selectors;
pub mod service_rules;
pub(crate) mod traffic;
pub mod views;
pub mod write;

use std::sync::Arc;

use usher_catalog::{CatalogState, HostStanding, NodeEntry, ServiceEntry, ServiceInstance, Topic};
use usher_http::{
    context::{AgentContext, ItemPermission, RequestContext},
    list_read,
    reply::{ApiError, Reply},
};
use usher_model::{FoldedName, Node, Service};

/// `GET /v1/catalog/datacenters`: all known datacenters, the nearest first.
pub(crate) async fn datacenters(cx: AgentContext) -> Result<Reply, ApiError> {
    let reply = Reply::json(&cx.api.agent.datacenters().await)?;
    Ok(if cx.params.has("cached") { reply.with_header("x-cache", "HIT").with_header("age", "0") } else { reply })
}

/// `GET /v1/catalog/nodes`.
pub(crate) async fn nodes(cx: RequestContext) -> Result<Reply, ApiError> {
    let filter = cx.compile_read_filter(selectors::NODE)?;
    let reply = list_read::read(cx, Topic::Nodes, CatalogState::nodes_index, move |cx, state| {
        let mut nodes = state.nodes().value;
        let wanted = cx.params.node_meta();
        cx.retain_readable(&mut nodes, |node| ItemPermission::node(&node.name));
        nodes.retain(|node| has_meta(node, &wanted));
        filter.retain(&mut nodes, |node| node);
        cx.sort_by_distance(&mut nodes, |node| &node.name);
        let views: Vec<_> = nodes.iter().map(|node| views::NodeView::from(&**node)).collect();
        Reply::json(&views)
    });
    Ok(reply.await?.without_cache())
}

/// `GET /v1/catalog/services`: names and tags. `?filter=` applies to the instances.
pub(crate) async fn services(cx: RequestContext) -> Result<Reply, ApiError> {
    let filter = cx.compile_read_filter(selectors::SERVICE_NODE)?;
    let index_of = CatalogState::instances_index;
    let reply = list_read::read(cx, Topic::Instances, index_of, move |cx, state| {
        let wanted = cx.params.node_meta();
        let found = match cx.params.value("filter") {
            "" => state.services(&wanted),
            _ => state.services_where(|instance| {
                has_meta(&instance.node, &wanted)
                    && cx.may_read_item(&ItemPermission::instance(&instance.node.name, &instance.service.name))
                    && filter.matches(instance)
            }),
        };
        let mut services = found.value;
        cx.retain_readable(&mut services, |(name, _)| ItemPermission::service(name));
        Reply::json(&views::ServicesView(&services))
    });
    reply.await
}

/// `GET /v1/catalog/service/:service`.
pub(crate) async fn service(cx: RequestContext) -> Result<Reply, ApiError> {
    let name: FoldedName = cx.require_path_param("Missing service name")?.into();
    let filter = cx.compile_read_filter(selectors::SERVICE_NODE)?;
    let topic = Topic::Service(name.clone());
    let index_of = move |state: &CatalogState| state.service(&name).index;
    let reply = list_read::read(cx, topic, index_of, move |cx, state| {
        let entry = state.service(&cx.path_param).value;
        let mut instances = instances(cx, entry.as_deref());
        filter.retain(&mut instances, |instance| instance);
        require_proven(instances.iter().map(|instance| &***instance))?;
        let views: Vec<_> = instances.iter().map(|instance| views::ServiceNodeView::from(&***instance)).collect();
        Reply::json(&views)
    });
    reply.await
}

/// Fails if a request selects a single instance that may be a former primary.
pub(crate) fn require_proven<'i>(mut selected: impl Iterator<Item = &'i ServiceInstance>) -> Result<(), ApiError> {
    match (selected.next(), selected.next()) {
        (Some(only), None) if only.standing.host == HostStanding::Unheard => {
            let text = "This agent reaches no server, so it cannot tell whether another instance has replaced the selected one";
            Err(ApiError::internal(text).with_read_headers())
        }
        _ => Ok(()),
    }
}

/// The instances that have every `?tag=`, whose node has every `?node-meta=` and that the caller may read, in the order of
/// `?near=`.
pub(crate) fn instances<'a>(cx: &RequestContext, entry: Option<&'a ServiceEntry>) -> Vec<&'a Arc<ServiceInstance>> {
    let tags: Vec<&str> = cx.params.all("tag").collect();
    let wanted = cx.params.node_meta();
    let mut instances: Vec<_> = entry.into_iter().flat_map(|entry| &entry.instances).collect();
    cx.retain_readable(&mut instances, |instance| {
        ItemPermission::instance(&instance.node.name, &instance.service.name)
    });
    instances.retain(|instance| {
        tags.iter().all(|tag| has_tag(&instance.service.tags, tag)) && has_meta(&instance.node, &wanted)
    });
    cx.sort_by_distance(&mut instances, |instance| &instance.node.name);
    instances
}

/// `GET /v1/catalog/node/:node`: the node and its services by ID; `null` if unknown.
pub(crate) async fn node(cx: RequestContext) -> Result<Reply, ApiError> {
    read_node(cx, |found| Reply::json(&found.map(|(entry, services)| views::NodeServicesView::new(entry, services))))
        .await
}

/// `GET /v1/catalog/node-services/:node`: the node and its services as a list.
pub(crate) async fn node_services(cx: RequestContext) -> Result<Reply, ApiError> {
    read_node(cx, |found| Reply::json(&views::NodeServiceListView::new(found))).await
}

/// A node with some of its services.
type NodeWithServices<'a> = (&'a NodeEntry, &'a [Arc<Service>]);

/// Renders the node that the path names and its services that match the filter, as far as the caller may read them.
async fn read_node(
    cx: RequestContext,
    render: fn(Option<NodeWithServices<'_>>) -> Result<Reply, ApiError>,
) -> Result<Reply, ApiError> {
    let filter = cx.compile_read_filter(selectors::SERVICE)?;
    let name: FoldedName = cx.require_path_param("Missing node name")?.into();
    let topic = Topic::NodeServices(name.clone());
    let index_of = move |state: &CatalogState| state.node_services(&name).index;
    let reply = list_read::read(cx, topic, index_of, move |cx, state| {
        let entry = state.node_services(&cx.path_param).value;
        let entry = entry.filter(|entry| cx.may_read_item(&ItemPermission::node(&entry.node.name)));
        let mut services: Vec<_> = entry.iter().flat_map(|entry| entry.services.iter().cloned()).collect();
        cx.retain_readable(&mut services, |service| ItemPermission::service(&service.name));
        filter.retain(&mut services, |service| service);
        render(entry.as_deref().map(|entry| (entry, services.as_slice())))
    });
    Ok(reply.await?.without_cache())
}

/// Whether the node has all of the metadata pairs.
pub(crate) fn has_meta(node: &Node, wanted: &[(String, String)]) -> bool {
    wanted.iter().all(|(key, value)| node.meta.get(key) == Some(value))
}

/// Whether `tags` contains the tag, ignoring case.
fn has_tag(tags: &[String], tag: &str) -> bool {
    if tag.is_ascii() {
        return tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
    }
    let folded = tag.to_lowercase();
    tags.iter().any(|own| own.to_lowercase() == folded)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use usher_model::Node;

    use super::{has_meta, has_tag};

    #[test]
    fn tags_in_any_case() {
        let tags = ["V1".to_owned(), "grün".to_owned()];
        assert!(has_tag(&tags, "v1"));
        assert!(has_tag(&tags, "GRÜN"));
        assert!(!has_tag(&tags, "v2"));
        assert!(!has_tag(&tags, ""));
    }

    #[test]
    fn meta_pairs_all() {
        let meta = BTreeMap::from([("rack".to_owned(), "r1".to_owned()), ("os".to_owned(), "linux".to_owned())]);
        let node = Node { meta, ..Node::default() };
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert!(has_meta(&node, &[]));
        assert!(has_meta(&node, &[pair("rack", "r1"), pair("os", "linux")]));
        assert!(!has_meta(&node, &[pair("rack", "r1"), pair("os", "bsd")]));
        assert!(!has_meta(&node, &[pair("none", "")]));
    }
}
