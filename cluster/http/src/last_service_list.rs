//! Keeps a server's list of all services on a client agent, and answers with it while no server can be reached.

use std::{collections::BTreeMap, time::Duration};

use http::StatusCode;
use serde::de::IgnoredAny;
use usher_catalog::{
    acl::Secret,
    authz::{EntryPoint, NeedsSubscription},
};
use usher_cluster::agent::Agent;
use usher_platform::clock;
use usher_rpc::subscription::{ProgramRoom, ServiceList};

use super::{
    context::{ItemPermission, RequestContext},
    query::QueryOptions,
    reply::{ApiError, Consistency, FILTERED_BY_ACLS, INDEX, LAST_CONTACT, QueryMeta, Reply, ReplyBody},
};

/// Keeps a server's reply to the request, if it has all services that the caller may read.
pub(crate) fn keep(agent: &Agent, cx: &RequestContext, reply: &Reply) {
    let (Some(cache), ReplyBody::Shared(body, _)) = (agent.role().subscription_cache(), &reply.body) else { return };
    let number = |name: &str| reply.header(name)?.parse::<u64>().ok();
    let (Some(index), Some(silence)) = (number(INDEX.as_str()), number(LAST_CONTACT.as_str())) else { return };
    let Some(current_at) = clock::now().checked_sub(Duration::from_millis(silence)) else { return };
    if reply.status != StatusCode::OK || !selects_all(cx) {
        return;
    }
    // The permissions have to be at hand in an outage. Each lookup of them counts as a use.
    let token = cx.authorizer.secret();
    let resolved = agent.acl_resolver().resolve_token(&agent.catalog().load(), token, EntryPoint::Http);
    if let Err(NeedsSubscription(rights)) = resolved
        && cache.start_for_program(&rights, ProgramRoom::Tokens).is_err()
    {
        return;
    }
    let is_filtered = reply.header(FILTERED_BY_ACLS).is_some();
    cache.service_lists.keep(&token.into(), ServiceList { json: body.plain.clone(), index, is_filtered, current_at });
}

/// The kept list, if the request allows its age and the caller may still read all of it.
pub(crate) async fn reply(agent: &Agent, cx: &RequestContext) -> Result<Option<Reply>, ApiError> {
    let query = QueryOptions::of(cx)?;
    let outage = agent.catalog().freshness().age().unwrap_or_default();
    let token = Secret::from(cx.authorizer.secret());
    let kept = agent.role().subscription_cache().and_then(|cache| cache.service_lists.get(&token, outage));
    let Some(list) = kept.filter(|list| query.max_stale.is_none_or(|max| list.age() <= max)) else { return Ok(None) };
    if !query.consistency.allows_stale() || query.index > 0 || !selects_all(cx) {
        return Ok(None);
    }
    cx.access.verify().await?;
    let names: BTreeMap<String, IgnoredAny> = serde_json::from_slice(&list.json).map_err(ApiError::failed)?;
    if !names.keys().all(|name| cx.may_read_item(&ItemPermission::service(name))) {
        return Ok(None);
    }
    let meta = QueryMeta {
        index: list.index,
        known_leader: false,
        last_contact: list.age(),
        consistency: Consistency::Stale,
        cache: None,
    };
    let reply = Reply { body: ReplyBody::Json(list.json.into()), ..Reply::empty() }.with_meta(meta);
    Ok(Some(if list.is_filtered { reply.with_header(FILTERED_BY_ACLS, "true") } else { reply }))
}

fn selects_all(cx: &RequestContext) -> bool {
    ["filter", "node-meta"].iter().all(|name| cx.params.all(name).all(str::is_empty))
}
