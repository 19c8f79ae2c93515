//! `/v1/snapshot`: saves the whole catalog to a file, and restores it.

use std::borrow::Cow;

use usher_cluster::agent::{RestoreOptions, RestoreReport};
use usher_http::{
    context::RequestContext,
    query::QueryOptions,
    reply::{ApiError, Consistency, QueryMeta, Reply, ReplyBody, SNAPSHOT},
};

/// Content type of the reply to a restore.
const TEXT: &str = "text/plain; charset=utf-8";

/// `GET /v1/snapshot`: the leader's catalog, or with `?stale` that of the agent that answers.
pub(crate) async fn save(cx: RequestContext) -> Result<Reply, ApiError> {
    let query = QueryOptions::of(&cx)?;
    let saved = cx.datacenter()?.save_snapshot(query.consistency == Consistency::Stale).await?;
    let meta = QueryMeta {
        index: saved.freshness.index,
        known_leader: saved.freshness.known_leader,
        last_contact: saved.freshness.last_contact,
        consistency: query.consistency,
        cache: None,
    };
    let body = ReplyBody::Stream(Cow::Borrowed(SNAPSHOT), saved.content);
    Ok(Reply { body, ..Reply::empty() }.with_meta(meta))
}

/// `PUT /v1/snapshot` replaces the catalog on all servers or on none. The reply lists the parts of a snapshot from Consul that
/// Usher does not support, and the tokens that come back. Usually it is empty, as clients expect, unless they ask for `?backups`.
pub(crate) async fn restore(cx: RequestContext) -> Result<Reply, ApiError> {
    let options = RestoreOptions { is_forced: cx.params.has("force"), skips_backup: cx.params.has("skip-backup") };
    let lists_backups = cx.params.has("backups");
    let datacenter = cx.datacenter?;
    let file = cx.body_file.ok_or_else(|| ApiError::plain_bad_request("Missing snapshot"))?;
    let RestoreReport { skipped, backups, notes } = datacenter.restore_snapshot(file, options).await?;
    let mut notes = if lists_backups { [backups, notes].concat() } else { notes };
    notes.extend((!skipped.is_empty()).then(|| format!("Not restored, because it is not supported: {skipped}")));
    Ok(if notes.is_empty() { Reply::empty() } else { Reply::text(TEXT, notes.join("\n") + "\n") })
}
