//! Recursive reads of a prefix without keys, which has the index of the folder around it.
//!
//! Spring Cloud Consul watches several prefixes of one folder in turn, and most of them are empty. It sees a change of
//! `config/orders/` only when its query for `config/application/` returns. Workers may also wait for thousands of empty
//! prefixes in a busy folder, so the number and the rate of such returns are limited.

use std::{sync::Arc, time::Duration};

use usher_catalog::{Catalog, CatalogState, Topic};
use usher_http::{
    context::RequestContext,
    list_read,
    query::QueryOptions,
    reply::{ApiError, Reply},
};

/// Queries that follow one folder at a time. Further ones wait for their own prefix alone.
const MAX_FOLLOWERS: usize = 256;
/// Time between a change in the folder and the return of a query.
const RETURN_DELAY: Duration = Duration::from_millis(200);

/// A prefix that had no keys when its request arrived.
#[derive(Clone)]
pub(super) struct EmptyPrefix {
    catalog: Arc<Catalog>,
    prefix: Arc<str>,
    folder: Arc<str>,
}

impl EmptyPrefix {
    /// `None` if the prefix has keys, or is at the top level, whose keys are unrelated.
    pub(super) fn of(cx: &RequestContext) -> Option<Self> {
        let prefix = cx.path_param.as_str();
        let folder = prefix.get(..=prefix.trim_end_matches('/').rfind('/')?)?;
        let catalog = cx.datacenter.as_ref().ok()?.catalog();
        is_empty(&catalog.load(), prefix).then(|| Self {
            catalog: catalog.clone(),
            prefix: prefix.into(),
            folder: folder.into(),
        })
    }

    /// Reads the prefix like any other, but also returns for a change in its folder.
    pub(super) async fn read(
        self,
        mut cx: RequestContext,
        render: fn(&RequestContext, &CatalogState) -> Result<Reply, ApiError>,
    ) -> Result<Reply, ApiError> {
        let seen = QueryOptions::of(&cx)?.index;
        let interruption = cx.new_interruption();
        let this = self.clone();
        // The folder explains the client's index, but must not end the wait outside the limits.
        let index_of = move |state: &CatalogState| {
            state.pairs_with_prefix(&this.prefix).index.max(this.folder_index(state).min(seen))
        };
        let following = async {
            if self.follow_folder(seen).await {
                interruption.cancel();
            }
            std::future::pending().await
        };
        let mut reply = tokio::select! {
            biased;
            reply = list_read::read(cx, Topic::KeyPrefix(self.prefix.clone()), index_of, render) => reply?,
            never = following => never,
        };
        if let Some(meta) = &mut reply.meta
            && !reply.status.is_success()
        {
            meta.index = meta.index.max(self.folder_index(&self.catalog.load()));
        }
        Ok(reply)
    }

    /// Waits until the folder has changed after index `seen`. Returns `false` at once if it has too many followers.
    async fn follow_folder(&self, seen: u64) -> bool {
        let mut watch = self.catalog.watch(Topic::KeyPrefix(self.folder.clone()));
        if watch.watcher_count() > MAX_FOLLOWERS {
            return false;
        }
        while self.folder_index(&self.catalog.state()) <= seen {
            watch.changed().await;
        }
        tokio::time::sleep(RETURN_DELAY).await;
        true
    }

    /// The index of the folder; 0 once the prefix has keys.
    fn folder_index(&self, state: &CatalogState) -> u64 {
        if is_empty(state, &self.prefix) { state.pairs_with_prefix(&self.folder).index } else { 0 }
    }
}

fn is_empty(state: &CatalogState, prefix: &str) -> bool {
    state.pairs_with_prefix(prefix).value.next().is_none()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_folder_has_a_limited_number_of_followers() {
        let empty = EmptyPrefix { catalog: Arc::default(), prefix: "jobs/7/".into(), folder: "jobs/".into() };
        let mut queries: Vec<_> = (0..10_000).map(|_| Box::pin(empty.follow_folder(1))).collect();
        queries.retain_mut(|query| query.now_or_never() != Some(false));
        assert_eq!(queries.len(), MAX_FOLLOWERS);
    }
}
