//! `/v1/health/…`: checks, and service instances with their health.

use std::sync::Arc;

use usher_catalog::{CatalogState, Indexed, Topic};
use usher_model::{Check, HealthStatus};
use usher_syntax::filter::Filter;

use super::{has_meta, instances, selectors, views};
use crate::handler::{
    context::{ItemPermission, RequestContext},
    query,
    reply::{ApiError, QueryMeta, Reply},
};

/// `GET /v1/health/node/:node`: the checks of a node and of its services.
pub(crate) async fn node(cx: RequestContext) -> Result<Reply, ApiError> {
    let name: Arc<str> = cx.require_path_param("Missing node name")?.into();
    let filter = cx.compile_read_filter(selectors::CHECK)?;
    let topic = Topic::NodeChecks(Arc::clone(&name));
    let (checks, meta) = query::read(&cx, topic, |state| state.node_checks(&name)).await?;
    checks_reply(&cx, checks, &filter, meta)
}

/// `GET /v1/health/checks/:service`: the checks of a service's instances, without those of their nodes.
pub(crate) async fn checks(cx: RequestContext) -> Result<Reply, ApiError> {
    let name: Arc<str> = cx.require_path_param("Missing service name")?.into();
    let filter = cx.compile_read_filter(selectors::CHECK)?;
    let wanted = cx.params.node_meta();
    let topic = Topic::ServiceChecks(Arc::clone(&name));
    let (checks, meta) =
        query::read(&cx, topic, |state| retain_on_nodes(state, &wanted, state.service_checks(&name))).await?;
    checks_reply(&cx, checks, &filter, meta)
}

/// `GET /v1/health/state/:state`: all checks with a status, or with `any`.
pub(crate) async fn state(cx: RequestContext) -> Result<Reply, ApiError> {
    let name = cx.require_path_param("Missing check state")?;
    let status = (name != "any").then(|| HealthStatus::from(name));
    let filter = cx.compile_read_filter(selectors::CHECK)?;
    let wanted = cx.params.node_meta();
    let topic = status.clone().map_or(Topic::Checks, Topic::ChecksInState);
    let (checks, meta) =
        query::read(&cx, topic, |state| retain_on_nodes(state, &wanted, state.checks_in_state(status.as_ref())))
            .await?;
    checks_reply(&cx, checks, &filter, meta)
}

/// Keeps the checks whose node has all of the metadata pairs.
fn retain_on_nodes(
    state: &CatalogState,
    wanted: &[(String, String)],
    mut found: Indexed<Vec<Arc<Check>>>,
) -> Indexed<Vec<Arc<Check>>> {
    if !wanted.is_empty() {
        let carries = |node: &str| state.node(node).value.is_some_and(|entry| has_meta(&entry.node, wanted));
        found.value.retain(|check| carries(&check.node));
    }
    found
}

/// Replies with the checks that match the filter and that the caller may read.
fn checks_reply(
    cx: &RequestContext,
    mut checks: Vec<Arc<Check>>,
    filter: &Filter<Check>,
    meta: QueryMeta,
) -> Result<Reply, ApiError> {
    cx.retain_readable(&mut checks, |check| ItemPermission::check(check));
    filter.retain(&mut checks, |check| check);
    cx.sort_by_distance(&mut checks, |check| &check.node);
    Ok(Reply::json(&views::checks(&checks))?.with_meta(meta.without_cache()))
}

/// Replies with an empty list for endpoints of the service mesh and of cluster peering, with the index of the service.
pub(crate) async fn empty_mesh_list(cx: RequestContext) -> Result<Reply, ApiError> {
    let name: Arc<str> = cx.path_param.as_str().into();
    let (_, meta) = query::read(&cx, Topic::Service(Arc::clone(&name)), |state| state.service(&name)).await?;
    Ok(Reply::json(&[(); 0])?.with_meta(meta))
}

/// `GET /v1/health/service/:service`: instances with their nodes and checks. `?passing` selects instances whose checks
/// all pass.
pub(crate) async fn service(cx: RequestContext) -> Result<Reply, ApiError> {
    let name: Arc<str> = cx.require_path_param("Missing service name")?.into();
    let passing = cx.params.flag("passing").ok_or_else(|| ApiError::plain_bad_request("Invalid value for ?passing"))?;
    let filter = cx.compile_read_filter(selectors::HEALTH)?;
    let (entry, meta) = query::read(&cx, Topic::Service(Arc::clone(&name)), |state| state.service(&name)).await?;
    let mut instances = instances(&cx, entry.as_deref(), &filter);
    if passing {
        instances.retain(|instance| instance.checks.iter().all(|check| check.status == HealthStatus::Passing));
    }
    let views: Vec<_> = instances.iter().map(|instance| views::HealthView::from(&***instance)).collect();
    Ok(Reply::json(&views)?.with_meta(meta))
}
