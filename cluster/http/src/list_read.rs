//! Reads of lists that may be large. They block like any [`query`], and readers share the response
//! ([`super::shared_replies`]).

use std::sync::{Arc, atomic::Ordering};

use usher_catalog::{CatalogState, Indexed, Topic, authz::ReadClass, kv::KvPair};
use usher_model::permission::Resource;

use super::{
    context::RequestContext,
    query,
    reply::{ApiError, QueryMeta, Reply},
    response_memory::MIN_LARGE_BYTES,
    shared_replies::{DataVersion, RenderedData, ReplyKey},
};

/// A service with more instances is rendered on a blocking thread, and shared.
const MAX_INLINE_INSTANCES: usize = 64;

/// Reads a list. `index_of` is the index that pairs with `topic`, and `render` serialises the list for the caller. It may
/// consult only the permissions that [`read_class`] names for the topic.
pub async fn read(
    cx: RequestContext,
    topic: Topic,
    index_of: impl Fn(&CatalogState) -> u64 + Send + Sync + 'static,
    render: impl Fn(&RequestContext, &CatalogState) -> Result<Reply, ApiError> + Send + Sync + 'static,
) -> Result<Reply, ApiError> {
    let read = |state: &CatalogState| Indexed { index: index_of(state), value: state.clone() };
    let (state, meta) = query::read(&cx, topic.clone(), read).await?;
    if is_small(&cx, &state, &topic) {
        return Ok(render(&cx, &state)?.with_meta(meta));
    }
    let seen = version_of(&cx, &state, &topic);
    drop(state);
    // Stale reads of a service have the corrections that DNS makes to an old catalog.
    let is_corrected = meta.consistency.allows_stale()
        && matches!(topic, Topic::Service(_))
        && cx.datacenter()?.catalog().staleness().is_some();
    let request = format!("{is_corrected} {}", describe(&cx));
    let subject = topic.clone();
    let render_current = move |cx: &RequestContext| {
        let read = |state: &CatalogState| Indexed { index: index_of(state), value: state.clone() };
        let Indexed { index, value: state } = query::read_current(cx.datacenter()?, meta.consistency, &topic, read);
        let data = RenderedData { version: version_of(cx, &state, &topic), index, is_filtered: false, may_age: false };
        Ok((render(cx, &state)?, data))
    };
    // Boxed: the future of a waiting query must stay small.
    let (reply, data) = Box::pin(share(cx, &subject, request, &seen, Arc::new(render_current))).await?;
    let index = if data.version.is_same(&seen) { meta.index } else { data.index.max(1) };
    Ok(reply.with_meta(QueryMeta { index, ..meta }))
}

/// Renders a reply from the current data.
pub type RenderCurrent = Arc<dyn Fn(&RequestContext) -> Result<(Reply, RenderedData), ApiError> + Send + Sync>;

/// The reply for `request` with the data of version `seen` or newer, as the caller may read it.
pub async fn share(
    cx: RequestContext,
    topic: &Topic,
    request: String,
    seen: &DataVersion,
    render: RenderCurrent,
) -> Result<(Reply, RenderedData), ApiError> {
    let cx = Arc::new(cx);
    loop {
        let class = read_class(&cx, topic);
        let reader = Arc::clone(&cx);
        let render = Arc::clone(&render);
        let render = Box::new(move || {
            reader.filtered_by_acls.store(false, Ordering::Relaxed);
            let (reply, data) = render(&reader)?;
            Ok((reply, RenderedData { is_filtered: reader.filtered_by_acls.load(Ordering::Relaxed), ..data }))
        });
        let key = ReplyKey { route: cx.shape.route, request: request.clone(), read_class: class };
        let (reply, data) = cx.shared_replies.get(cx.shape, key, seen, render).await?;
        if !data.version.is_same(seen) {
            // The data may be newer than the caller's permissions.
            cx.access.verify().await?;
        }
        if read_class(&cx, topic) == class {
            cx.filtered_by_acls.store(data.is_filtered, Ordering::Relaxed);
            return Ok((reply, data));
        }
    }
}

/// The class of the callers who may read the same items of the topic.
fn read_class(cx: &RequestContext, topic: &Topic) -> ReadClass {
    match topic {
        // The handler refuses all others.
        Topic::Key(_) => ReadClass::Everything,
        Topic::KeyPrefix(prefix) => cx.authorizer.key_class(prefix),
        Topic::Sessions | Topic::SessionsOfNode(_) => cx.authorizer.class_for(&[Resource::Session]),
        Topic::Acl | Topic::Queries => cx.authorizer.class_for(&[Resource::Acl, Resource::Query]),
        _ => cx.authorizer.read_class(),
    }
}

/// Whether the topic has too few items to be worth another thread.
fn is_small(cx: &RequestContext, state: &CatalogState, topic: &Topic) -> bool {
    let was_small = || cx.shared_replies.queue.large_rendering(cx.shape).is_none();
    match topic {
        Topic::Service(name) | Topic::ServiceChecks(name) => {
            state.service(name).value.is_none_or(|entry| entry.instances.len() <= MAX_INLINE_INSTANCES) && was_small()
        }
        Topic::Node(_) | Topic::NodeServices(_) | Topic::NodeChecks(_) | Topic::SessionsOfNode(_) => was_small(),
        Topic::Key(key) => state.key(key).value.is_none_or(|pair| json_size(&pair) < MIN_LARGE_BYTES),
        Topic::KeyPrefix(prefix) => {
            let mut pairs = state.pairs_with_prefix(prefix).value;
            pairs.try_fold(MIN_LARGE_BYTES, |room, pair| room.checked_sub(json_size(pair))).is_some()
        }
        _ => false,
    }
}

/// The approximate size of a pair in JSON.
pub fn json_size(pair: &KvPair) -> usize {
    128 + pair.key.len() + pair.value.len() / 3 * 4
}

fn version_of(cx: &RequestContext, state: &CatalogState, topic: &Topic) -> DataVersion {
    match topic {
        // The order depends on coordinates.
        _ if cx.params.has("near") => DataVersion::Unknown,
        Topic::Service(name) | Topic::ServiceChecks(name) => {
            state.service(name).value.map_or(DataVersion::Unknown, |entry| DataVersion::Service(Arc::downgrade(&entry)))
        }
        Topic::Key(key) => DataVersion::Keys(state.key(key).index, state.min_client_index()),
        Topic::KeyPrefix(prefix) => DataVersion::Keys(state.pairs_with_prefix(prefix).index, state.min_client_index()),
        _ if state.is_complete() => DataVersion::Catalog(state.applied_index()),
        _ => DataVersion::Unknown,
    }
}

/// The parts of a request that select and order the items.
fn describe(cx: &RequestContext) -> String {
    let params: Vec<_> = cx.params.content_pairs().collect();
    let origin = cx.params.has("near").then_some(&cx.source_node);
    format!("{:?}", (&cx.path_param, params, origin))
}
