//! The server's side of subscriptions: the current state of the requested data, and an update whenever it changes.
//!
//! The watch begins before the state is read, so that no change is lost. The subscriber sets the pace: changes that
//! occur before it takes the next update are merged into one.
//!
//! A server tells its applied index to 64 client agents a second, in turn, because a large cluster's log advances
//! constantly. With 1,000 on a server their SOA serial is up to 16 s behind. Their records are not.

use std::{sync::Arc, time::Duration};

use futures_util::{
    StreamExt,
    future::select_all,
    stream::{self, BoxStream},
};
use tokio::{sync::watch, time::Instant};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use usher_catalog::{Catalog, CatalogState, TopicWatch};
use usher_model::STALL_TIME;
use usher_platform::{supervisor, tasks::TaskSet};
use usher_raft::Leadership;

use super::{SubscriberAcl, SubscriptionKey, SubscriptionSnapshot, SubscriptionUpdate};
use crate::message::PROGRESS_HOLD;

/// Pause after a list was made, for each item in it: a long one that changes constantly is made less often.
const DELAY_PER_ITEM: Duration = Duration::from_micros(20);
/// Longest such pause.
const MAX_REST: Duration = Duration::from_millis(500);
/// Pause after an update that has only changes, for each subscriber of its key. It is about what sending the update to one of
/// them costs, so a key that changes constantly takes a limited share of the server's CPU.
const DELAY_PER_SUBSCRIBER: Duration = Duration::from_micros(40);
/// Shortest pause after an update.
const MIN_REST: Duration = Duration::from_millis(1);

/// Shortest time that a request for the applied index is held, for each one that waits. So a server responds to 64 a
/// second at most, until it has so many client agents that [`PROGRESS_HOLD`] limits the time.
const HOLD_FOR_EACH: Duration = Duration::from_micros(15_625);

/// Interval at which leader contact is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A server without leader contact for this long counts as cut off. A leader that does not work has handed over by then.
const SILENCE: Duration = STALL_TIME.saturating_add(Duration::from_secs(1));
/// Longest subscription at a server that is cut off. The subscriber then selects a server again.
const MAX_CUT_OFF: Duration = Duration::from_secs(10);

/// The update for `key` in `state`.
fn snapshot(state: &CatalogState, key: SubscriptionKey) -> SubscriptionUpdate {
    // Parts of a remote datacenter's catalog may be older than its newest part, and may lack instances.
    let index_of_copy = state.subscription_index(&key);
    let content = state.subscription_snapshot(&key);
    SubscriptionUpdate {
        applied_index: index_of_copy.unwrap_or_else(|| state.applied_index()),
        restored: state.min_client_index(),
        since_leader_contact: None,
        is_whole: matches!(key, SubscriptionKey::Service(_)) && index_of_copy.is_none() && !content.is_absent(),
        content,
        key,
    }
}

/// The update for `key` in the current catalog.
pub(crate) fn current_update(catalog: &Catalog, key: SubscriptionKey) -> SubscriptionUpdate {
    snapshot(&catalog.state(), key)
}

/// The update for a service, without its instances.
pub fn service_version(state: &CatalogState, name: &str) -> SubscriptionUpdate {
    let key = SubscriptionKey::service(name);
    let (applied_index, restored) = (state.applied_index(), state.min_client_index());
    let content = state.service_head(name);
    SubscriptionUpdate { key, applied_index, restored, since_leader_contact: None, is_whole: false, content }
}

/// The update for `key` with only what the subscriber may read.
pub fn readable_update(catalog: &Catalog, key: SubscriptionKey, acl: &mut SubscriberAcl) -> SubscriptionUpdate {
    let state = catalog.state();
    let mut update = acl.filter(snapshot(&state, key));
    if let SubscriptionKey::QueryResult(name) = &update.key
        && let Some(result) = acl.execute_query(name, &state)
    {
        update.content = result.into();
    }
    update
}

