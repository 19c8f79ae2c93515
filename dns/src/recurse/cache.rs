//! Cache of recursors' answers and failures.
//!
//! ```text
//!   lookup ─► fresh | failed recently | stale, to be refreshed | miss
//!   recursors answered ─► insert_reply      recursors failed ─► insert_failure
//! ```
//!
//! | rule | source |
//! |---|---|
//! | a failure is cached for 5 s, so that a query nobody can answer is not repeated each time | RFC 9520 section 3.2 |
//! | an expired answer is kept for another `recursor_stale_max`, and served if no recursor answers | RFC 8767 section 5 |
//! | a stale answer is refreshed at most every 30 s | RFC 8767 section 5 |
//! | a reload expires all entries | |
//! | at either limit the least recently used entry is evicted | |
//!
//! Pure: time is passed in.

use std::time::Duration;

use hashlink::LinkedHashMap;
use tokio::time::Instant;
use usher_net::dns::upstream::FAILURE_TTL;

use super::{upstream_query::CacheKey, upstream_reply::CacheableReply};

/// How long a failure is cached.
const FAILURE: Duration = Duration::from_secs(FAILURE_TTL as u64);
/// How long it is cached if there is a stale answer to serve.
const FAILURE_STALE: Duration = Duration::from_secs(30);
/// Average size of an entry in bytes that the size limit allows: 10,000 entries have 8 MB.
const BYTES_EACH: usize = 800;
/// Size of an entry in bytes without its name and message.
const OVERHEAD: usize = 192;

/// Limits of the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CacheLimits {
    /// Maximum number of entries; 0 disables the cache.
    pub(super) entries: usize,
    /// How long after its TTL an answer may be served.
    pub(super) max_stale: Duration,
}

/// The result of a lookup.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CacheLookup {
    Miss,
    Failed,
    Fresh(Vec<u8>),
    /// An expired answer, which is to be refreshed.
    Stale(Vec<u8>),
    /// An expired answer, and a recent failure to refresh it.
    StaleFailed(Vec<u8>),
}

/// Cached answers by query.
pub(super) struct RecursorCache {
    limits: CacheLimits,
    /// The least recently used first.
    entries: LinkedHashMap<CacheKey, RecursorCacheEntry>,
    bytes: usize,
}

#[derive(Default)]
struct RecursorCacheEntry {
    cached: Option<CachedReply>,
    failed_until: Option<Instant>,
}

struct CachedReply {
    reply: CacheableReply,
    since: Instant,
    /// Its TTL, or less after a reload.
    life: Duration,
}

impl CachedReply {
    fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.since)
    }

    /// Whether it may be served, fresh or stale.
    fn is_usable(&self, now: Instant, max_stale: Duration) -> bool {
        self.age(now) < self.life.saturating_add(max_stale)
    }
}

impl RecursorCache {
    /// Creates an empty cache.
    pub(super) fn new(limits: CacheLimits) -> Self {
        Self { limits, entries: LinkedHashMap::new(), bytes: 0 }
    }

    /// Looks up a query.
    pub(super) fn lookup(&mut self, key: &CacheKey, now: Instant) -> CacheLookup {
        let max_stale = self.limits.max_stale;
        let Some(entry) = self.entries.to_back(key) else { return CacheLookup::Miss };
        let failed = entry.failed_until.is_some_and(|until| now < until);
        match entry.cached.as_ref().filter(|cached| cached.is_usable(now, max_stale)) {
            Some(cached) if cached.age(now) < cached.life => CacheLookup::Fresh(cached.reply.aged(cached.age(now))),
            Some(cached) if failed => CacheLookup::StaleFailed(cached.reply.stale()),
            Some(cached) => CacheLookup::Stale(cached.reply.stale()),
            None if failed => CacheLookup::Failed,
            None => {
                self.remove(key);
                CacheLookup::Miss
            }
        }
    }

