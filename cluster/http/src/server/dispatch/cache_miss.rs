//! Cache headers of queries with `?cached`.
//!
//! A Consul agent fetches the result of a new query (`X-Cache: MISS`) and has it in its cache from then on (`HIT`, with
//! `Age`). Usher needs no cache, but clients look at these headers.

use std::{
    collections::HashSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use parking_lot::Mutex;

use crate::reply::{QueryMeta, Reply};

/// Queries remembered. When there are more, all are forgotten.
const MAX_TRACKED: usize = 4096;
/// Parameters that do not change the result.
const IGNORED_PARAMS: [&str; 9] =
    ["cached", "consistent", "index", "leader", "max_stale", "pretty", "stale", "token", "wait"];

/// Hashes of the queries seen with `?cached`.
#[derive(Debug, Default)]
pub(crate) struct CacheMissTracker(Mutex<HashSet<u64>>);

impl CacheMissTracker {
    /// Marks the reply to a query seen for the first time as a cache miss, if it has cache headers.
    pub(super) fn report_first_miss(&self, url: &str, reply: Reply) -> Reply {
        let Some(hash) = has_cache_status(&reply).then(|| cached_query_hash(url)).flatten() else { return reply };
        let mut known = self.0.lock();
        if known.contains(&hash) {
            return reply;
        }
        if known.len() == MAX_TRACKED {
            known.clear();
        }
        known.insert(hash);
        as_cache_miss(reply)
    }
}

/// Hash of a query with `?cached`; `None` without it.
fn cached_query_hash(url: &str) -> Option<u64> {
    let name = |pair: &&str| pair.split('=').next().unwrap_or_default().to_owned();
    let (path, query) = url.split_once('?')?;
    let mut pairs: Vec<&str> = query.split('&').collect();
    if !pairs.iter().any(|pair| name(pair) == "cached") {
        return None;
    }
    pairs.retain(|pair| !IGNORED_PARAMS.contains(&name(pair).as_str()));
    pairs.sort_unstable();
    let mut hasher = DefaultHasher::new();
    (path, pairs).hash(&mut hasher);
    Some(hasher.finish())
}

fn has_cache_status(reply: &Reply) -> bool {
    reply.meta.is_some_and(|meta| meta.cache.is_some()) || reply.headers.iter().any(|(name, _)| name == "x-cache")
}

/// A fetched result has no age.
fn as_cache_miss(mut reply: Reply) -> Reply {
    reply.meta = reply.meta.map(QueryMeta::without_cache);
    reply.headers.retain(|(name, _)| name != "x-cache" && name != "age");
    reply.with_header("x-cache", "MISS")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_a_miss_once() {
        let tracker = CacheMissTracker::default();
        let ask = |url: &str| {
            let hit = Reply::empty().with_header("x-cache", "HIT").with_header("age", "0");
            let headers = tracker.report_first_miss(url, hit).headers;
            headers.into_iter().map(|(_, value)| value).collect::<Vec<_>>().join(" ")
        };
        for (url, expected) in [
            ("/v1/a?cached&tag=x&near=y", "MISS"),
            ("/v1/a?near=y&tag=x&cached&index=7&wait=1s&stale", "HIT 0"),
            ("/v1/a?near=z&tag=x&cached", "MISS"),
            ("/v1/b?cached", "MISS"),
            ("/v1/c?near=cached", "HIT 0"),
        ] {
            assert_eq!(ask(url), expected, "{url}");
        }
        let plain = tracker.report_first_miss("/v1/d?cached", Reply::empty());
        assert!(plain.headers.is_empty(), "what is never cached says nothing of a cache");
    }
}