/// Serves subscriptions on a server. Clones share its state.
#[derive(Clone)]
pub struct UpdateFeed {
    catalog: Arc<Catalog>,
    /// Whether this server has been without a leader for long, so that its data may be stale.
    cut_off: watch::Receiver<bool>,
    /// Whether this server knows a leader.
    has_leader: watch::Receiver<bool>,
    /// Counts the requests that wait for progress.
    progress_waiters: TaskTracker,
    started: Instant,
}

impl UpdateFeed {
    /// Serves `catalog` until `stop`.
    pub fn start(
        catalog: Arc<Catalog>,
        leadership: impl Fn() -> Leadership + Send + 'static,
        tasks: &TaskSet,
        stop: &CancellationToken,
    ) -> Self {
        let check = move || {
            let Leadership { is_known, last_contact, .. } = leadership();
            (last_contact.is_none_or(|ago| ago >= SILENCE), is_known)
        };
        let (is_cut_off, is_known) = check();
        let (cut_off_sender, cut_off) = watch::channel(is_cut_off);
        let (leader_sender, has_leader) = watch::channel(is_known);
        tasks.spawn_until(
            stop,
            supervisor::essential("leader-contact", async move {
                let set = |known: &mut bool, current: bool| std::mem::replace(known, current) != current;
                loop {
                    tokio::time::sleep(CHECK_INTERVAL).await;
                    let (is_cut_off, is_known) = check();
                    cut_off_sender.send_if_modified(|known| set(known, is_cut_off));
                    leader_sender.send_if_modified(|known| set(known, is_known));
                }
            }),
        );
        Self { catalog, cut_off, has_leader, progress_waiters: TaskTracker::new(), started: Instant::now() }
    }

    /// Waits until an entry after `index` is applied or there is no leader, for [`PROGRESS_HOLD`] at most.
    pub async fn wait_for_progress(&self, index: u64) {
        let mut has_leader = self.has_leader.clone();
        let waiting = u32::try_from(self.progress_waiters.len()).unwrap_or(u32::MAX);
        let _counted = self.progress_waiters.token();
        let earliest = self.end_of_hold(HOLD_FOR_EACH * waiting);
        let progress = async {
            self.catalog.wait_for_index(index.saturating_add(1)).await;
            tokio::time::sleep_until(earliest).await;
        };
        let news = async {
            tokio::select! {
                () = progress => {}
                _stopping = has_leader.wait_for(|has_leader| !has_leader) => {}
            }
        };
        let _timeout = tokio::time::timeout(PROGRESS_HOLD, news).await;
    }

    /// Long holds end at whole seconds, so that one wake-up serves many.
    fn end_of_hold(&self, hold: Duration) -> Instant {
        match hold.as_secs() {
            0 => Instant::now() + hold,
            _ => self.started + Duration::from_secs((self.started.elapsed() + hold).as_secs()),
        }
    }

    /// The current state of `key`, and an update whenever it changes. Ends when this server loses its leader or
    /// has one again, so that the subscriber can select a better server, or this one. Ends at once while the catalog is
    /// not ready.
    pub fn subscribe(&self, key: SubscriptionKey, acl: SubscriberAcl) -> BoxStream<'static, SubscriptionUpdate> {
        if !self.catalog.is_ready() {
            return stream::empty().boxed();
        }
        let mut cut_off = self.cut_off.clone();
        let is_cut_off = *cut_off.borrow_and_update();
        // An error means that the sender is gone: the server is stopping, and closes every connection.
        let changed = async move { cut_off.wait_for(|now| *now != is_cut_off).await.is_ok() };
        let updates = follow(self.catalog.clone(), key, acl).take_until(changed);
        match is_cut_off {
            false => updates.boxed(),
            true => updates.take_until(tokio::time::sleep(MAX_CUT_OFF)).boxed(),
        }
    }
}

/// The current state of `key`, and an update whenever it changes. Never ends.
pub(super) fn follow(
    catalog: Arc<Catalog>,
    key: SubscriptionKey,
    acl: SubscriberAcl,
) -> BoxStream<'static, SubscriptionUpdate> {
    let watches = key.topics().into_iter().map(|topic| catalog.watch(topic)).collect();
    let updates = CatalogUpdates { watches, catalog, key, acl, next_at: None, last: None, is_unfiltered: false };
    stream::unfold(updates, async |mut updates| {
        let update = updates.next().await;
        Some((update, updates))
    })
    .boxed()
}