    /// Replaces the entry by a new reply. If that cannot be cached, the entry is removed.
    pub(super) fn insert_reply(&mut self, key: &CacheKey, reply: &[u8], now: Instant) {
        self.remove(key);
        if let Some(reply) = CacheableReply::new(reply, key.qtype()) {
            let cached = Some(CachedReply { life: reply.life(), reply, since: now });
            self.insert(key, RecursorCacheEntry { cached, failed_until: None });
        }
    }

    /// Caches a failure. A stale answer is kept.
    pub(super) fn insert_failure(&mut self, key: &CacheKey, now: Instant) {
        let max_stale = self.limits.max_stale;
        let previous = self.remove(key).unwrap_or_default();
        let cached = previous.cached.filter(|cached| cached.is_usable(now, max_stale));
        let lifetime = if cached.is_some() { FAILURE_STALE } else { FAILURE };
        self.insert(key, RecursorCacheEntry { cached, failed_until: Some(now + lifetime) });
    }

    /// Ends the TTLs of all answers and failures.
    pub(super) fn expire_all(&mut self, now: Instant) {
        for entry in self.entries.values_mut() {
            entry.failed_until = None;
            if let Some(cached) = &mut entry.cached {
                cached.life = cached.life.min(cached.age(now));
            }
        }
    }

    fn insert(&mut self, key: &CacheKey, entry: RecursorCacheEntry) {
        self.bytes += cost(key, &entry);
        self.entries.insert(key.clone(), entry);
        let CacheLimits { entries, .. } = self.limits;
        while self.entries.len() > entries || self.bytes > entries.saturating_mul(BYTES_EACH) {
            let Some((key, entry)) = self.entries.pop_front() else { return };
            self.bytes -= cost(&key, &entry);
        }
    }

    fn remove(&mut self, key: &CacheKey) -> Option<RecursorCacheEntry> {
        let entry = self.entries.remove(key)?;
        self.bytes -= cost(key, &entry);
        Some(entry)
    }
}

