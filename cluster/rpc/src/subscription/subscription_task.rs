//! Runs one subscription: at a server, and at another one when that is lost.

use std::{net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use futures_util::StreamExt;
use tokio::{sync::watch, time::Instant};
use usher_catalog::{acl::Secret, proposal::ClusterError};
use usher_platform::backoff::Backoff;

use super::{
    SubscriptionContext, SubscriptionKey,
    partial_catalog::{ApplyResult, NewSubscription, SubscriptionProgress},
    subscription_opener::{OpenSubscription, SubscriptionOpener},
};
use crate::message::LeaderPresence;

/// After this time, and up to as long again, a subscription moves to the agent's current server if that is another one. So
/// load spreads to servers that joined later.
const RENEW: Duration = Duration::from_secs(300);
/// First pause before another attempt. After a first failure it is shorter: other servers may be up.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
/// Longest time a server may send only older data than the agent has. Then another one is tried.
const MAX_LAG: Duration = Duration::from_secs(5);
/// If all servers send only older data for this long, the servers have another history, as after a new bootstrap or a
/// restore. Their data then replaces the newer one.
const HISTORY_LOST: Duration = Duration::from_secs(60);

/// The way a subscription at one server ended.
#[derive(Debug)]
enum SubscriptionEnd {
    /// It is to be renewed.
    Due,
    /// The server's data is older than the agent's.
    Lagging,
    /// The server's cluster has not accepted the agent yet.
    NotAccepted,
    NoServer,
    /// The connection was lost or refused, after at least one update (`had_update`) or none.
    Lost {
        had_update: bool,
    },
    /// The cache has ended the subscription.
    Unsubscribed,
}

/// A subscription, with its state across servers.
struct SubscriptionTask {
    context: Arc<SubscriptionContext>,
    key: SubscriptionKey,
    progress: Arc<watch::Sender<SubscriptionProgress>>,
    /// Since when servers have sent only older data.
    older_since: Option<Instant>,
    /// The tokens for which a relay sent the data.
    relay_tokens: Vec<Secret>,
}

/// Keeps `key` subscribed until its end.
pub(super) async fn run(context: Arc<SubscriptionContext>, key: SubscriptionKey, subscription: NewSubscription) {
    let NewSubscription { progress, end } = subscription;
    let mut task = SubscriptionTask { context, key, progress, older_since: None, relay_tokens: Vec::new() };
    tokio::select! {
        () = end.cancelled() => {}
        () = task.run() => {}
    }
}

impl SubscriptionTask {
    async fn run(&mut self) {
        let mut pauses = RetryPauses::new(self.context.servers.timeouts.retry_pause_max);
        let mut failing_since = None;
        let mut opener = SubscriptionOpener::new(Arc::clone(&self.context), self.key.clone());
        let mut late = None;
        loop {
            let began = Instant::now();
            let end = match late.take() {
                Some(open) => self.follow(open).await,
                None => self.subscribe(&mut opener).await,
            };
            let has_failed = matches!(end, SubscriptionEnd::Lost { had_update: false });
            failing_since = has_failed.then(|| failing_since.unwrap_or(began));
            let has_lost_server = matches!(end, SubscriptionEnd::Lost { had_update: true });
            if !failing_since.is_some_and(|since| opener.may_still_succeed(since)) {
                self.set_moving(has_lost_server);
            }
            match end {
                SubscriptionEnd::Unsubscribed => return,
                SubscriptionEnd::Due => {
                    pauses.reset();
                    continue;
                }
                SubscriptionEnd::Lost { had_update } => {
                    // Only servers that respond all the time prove that their history is another one.
                    self.older_since = None;
                    if had_update {
                        pauses.reset();
                    }
                }
                SubscriptionEnd::NoServer => self.older_since = None,
                SubscriptionEnd::Lagging => {}
                SubscriptionEnd::NotAccepted => {
                    self.mark_stale(Duration::ZERO);
                    self.context.catalog.wait_for_release().await;
                    pauses.reset();
                }
            }
            self.mark_stale(Duration::ZERO);
            // Waiting for a response has spared the servers as much as a pause does.
            let outage_pause = self.context.servers.outage_pause(failing_since).saturating_sub(began.elapsed());
            let mut pause = pauses.next(rand::random()).max(outage_pause);
            if has_lost_server {
                pause = pause.max(self.context.servers.move_delay());
            }
            late = tokio::time::timeout(pause, opener.late_response()).await.ok();
        }
    }

    /// Subscribes at one server, until that ends.
    async fn subscribe(&mut self, opener: &mut SubscriptionOpener) -> SubscriptionEnd {
        let Some(server) = self.context.servers.selector.pick() else { return SubscriptionEnd::NoServer };
        match opener.open(server).await {
            Ok(open) => self.follow(open).await,
            Err(ClusterError::Busy) => self.read_once(server).await,
            Err(error) => self.end_lost(server, false, Some(error)),
        }
    }

    /// Applies the updates of a server, until they end.
    async fn follow(&mut self, open: OpenSubscription) -> SubscriptionEnd {
        let OpenSubscription { server, mut updates, begun, mut token_change, relay_tokens } = open;
        let context = Arc::clone(&self.context);
        let SubscriptionContext { catalog, servers, writes } = &*context;
        let mut until = next_renewal();
        let mut other_history = pin!(writes.wait_for_next(begun));
        let mut had_update = false;
        let mut server_gone = pin!(servers.wait_until_gone(server));
        // The first update has no time limit.
        let mut has_response = false;
        loop {
            let deadline = self.older_since.map(|_| Instant::now() + MAX_LAG);
            let due = async {
                loop {
                    tokio::time::sleep_until(deadline.map_or(until, |deadline| deadline.min(until))).await;
                    match deadline {
                        Some(_) => return SubscriptionEnd::Lagging,
                        None if servers.selector.pick() != Some(server) => return SubscriptionEnd::Due,
                        None => until = next_renewal(),
                    }
                }
            };
            let update = tokio::select! {
                biased;
                () = &mut other_history => return SubscriptionEnd::Due,
                () = &mut token_change => return SubscriptionEnd::Due,
                () = &mut server_gone => return self.end_lost(server, had_update, None),
                end = due, if has_response => return end,
                next = updates.next() => match next {
                    Some(Ok(update)) => update,
                    // The server has lost or found its leader. The monitor moves the agent if another one works.
                    Some(Err(ClusterError::Refused(_))) if had_update => return SubscriptionEnd::Lost { had_update },
                    end => return self.end_lost(server, had_update, end.and_then(Result::err)),
                },
            };
            has_response = true;
            if update.key != self.key {
                return self.end_lost(server, had_update, None);
            }
            let leader = update.leader_presence();
            // For other tokens a relay may have another copy, which got its data at a lower index.
            let has_other_tokens = relay_tokens != self.relay_tokens;
            match catalog.apply(update, has_other_tokens || self.history_is_lost()) {
                ApplyResult::Unsubscribed => return SubscriptionEnd::Unsubscribed,
                ApplyResult::Kept => return SubscriptionEnd::NotAccepted,
                ApplyResult::Applied => {
                    had_update = true;
                    self.relay_tokens.clone_from(&relay_tokens);
                    self.older_since = None;
                    match leader {
                        Some(LeaderPresence::AbsentFor(silence)) => self.mark_stale(silence),
                        Some(LeaderPresence::Present) | None => self.mark_current(),
                    }
                }
                ApplyResult::Stale => {
                    self.older_since.get_or_insert_with(Instant::now);
                }
            }
            self.set_moving(false);
        }
    }

    /// Fetches the data from a server that has no room for the subscription. Each further attempt does the same, so the
    /// agent polls until a server has room.
    async fn read_once(&self, server: SocketAddr) -> SubscriptionEnd {
        let SubscriptionContext { catalog, servers, .. } = &*self.context;
        let update = match servers.upstream.fetch(server, self.key.clone(), 0, servers.timeouts.response).await {
            Ok(update) if update.key == self.key => update,
            failed => return self.end_lost(server, false, failed.err()),
        };
        let has_leader = !matches!(update.leader_presence(), Some(LeaderPresence::AbsentFor(_)));
        match catalog.apply(update, false) {
            ApplyResult::Unsubscribed => return SubscriptionEnd::Unsubscribed,
            // The age of the data counts from here.
            ApplyResult::Applied if has_leader => self.mark_current(),
            ApplyResult::Applied | ApplyResult::Stale | ApplyResult::Kept => {}
        }
        self.end_lost(server, false, Some(ClusterError::Busy))
    }

    fn history_is_lost(&self) -> bool {
        let lost = self.older_since.is_some_and(|since| since.elapsed() >= HISTORY_LOST);
        if lost {
            tracing::warn!(
                target: "agent.client",
                interest = ?self.key,
                "the servers have an older state than this agent: using theirs"
            );
        }
        lost
    }

    fn end_lost(&self, server: SocketAddr, had_update: bool, error: Option<ClusterError>) -> SubscriptionEnd {
        let error = error.map_or_else(|| "no response".to_owned(), |error| error.to_string());
        tracing::debug!(target: "agent.client", %server, error, interest = ?self.key, "subscription ended");
        self.context.servers.selector.notify_failed(server);
        SubscriptionEnd::Lost { had_update }
    }

    fn set_moving(&self, is_moving: bool) {
        self.progress.send_if_modified(|progress| std::mem::replace(&mut progress.is_moving, is_moving) != is_moving);
    }

    fn mark_current(&self) {
        self.progress.send_if_modified(|progress| progress.stale_since.take().is_some());
    }

    /// Records that the data may be stale since `ago`, unless it was already.
    fn mark_stale(&self, ago: Duration) {
        self.progress.send_if_modified(|progress| {
            let first = progress.stale_since.is_none();
            let now = Instant::now();
            progress.stale_since.get_or_insert_with(|| now.checked_sub(ago).unwrap_or(now));
            first
        });
    }
}

fn next_renewal() -> Instant {
    Instant::now() + RENEW.mul_f64(1.0 + rand::random::<f64>())
}

/// Pauses between attempts, which spread the agents.
struct RetryPauses {
    is_first: bool,
    backoff: Backoff,
}

impl RetryPauses {
    fn new(max: Duration) -> Self {
        Self { is_first: true, backoff: Backoff::new(2 * PAUSE_FIRST, max) }
    }

    fn reset(&mut self) {
        self.is_first = true;
        self.backoff.reset();
    }

    /// The pause after a failed attempt, with `random` in 0..1.
    fn next(&mut self, random: f64) -> Duration {
        if std::mem::take(&mut self.is_first) {
            // All agents of a lost server move to the next one at the same time.
            return PAUSE_FIRST.mul_f64(random);
        }
        self.backoff.next_pause().mul_f64(0.5 + random / 2.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_pause_is_short_and_the_others_grow() {
        let mut pauses = RetryPauses::new(Duration::from_secs(2));
        for (random, expected) in [(0.5, 25), (1.0, 100), (0.0, 100), (1.0, 400), (1.0, 800), (1.0, 1600), (1.0, 2000)]
        {
            assert_eq!(pauses.next(random), Duration::from_millis(expected), "{random}");
        }
        pauses.reset();
        assert_eq!(pauses.next(0.0), Duration::ZERO);
    }
}
