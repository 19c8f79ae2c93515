//! The rule for discovery in an outage: without a leader, a plain read is answered as if it had `?stale`. A plain read names
//! no consistency and does not block.

use http::{Uri, request::Parts};
use tokio::time::{Instant, sleep_until};
use usher_catalog::Freshness;
use usher_cluster::agent::Agent;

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
/// has the usual time to come.
pub(super) async fn answer<F: Future<Output = Result<Reply, ApiError>>>(
    agent: &Agent,
    strict: impl Future<Output = Result<Reply, ApiError>>,
    stale: impl FnOnce() -> F,
) -> Result<Reply, ApiError> {
    let deadline = Instant::now() + agent.options().rpc_hold;
    let no_leader = || agent.catalog().wait_until(Freshness::is_leaderless);
    let without_leader = async {
        no_leader().await;
        match Box::pin(stale()).await {
            // A server may have a leader again by now, which says nothing about this read.
            Ok(reply) => reply.status.is_success().then(|| Ok(reply.without_leader())),
            Err(error) if error.status.is_server_error() => {
                sleep_until(deadline).await;
                no_leader().await;
                Some(Err(error))
            }
            Err(_) => None,
        }
    };
    tokio::select! {
        biased;
        Some(result) = without_leader => result,
        result = strict => result,
    }
}