struct CatalogUpdates {
    catalog: Arc<Catalog>,
    key: SubscriptionKey,
    acl: SubscriberAcl,
    /// One for each topic; at least one.
    watches: Vec<TopicWatch>,
    /// Earliest time of the next update; `None` before the first.
    next_at: Option<Instant>,
    /// Whether the subscriber may read all data of the key with its present permissions.
    is_unfiltered: bool,
    /// The last update of a key whose topics also fire for changes that the subscriber does not see. Equal updates are not
    /// repeated.
    last: Option<Box<SubscriptionSnapshot>>,
}

impl CatalogUpdates {
    async fn next(&mut self) -> SubscriptionUpdate {
        loop {
            let update = self.next_update().await;
            let may_repeat = match update.content {
                SubscriptionSnapshot::Near(_) | SubscriptionSnapshot::Query { .. } => true,
                SubscriptionSnapshot::Services(_) => !self.is_unfiltered,
                _ => matches!(self.key, SubscriptionKey::QueryResult(_)),
            };
            let last = std::mem::replace(&mut self.last, may_repeat.then(|| Box::new(update.content.clone())));
            if last.as_deref() != Some(&update.content) {
                return update;
            }
        }
    }

    async fn next_update(&mut self) -> SubscriptionUpdate {
        match self.next_at {
            None => self.is_unfiltered = self.acl.is_unfiltered(&self.key),
            Some(next_at) => {
                self.wait_for_change().await;
                if next_at > Instant::now() {
                    tokio::time::sleep_until(next_at).await;
                }
            }
        }
        let update = readable_update(&self.catalog, self.key.clone(), &mut self.acl);
        self.next_at = Some(Instant::now() + self.rest_after(&update));
        update
    }

    /// Waits until the data changes, or the subscriber's permissions do in a way that may concern it.
    async fn wait_for_change(&mut self) {
        let mut changes = select_all(self.watches.iter_mut().map(|watch| Box::pin(watch.changed())));
        loop {
            tokio::select! {
                // The permissions come first, so that no change is sent by rules that have been replaced.
                biased;
                () = self.acl.changed(&self.catalog) => {}
                _ = &mut changes => return,
            }
            let was_unfiltered = std::mem::replace(&mut self.is_unfiltered, self.acl.is_unfiltered(&self.key));
            if !was_unfiltered || !self.is_unfiltered {
                return;
            }
        }
    }

    fn rest_after(&self, update: &SubscriptionUpdate) -> Duration {
        let (each, count) = match self.key {
            // Their snapshots share the catalog's memory, so their size costs nothing.
            SubscriptionKey::Service(_) | SubscriptionKey::Node(_) | SubscriptionKey::Services => {
                (DELAY_PER_SUBSCRIBER, self.watches.first().map_or(0, TopicWatch::watcher_count))
            }
            _ => (DELAY_PER_ITEM, update.content.item_count()),
        };
        let rest = each.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
        rest.clamp(MIN_REST, MAX_REST)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use usher_catalog::ChangeSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_first_agent_hears_of_progress_at_once_and_a_thousand_in_turn() {
        let (catalog, stop) = (Arc::new(Catalog::default()), CancellationToken::new());
        let leadership = || Leadership { is_known: true, ..Leadership::default() };
        let feed = UpdateFeed::start(catalog.clone(), leadership, &TaskSet::default(), &stop);
        let start = Instant::now();
        let wait = async |_| {
            feed.wait_for_progress(0).await;
            start.elapsed().as_millis()
        };
        let progress = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let mut state = CatalogState::default();
            state.set_applied_index(1);
            catalog.publish(state, ChangeSet::default());
        };
        let (millis, ()) = tokio::join!(join_all((0..1000).map(wait)), progress);
        assert_eq!([millis[0], millis[32], millis[999]], [100, 500, 15_000]);
    }
}
