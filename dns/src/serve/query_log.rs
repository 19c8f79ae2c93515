//! The queries of clients with their responses, for the log (`log_queries`) and for followers (`usher dns tail`).
//!
//! ```text
//!   a response leaves ─► is_active? ─► a line in the log
//!                                   └► each follower's filter ─► its queue ─► parsed by the follower's own task
//! ```
//!
//! While nobody logs or follows, a query costs one atomic load. No query waits for a slow follower: its queue
//! overflows, and it learns how many queries it has missed.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use usher_dns_core::{answered_query::AnsweredQuery, client::DnsClient};
use usher_model::api::{AnsweredQueryView, Inspection, QueryFeed, TailEvent, TailFilter};

/// Maximum number of followers. Further ones are refused.
const MAX_FOLLOWERS: usize = 8;
/// Limits of a follower's queue. Further queries are dropped and counted.
const MAX_QUEUED: usize = 500;
const MAX_QUEUED_BYTES: usize = 512 * 1024;
/// Time for which queries are collected. With the limit of the queue it bounds the work for a follower.
const BATCH_TIME: Duration = Duration::from_millis(100);
/// Records of an answer that a line of the log shows.
const MAX_LOGGED_RECORDS: usize = 8;

/// Passes responses to those who want them.
#[derive(Default)]
pub(crate) struct QueryLog {
    /// Whether there are any receivers. Written only with their lock.
    is_active: AtomicBool,
    receivers: RwLock<QueryReceivers>,
}

#[derive(Default)]
struct QueryReceivers {
    has_log: bool,
    followers: Vec<Arc<QueryFollower>>,
}

struct QueryFollower {
    filter: TailFilter,
    queue: Mutex<FollowerQueue>,
    added: Notify,
}

#[derive(Default)]
struct FollowerQueue {
    replies: Vec<(SystemTime, DnsClient, Vec<u8>)>,
    bytes: usize,
    /// Queries that came after these.
    dropped: u64,
}

impl QueryLog {
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Sets whether each query gets a line in the log.
    pub(crate) fn set_logging(&self, has_log: bool) {
        self.change_receivers(|receivers| receivers.has_log = has_log);
    }

    /// Adds a follower, until the feed is dropped. `None` if there are too many.
    pub(crate) fn follow(self: &Arc<Self>, filter: TailFilter) -> Option<FollowerFeed> {
        self.change_receivers(|QueryReceivers { followers, .. }| {
            if followers.len() >= MAX_FOLLOWERS {
                return None;
            }
            let follower = Arc::new(QueryFollower { filter, queue: Mutex::default(), added: Notify::new() });
            followers.push(follower.clone());
            Some(FollowerFeed { log: self.clone(), follower })
        })
    }

    /// Records the response that a client gets. An empty one stands for none.
    pub(crate) fn record(&self, client: &DnsClient, reply: &[u8]) {
        if !self.is_active() || client.is_internal {
            return;
        }
        let Some(query) = AnsweredQuery::read(reply) else { return };
        let receivers = self.receivers.read();
        let now = SystemTime::now();
        for follower in receivers.followers.iter().filter(|follower| query.matches(&follower.filter)) {
            follower.queue.lock().push(now, client, reply);
            follower.added.notify_one();
        }
        if receivers.has_log {
            log(&query.describe(client, now), reply.len());
        }
    }

    fn change_receivers<T>(&self, change: impl FnOnce(&mut QueryReceivers) -> T) -> T {
        let mut receivers = self.receivers.write();
        let result = change(&mut receivers);
        self.is_active.store(receivers.has_log || !receivers.followers.is_empty(), Ordering::Relaxed);
        result
    }
}

fn log(query: &AnsweredQueryView, bytes: usize) {
    let shown: Vec<&str> = query.answers.iter().take(MAX_LOGGED_RECORDS).map(String::as_str).collect();
    let answer = shown.join(", ");
    tracing::info!(
        client = query.client,
        transport = query.transport,
        name = query.name,
        r#type = query.qtype,
        rcode = query.code,
        answers = query.answers.len(),
        truncated = query.truncated,
        bytes,
        answer = Some(answer.as_str()).filter(|text| !text.is_empty()),
        reason = Some(query.reason.as_str()).filter(|text| !text.is_empty()),
        "DNS query"
    );
}

impl FollowerQueue {
    fn push(&mut self, at: SystemTime, client: &DnsClient, reply: &[u8]) {
        if self.replies.len() >= MAX_QUEUED || self.bytes >= MAX_QUEUED_BYTES {
            self.dropped += 1;
            return;
        }
        self.bytes += reply.len();
        self.replies.push((at, client.clone(), reply.to_vec()));
    }

    fn into_events(self) -> Vec<TailEvent> {
        let describe = |(at, client, reply): &(SystemTime, DnsClient, Vec<u8>)| {
            Some(TailEvent::Query(AnsweredQuery::read(reply)?.describe(client, *at)))
        };
        let dropped = (self.dropped > 0).then_some(TailEvent::Dropped { queries: self.dropped });
        self.replies.iter().filter_map(describe).chain(dropped).collect()
    }
}

/// The queries for one follower.
pub(crate) struct FollowerFeed {
    log: Arc<QueryLog>,
    follower: Arc<QueryFollower>,
}

impl QueryFeed for FollowerFeed {
    fn next(&mut self) -> Inspection<'_, Vec<TailEvent>> {
        Box::pin(async {
            self.follower.added.notified().await;
            tokio::time::sleep(BATCH_TIME).await;
            let queue = std::mem::take(&mut *self.follower.queue.lock());
            queue.into_events()
        })
    }
}

impl Drop for FollowerFeed {
    fn drop(&mut self) {
        self.log.change_receivers(|receivers| receivers.followers.retain(|it| !Arc::ptr_eq(it, &self.follower)));
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use usher_dns_core::{client::DnsTransport, explain::ExplainQuery};

    use super::*;

    fn record(log: &QueryLog, name: &str) {
        log.record(&DnsClient::by(DnsTransport::Udp), &ExplainQuery::new(name, "A").unwrap().packet);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_follower_learns_what_it_has_missed_and_one_with_a_filter_misses_nothing() {
        let log = Arc::new(QueryLog::default());
        let mut all = log.follow(TailFilter::default()).unwrap();
        let mut some = log.follow(TailFilter { name: "rare.service".into(), only_failed: false }).unwrap();
        (0..MAX_QUEUED + 6).for_each(|_| record(&log, "web.service.consul"));
        record(&log, "Rare.service.consul");
        let events = all.next().await;
        assert_eq!((events.len(), events.last()), (MAX_QUEUED + 1, Some(&TailEvent::Dropped { queries: 7 })));
        let events = some.next().await;
        assert_matches!(&events[..], [TailEvent::Query(query)] if query.name == "Rare.service.consul.", "{events:?}");
    }

    #[test]
    fn followers_are_limited_and_leave_nothing_behind() {
        let log = Arc::new(QueryLog::default());
        let feeds: Vec<_> = (0..MAX_FOLLOWERS + 1).filter_map(|_| log.follow(TailFilter::default())).collect();
        assert_eq!((feeds.len(), log.is_active()), (MAX_FOLLOWERS, true));
        drop(feeds);
        assert!(!log.is_active());
    }
}
