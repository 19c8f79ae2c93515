//! `/v1/health/…`: checks, and service instances with their health.

use std::{cell::LazyCell, sync::Arc};

use usher_catalog::{CatalogState, Topic};
use usher_http::{
    context::{ItemPermission, RequestContext},
    list_read, query,
    reply::{ApiError, Reply},
};
use usher_model::{Check, FoldedName, HealthStatus};
use usher_syntax::filter::Filter;

use super::{has_meta, instances, replacement_check, require_proven, selectors, views};

/// `GET /v1/health/node/:node`: the checks of a node and of its services.
pub(crate) async fn node(cx: RequestContext) -> Result<Reply, ApiError> {
    let name: FoldedName = cx.require_path_param("Missing node name")?.into();
    let filter = cx.compile_read_filter(selectors::CHECK)?;
    let topic = Topic::NodeChecks(name.clone());
    let index_of = move |state: &CatalogState| state.node_checks(&name).index;
    let reply = list_read::read(cx, topic, index_of, move |cx, state| {
        checks_reply(cx, state.node_checks(&cx.path_param).value, &filter)
    });
    Ok(reply.await?.without_cache())
}

/// `GET /v1/health/checks/:service`: the checks of a service's instances, without those of their nodes.
pub(crate) async fn checks(cx: RequestContext) -> Result<Reply, ApiError> {
    let name: FoldedName = cx.require_path_param("Missing service name")?.into();
    let filter = cx.compile_read_filter(selectors::CHECK)?;
    let topic = Topic::ServiceChecks(name.clone());
    let index_of = move |state: &CatalogState| state.service_checks_index(&name);
    let reply = list_read::read(cx, topic, index_of, move |cx, state| {
        checks_reply(cx, retain_on_nodes(cx, state, state.service_checks(&cx.path_param).value), &filter)
    });
    Ok(reply.await?.without_cache())
}

/// `GET /v1/health/state/:state`: all checks with a status, or with `any`.
pub(crate) async fn state(cx: RequestContext) -> Result<Reply, ApiError> {
    let name = cx.require_path_param("Missing check state")?;
    let status = (name != "any").then(|| HealthStatus::from(name));
    let filter = cx.compile_read_filter(selectors::CHECK)?;
    let topic = status.clone().map_or(Topic::Checks, Topic::ChecksInState);
    let watched = status.clone();
    let index_of = move |state: &CatalogState| state.checks_index(watched.as_ref());
    let reply = list_read::read(cx, topic, index_of, move |cx, state| {
        let mut checks = state.checks_in_state(status.as_ref()).value;
        // Alerts read the lists of one status, and these checks are no failures.
        if status.is_none() {
            checks.extend(replacement_check::all(state));
        }
        checks_reply(cx, retain_on_nodes(cx, state, checks), &filter)
    });
    Ok(reply.await?.without_cache())
}

/// Keeps the checks whose node has every `?node-meta=`.
fn retain_on_nodes(cx: &RequestContext, state: &CatalogState, mut checks: Vec<Arc<Check>>) -> Vec<Arc<Check>> {
    let wanted = cx.params.node_meta();
    if !wanted.is_empty() {
        checks.retain(|check| state.node(&check.node).value.is_some_and(|entry| has_meta(&entry.node, &wanted)));
    }
    checks
}

/// Replies with the checks that match the filter and that the caller may read.
fn checks_reply(cx: &RequestContext, mut checks: Vec<Arc<Check>>, filter: &Filter<Check>) -> Result<Reply, ApiError> {
    cx.retain_readable(&mut checks, |check| ItemPermission::check(check));
    filter.retain(&mut checks, |check| check);
    cx.sort_by_distance(&mut checks, |check| &check.node);
    Reply::json(&views::checks(&checks))
}

/// Replies with an empty list for endpoints of the service mesh and of cluster peering, with the index of the service.
pub(crate) async fn empty_mesh_list(cx: RequestContext) -> Result<Reply, ApiError> {
    let name: FoldedName = cx.path_param.as_str().into();
    let (_, meta) = query::read(&cx, Topic::Service(name.clone()), |state| state.service(&name)).await?;
    Ok(Reply::json(&[(); 0])?.with_meta(meta))
}

/// `GET /v1/health/service/:service`: instances with their nodes and checks. `?passing` selects the instances in service
/// among those whose checks all pass. `?filter=` sees the entries as they are returned.
pub(crate) async fn service(cx: RequestContext) -> Result<Reply, ApiError> {
    let name: FoldedName = cx.require_path_param("Missing service name")?.into();
    let passing = cx.params.flag("passing").ok_or_else(|| ApiError::plain_bad_request("Invalid value for ?passing"))?;
    let filter = cx.compile_read_filter(selectors::HEALTH)?;
    let topic = Topic::Service(name.clone());
    let index_of = move |state: &CatalogState| state.service(&name).index;
    let reply = list_read::read(cx, topic, index_of, move |cx, state| {
        let entry = state.service(&cx.path_param).value;
        let tags: Vec<&str> = cx.params.all("tag").collect();
        let mut requested = instances(cx, entry.as_deref());
        requested.retain(|instance| !passing || instance.status == HealthStatus::Passing);
        let requested = requested.iter().map(|instance| &***instance);
        let selected = requested.clone().filter(|instance| filter.matches(instance));
        require_proven(selected.clone())?;
        let of_selected = state.list_verdict(&cx.path_param, &tags, selected);
        let of_all = LazyCell::new(|| state.list_verdict(&cx.path_param, &tags, requested.clone()));
        // Only the instances that a filter selects replace each other, so that it can ask for a version without a share.
        let as_returned = |instance| {
            let apply =
                |verdict| Some(replacement_check::apply_verdict(instance, verdict)).filter(|it| filter.matches(it));
            filter.matches(instance).then(|| apply(&of_selected)).flatten().or_else(|| apply(&of_all))
        };
        let mut instances: Vec<_> = requested.clone().filter_map(as_returned).collect();
        instances.retain(|instance| !passing || instance.status == HealthStatus::Passing);
        let views: Vec<_> = instances.iter().map(|instance| views::HealthView::from(&**instance)).collect();
        Reply::json(&views)
    });
    reply.await
}
