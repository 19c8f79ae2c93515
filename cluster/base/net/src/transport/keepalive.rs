//! Decides when a silent link is dead.
//!
//! A server is pinged soon after a request, and seldom otherwise. Silence alone does not tell a lost connection from a busy
//! server, and closing the connections of busy servers adds to their load. So a link ends early only if a new connection
//! works while it stays silent. Until then a link that has missed a ping sends no request: one that was never sent can be
//! repeated on the next link, whereas a write that is lost on the way fails.

use std::{future::pending, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until},
};

/// Time after a request or a ping at which a silent server is pinged.
const PING_INTERVAL: Duration = Duration::from_millis(500);
/// Least time that a silent link gets after a new connection has worked.
const LAST_CHANCE: Duration = Duration::from_millis(100);

/// The signs of life on one link.
pub(super) struct LinkActivity {
    silence: Mutex<SilentPeriod>,
    requested: Notify,
    recovered: Notify,
}

struct SilentPeriod {
    since: Instant,
    /// Time of the first request in it.
    first_request: Option<Instant>,
    /// Time at which the first ping in it went unanswered.
    missed_ping: Option<Instant>,
    is_dialing: bool,
}

/// The reachability of a link's server.
pub(super) enum LinkReach {
    /// It is not connected, or not any more.
    Unknown,
    Working,
    SilentSince(Instant),
}

impl SilentPeriod {
    fn begin() -> Self {
        Self { since: Instant::now(), first_request: None, missed_ping: None, is_dialing: false }
    }
}

impl LinkActivity {
    pub(super) fn new() -> Self {
        let dialing = SilentPeriod { is_dialing: true, ..SilentPeriod::begin() };
        Self { silence: Mutex::new(dialing), requested: Notify::new(), recovered: Notify::new() }
    }

    /// Records that the server reads requests, or that a reply is arriving which delays the others.
    pub(super) fn record_response(&self) {
        let ended = std::mem::replace(&mut *self.silence.lock(), SilentPeriod::begin());
        if ended.missed_ping.is_some() {
            self.recovered.notify_one();
        }
    }

    /// Records that a request is being sent.
    pub(super) fn record_request(&self) {
        self.silence.lock().first_request.get_or_insert_with(Instant::now);
        self.requested.notify_one();
    }

    /// Waits while the link has missed a ping.
    pub(super) async fn wait_until_responsive(&self) {
        while self.silence.lock().missed_ping.is_some() {
            self.recovered.notified().await;
        }
    }

    /// Returns whether the server has been silent since `last_heard`, and so has missed a ping.
    fn check_ping(&self, last_heard: Instant) -> bool {
        let mut silence = self.silence.lock();
        let is_missed = silence.since == last_heard;
        silence.missed_ping = is_missed.then(|| silence.missed_ping.unwrap_or_else(Instant::now));
        is_missed
    }

    /// A link counts as silent once it has missed its pings for `limit`.
    pub(super) fn reach(&self, limit: Duration) -> LinkReach {
        match *self.silence.lock() {
            SilentPeriod { is_dialing: true, .. } => LinkReach::Unknown,
            SilentPeriod { since, missed_ping: Some(missed), .. } if missed.elapsed() >= limit => {
                LinkReach::SilentSince(since)
            }
            _ => LinkReach::Working,
        }
    }

    fn last_heard(&self) -> Instant {
        self.silence.lock().since
    }
}

/// The checks of one link.
pub(super) struct LinkKeepalive<'l> {
    pub(super) activity: &'l LinkActivity,
    /// Notified when a link of the pool misses a ping. A firewall loses all connections at once, so the others ping, too.
    pub(super) missed_ping: &'l Notify,
    /// Notified to send a ping.
    pub(super) ping: &'l Notify,
    pub(super) ping_after: Duration,
    pub(super) silence_max: Duration,
}

impl LinkKeepalive<'_> {
    /// Returns when the link is dead. `try_new_connection` is called with each ping, and returns the time that a new
    /// connection has taken, if one works.
    pub(super) async fn wait_until_dead<F: Future<Output = Option<Duration>>>(
        &self,
        try_new_connection: impl Fn() -> F,
    ) {
        loop {
            tokio::select! {
                () = self.wait_until_ping_is_due() => {}
                () = self.missed_ping.notified() => {}
            }
            let last_heard = self.activity.last_heard();
            let superseded = async {
                match try_new_connection().await {
                    // If that was slow, the servers are busy.
                    Some(dial_time) => sleep(dial_time.max(LAST_CHANCE)).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.ping_while_silent(last_heard) => {}
                () = superseded => {}
            }
            if self.activity.last_heard() == last_heard {
                return;
            }
        }
    }

    async fn wait_until_ping_is_due(&self) {
        loop {
            let SilentPeriod { since, first_request, .. } = *self.activity.silence.lock();
            let due = first_request.map_or(since + self.ping_after, |sent| sent + PING_INTERVAL);
            if due <= Instant::now() {
                return;
            }
            tokio::select! {
                () = sleep_until(due) => {}
                // Requests wake this task once in an interval at most.
                () = self.activity.requested.notified(), if first_request.is_none() => sleep(PING_INTERVAL).await,
            }
        }
    }

    /// Pings until the server responds or the limit of silence is reached. The intervals are counted, so that a pause of
    /// this process does not use up the server's time.
    async fn ping_while_silent(&self, last_heard: Instant) {
        let limit = self.silence_max.saturating_sub(last_heard.elapsed().min(self.ping_after));
        for round in 0..limit.as_millis().div_ceil(PING_INTERVAL.as_millis()) {
            self.ping.notify_one();
            sleep(PING_INTERVAL).await;
            if !self.activity.check_ping(last_heard) {
                return;
            }
            if round == 0 {
                self.missed_ping.notify_waiters();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Milliseconds until a link ends, if it does within a minute. A new connection is tried 2 s after a ping.
    async fn time_of_death(dial_time: Option<Duration>, events: impl AsyncFnOnce(&LinkKeepalive<'_>)) -> Option<u128> {
        let keepalive = LinkKeepalive {
            activity: &LinkActivity::new(),
            missed_ping: &Notify::new(),
            ping: &Notify::new(),
            ping_after: 5 * SECOND,
            silence_max: 15 * SECOND,
        };
        let dial = || async {
            sleep(2 * SECOND + dial_time?).await;
            dial_time
        };
        let start = Instant::now();
        tokio::select! {
            biased;
            () = keepalive.wait_until_dead(dial) => Some(start.elapsed().as_millis()),
            () = async { events(&keepalive).await; pending().await } => None,
            () = sleep(60 * SECOND) => None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_link_ends_early_only_if_a_new_connection_works() {
        let request = async |link: &LinkKeepalive<'_>| link.activity.record_request();
        assert_eq!(time_of_death(None, request).await, Some(15_000));
        assert_eq!(time_of_death(Some(Duration::ZERO), request).await, Some(2600));
        assert_eq!(time_of_death(Some(Duration::ZERO), async |_| ()).await, Some(7100));
        assert_eq!(
            time_of_death(Some(Duration::ZERO), async |link| link.missed_ping.notify_waiters()).await,
            Some(2100)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_link_stays_while_new_connections_are_as_slow() {
        let respond_late = async |link: &LinkKeepalive<'_>| loop {
            link.ping.notified().await;
            sleep(7 * SECOND).await;
            link.activity.record_response();
        };
        assert_eq!(time_of_death(Some(3 * SECOND), respond_late).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_this_process_is_no_silence_of_the_server() {
        assert_eq!(time_of_death(None, async |_| tokio::time::advance(30 * SECOND).await).await, Some(40_000));
    }
}