/// The size of an entry in bytes.
fn cost(key: &CacheKey, entry: &RecursorCacheEntry) -> usize {
    OVERHEAD + key.bytes() + entry.cached.as_ref().map_or(0, |cached| cached.reply.bytes())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use usher_dns_core::wire::rtype;

    use super::{super::upstream_query::UpstreamQuery, *};

    fn query(number: u32) -> UpstreamQuery {
        let text = format!("{number:08}");
        UpstreamQuery::for_host(&[&[8], text.as_bytes(), b"\x04test"].concat(), rtype::A)
    }

    fn key(number: u32) -> CacheKey {
        query(number).cache_key.unwrap()
    }

    /// A reply with an address of this TTL, and another record with `padding` bytes.
    fn reply(number: u32, ttl: u8, padding: u16) -> Vec<u8> {
        let mut reply = query(number).message;
        reply[2] |= 0x80;
        reply[7] = 2;
        reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, ttl, 0, 4, 192, 0, 2, 80]);
        reply.extend([0xc0, 12, 0xff, 1, 0, 1, 0, 0, 0, ttl]);
        reply.extend(padding.to_be_bytes());
        reply.extend(vec![0; padding.into()]);
        reply
    }

    const HOUR: Duration = Duration::from_secs(3600);

    fn cache(entries: usize, max_stale: Duration) -> RecursorCache {
        RecursorCache::new(CacheLimits { entries, max_stale })
    }

    /// The result as text, with the answer's TTL.
    fn describe(lookup: &CacheLookup) -> String {
        // The last byte of the first record's TTL, after header, question, owner, type and class.
        let ttl = |reply: &[u8]| reply[12 + 15 + 4 + 9];
        match lookup {
            CacheLookup::Miss => "miss".into(),
            CacheLookup::Failed => "failed".into(),
            CacheLookup::Fresh(reply) => format!("fresh {}", ttl(reply)),
            CacheLookup::Stale(reply) => format!("stale {}", ttl(reply)),
            CacheLookup::StaleFailed(reply) => format!("stale, failed {}", ttl(reply)),
        }
    }

    #[test]
    fn answers_age_and_expire() {
        let start = Instant::now();
        // Seconds since the start, event (if any), and the expected lookup, without and with stale answers.
        let cases: &[(u64, &str, &str, &str)] = &[
            (0, "", "miss", "miss"),
            (0, "fail", "failed", "failed"),
            (4, "", "failed", "failed"),
            (5, "", "miss", "miss"),
            (6, "keep", "fresh 10", "fresh 10"),
            (9, "", "fresh 7", "fresh 7"),
            (15, "", "fresh 1", "fresh 1"),
            (16, "", "miss", "stale 30"),
            (17, "fail", "failed", "stale, failed 30"),
            (22, "", "miss", "stale, failed 30"),
            (46, "", "miss", "stale, failed 30"),
            (47, "", "miss", "stale 30"),
            (48, "keep", "fresh 10", "fresh 10"),
            (3657, "", "miss", "stale 30"),
            (3658, "", "miss", "miss"),
            (3659, "keep", "fresh 10", "fresh 10"),
            (3660, "keep 0", "miss", "miss"),
            (3661, "keep", "fresh 10", "fresh 10"),
            (3662, "expire", "miss", "stale 30"),
            (3663, "fail", "failed", "stale, failed 30"),
            (3664, "expire", "miss", "stale 30"),
            (7262, "", "miss", "miss"),
        ];
        for (with_stale, mut cache) in [(false, cache(10, Duration::ZERO)), (true, cache(10, HOUR))] {
            for (seconds, event, without, with) in cases {
                let now = start + Duration::from_secs(*seconds);
                match *event {
                    "keep" => cache.insert_reply(&key(1), &reply(1, 10, 0), now),
                    "keep 0" => cache.insert_reply(&key(1), &reply(1, 0, 0), now),
                    "fail" => cache.insert_failure(&key(1), now),
                    "expire" => cache.expire_all(now),
                    _ => {}
                }
                let want = if with_stale { with } else { without };
                assert_eq!(describe(&cache.lookup(&key(1), now)), *want, "{seconds} s, stale answers: {with_stale}");
            }
        }
    }

    #[test]
    fn the_least_recently_used_is_evicted_first() {
        let now = Instant::now();
        let mut cache = cache(3, Duration::ZERO);
        for number in 1..=3 {
            cache.insert_reply(&key(number), &reply(number, 10, 0), now);
        }
        assert_eq!(describe(&cache.lookup(&key(1), now)), "fresh 10");
        cache.insert_failure(&key(4), now);
        let left: Vec<String> = (1..=4).map(|number| describe(&cache.lookup(&key(number), now))).collect();
        assert_eq!(left, ["fresh 10", "miss", "fresh 10", "failed"]);
    }

    #[test]
    fn the_size_is_limited() {
        let now = Instant::now();
        let mut cache = cache(100, HOUR);
        for number in 0..5000 {
            cache.insert_reply(&key(number), &reply(number, 10, 700), now);
            cache.insert_failure(&key(number + 10_000), now);
            assert!(cache.entries.len() <= 100 && cache.bytes <= 100 * BYTES_EACH, "{number}");
        }
        assert!(cache.bytes > 50 * BYTES_EACH, "it is used");
        cache.insert_reply(&key(1), &reply(1, 10, 60_000), now);
        assert_matches!(cache.lookup(&key(1), now), CacheLookup::Fresh(_), "one large answer has room");
        let sum: usize = cache.entries.iter().map(|(key, entry)| cost(key, entry)).sum();
        assert_eq!(cache.bytes, sum);
        cache.insert_reply(&key(2), &reply(2, 10, 65_000), now);
        cache.insert_reply(&key(3), &reply(3, 10, 65_000), now);
        assert!(cache.bytes <= 100 * BYTES_EACH);
    }

    #[test]
    fn a_limit_of_zero_disables_the_cache() {
        let now = Instant::now();
        let mut cache = cache(0, HOUR);
        cache.insert_reply(&key(1), &reply(1, 10, 0), now);
        cache.insert_failure(&key(2), now);
        assert_eq!(
            (describe(&cache.lookup(&key(1), now)), describe(&cache.lookup(&key(2), now))),
            ("miss".into(), "miss".into())
        );
        assert_eq!((cache.entries.len(), cache.bytes), (0, 0));
    }
}
