//! Reads of lists that may be large. They block like any [`query`], and readers share the response
//! ([`super::shared_replies`]).

use std::sync::{Arc, atomic::Ordering};

use usher_catalog::{CatalogState, Indexed, Topic};

use super::{
    context::RequestContext,
    query,
    reply::{ApiError, Consistency, QueryMeta, Reply, ReplyBody},
    shared_replies::{DataVersion, RenderedData, ReplyKey},
};

/// A service with more instances is rendered on a blocking thread, and shared.
const MAX_INLINE_INSTANCES: usize = 64;

/// Parameters that decide when and for whom a list is read, but not what it has.
const READ_PARAMS: [&str; 9] =
    ["index", "wait", "token", "stale", "max_stale", "consistent", "leader", "cached", "pretty"];

/// Reads a list. `name` identifies the route, `index_of` is the index that pairs with `topic`, and `render` serialises the
/// list for the caller.
pub(crate) async fn read(
    cx: RequestContext,
    name: &'static str,
    topic: Topic,
    index_of: impl Fn(&CatalogState) -> u64 + Send + Sync + 'static,
    render: impl Fn(&RequestContext, &CatalogState) -> Result<Reply, ApiError> + Send + Sync + 'static,
) -> Result<Reply, ApiError> {
    let read = |state: &CatalogState| Indexed { index: index_of(state), value: state.clone() };
    let (state, meta) = query::read(&cx, topic.clone(), read).await?;
    if is_small(&state, &topic) {
        return Ok(render(&cx, &state)?.with_meta(meta));
    }
    let seen = version_of(&cx, &state, &topic);
    drop(state);
    // Stale reads of a service have the corrections that DNS makes to an old catalog.
    let is_corrected = meta.consistency == Consistency::Stale
        && matches!(topic, Topic::Service(_))
        && cx.datacenter()?.catalog().staleness().is_some();
    let request = format!("{is_corrected} {}", describe(&cx));
    let render_current = move |cx: &RequestContext| {
        let read = |state: &CatalogState| Indexed { index: index_of(state), value: state.clone() };
        let Indexed { index, value: state } = query::read_current(cx.datacenter()?, meta.consistency, &topic, read);
        let data = RenderedData { version: version_of(cx, &state, &topic), index, is_filtered: false, may_age: false };
        Ok((render(cx, &state)?.body, data))
    };
    // Boxed: the future of a waiting query must stay small.
    let (body, data) = Box::pin(share(cx, name, request, &seen, Arc::new(render_current))).await?;
    let index = if data.version.is_same(&seen) { meta.index } else { data.index.max(1) };
    Ok(Reply { body, ..Reply::empty() }.with_meta(QueryMeta { index, ..meta }))
}

/// Renders a body from the current data.
pub(crate) type RenderCurrent =
    Arc<dyn Fn(&RequestContext) -> Result<(ReplyBody, RenderedData), ApiError> + Send + Sync>;

/// The body for `request` with the data of version `seen` or newer, as the caller may read it.
pub(crate) async fn share(
    cx: RequestContext,
    route: &'static str,
    request: String,
    seen: &DataVersion,
    render: RenderCurrent,
) -> Result<(ReplyBody, RenderedData), ApiError> {
    let cx = Arc::new(cx);
    loop {
        let read_class = cx.authorizer.read_class();
        let reader = Arc::clone(&cx);
        let render = Arc::clone(&render);
        let render = Box::new(move || {
            reader.filtered_by_acls.store(false, Ordering::Relaxed);
            let (body, data) = render(&reader)?;
            Ok((body, RenderedData { is_filtered: reader.filtered_by_acls.load(Ordering::Relaxed), ..data }))
        });
        let (body, data) =
            cx.shared_replies.get(ReplyKey { route, request: request.clone(), read_class }, seen, render).await?;
        if !data.version.is_same(seen) {
            // The data may be newer than the caller's permissions.
            cx.access.verify().await?;
        }
        if cx.authorizer.read_class() == read_class {
            cx.filtered_by_acls.store(data.is_filtered, Ordering::Relaxed);
            return Ok((body, data));
        }
    }
}

fn is_small(state: &CatalogState, topic: &Topic) -> bool {
    let (Topic::Service(name) | Topic::ServiceChecks(name)) = topic else { return false };
    state.service(name).value.is_none_or(|entry| entry.instances.len() <= MAX_INLINE_INSTANCES)
}

fn version_of(cx: &RequestContext, state: &CatalogState, topic: &Topic) -> DataVersion {
    match topic {
        // The order depends on coordinates.
        _ if cx.params.has("near") => DataVersion::Unknown,
        Topic::Service(name) | Topic::ServiceChecks(name) => {
            state.service(name).value.map_or(DataVersion::Unknown, |entry| DataVersion::Service(Arc::downgrade(&entry)))
        }
        _ if state.is_complete() => DataVersion::Catalog(state.applied_index()),
        _ => DataVersion::Unknown,
    }
}

/// The parts of a request that select and order the items.
fn describe(cx: &RequestContext) -> String {
    let params: Vec<_> = cx.params.pairs().filter(|(name, _)| !READ_PARAMS.contains(&name.as_str())).collect();
    let origin = cx.params.has("near").then_some(&cx.source_node);
    format!("{:?}", (&cx.path_param, params, origin))
}
