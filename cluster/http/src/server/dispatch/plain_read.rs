//! The rule for discovery in an outage: without a leader, a plain read is answered as if it had `?stale`. A plain read names
//! no consistency and does not block.

use http::{Uri, request::Parts};
use usher_catalog::{Catalog, Freshness};

use crate::{
    context::RequestContext,
    query::QueryOptions,
    reply::{ApiError, Consistency, Reply},
    route::Route,
};

/// Whether the rule applies to a request for this datacenter.
pub(super) fn is_plain_discovery(route: &Route, cx: &RequestContext) -> bool {
    let is_plain = |query: QueryOptions| query.consistency == Consistency::Leader && query.index == 0;
    (route.is_discovery)(&cx.path_param)
        && cx.datacenter.is_ok()
        && !cx.params.has("leader")
        && QueryOptions::of(cx).is_ok_and(is_plain)
}

/// The head of the same request with `?stale`.
pub(super) fn with_stale(mut head: Parts) -> Result<Parts, ApiError> {
    let target = format!("{}?{}&stale", head.uri.path(), head.uri.query().unwrap_or_default());
    head.uri = Uri::try_from(target).map_err(ApiError::bad_request)?;
    Ok(head)
}

/// The `strict` reply, or the `stale` one once the agent has no leader. If that fails, as for data that the agent lacks, a leader
/// may still come in time.
pub(super) async fn answer<F: Future<Output = Result<Reply, ApiError>>>(
    catalog: &Catalog,
    strict: impl Future<Output = Result<Reply, ApiError>>,
    stale: impl FnOnce() -> F,
) -> Result<Reply, ApiError> {
    let without_leader = async {
        catalog.wait_until(Freshness::is_leaderless).await;
        Box::pin(stale()).await.ok().filter(|reply| reply.status.is_success())
    };
    tokio::select! {
        biased;
        // A server may have a leader again by now, which says nothing about this read.
        Some(reply) = without_leader => Ok(reply.without_leader()),
        result = strict => result,
    }
}
