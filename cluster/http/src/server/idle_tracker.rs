//! Detects dead HTTP/2 connections. A connection carries several requests, so no single request can tell.
//!
//! A connection is dead if for some time no request began, the client read no part of a response, and the agent was not
//! working on a response.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Activity of a connection.
pub(super) struct IdleTracker(Mutex<State>);

struct State {
    /// Responses that the agent is still working on.
    pending_answers: usize,
    last_activity: Instant,
}

impl Default for IdleTracker {
    fn default() -> Self {
        Self(Mutex::new(State { pending_answers: 0, last_activity: Instant::now() }))
    }
}

impl IdleTracker {
    /// Counts a response as being worked on until the guard is dropped.
    pub(super) fn start_work(self: &Arc<Self>) -> WorkGuard {
        self.0.lock().pending_answers += 1;
        WorkGuard(Arc::clone(self))
    }

    /// Time at which the connection becomes dead if nothing happens after `now`.
    fn deadline(&self, now: Instant, limit: Duration) -> Instant {
        let state = self.0.lock();
        let since = if state.pending_answers > 0 { now } else { state.last_activity };
        since + limit
    }

    /// Waits until the connection has been idle for `limit`; forever without a limit.
    pub(super) async fn wait_until_idle(&self, limit: Option<Duration>) {
        let Some(limit) = limit else { return std::future::pending().await };
        loop {
            let now = Instant::now();
            let until = self.deadline(now, limit);
            if until <= now {
                return;
            }
            sleep_until(until).await;
        }
    }
}

/// Marks a response that the agent is working on.
pub(super) struct WorkGuard(Arc<IdleTracker>);

impl Drop for WorkGuard {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.pending_answers -= 1;
        state.last_activity = Instant::now();
    }
}

impl WorkGuard {
    /// Wraps the body of the response. From here on the client must read what is available.
    pub(super) fn track_body<B>(self, body: B) -> TrackedBody<B> {
        TrackedBody { body, tracker: Arc::clone(&self.0), work: None }
    }
}

/// A body that records when the client reads it, and when it has no data yet.
pub(super) struct TrackedBody<B> {
    body: B,
    tracker: Arc<IdleTracker>,
    work: Option<WorkGuard>,
}

impl<B: Body + Unpin> Body for TrackedBody<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let this = &mut *self;
        let polled = Pin::new(&mut this.body).poll_frame(context);
        match &polled {
            Poll::Pending if this.work.is_none() => this.work = Some(this.tracker.start_work()),
            Poll::Pending => {}
            Poll::Ready(_) => match this.work.take() {
                Some(work) => drop(work),
                None => this.tracker.0.lock().last_activity = Instant::now(),
            },
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt as _, Full, StreamBody};

    use super::*;

    #[tokio::test]
    async fn only_work_keeps_a_silent_connection() {
        let tracker = Arc::new(IdleTracker::default());
        let is_kept = || {
            let limit = Duration::from_secs(120);
            let later = Instant::now() + 2 * limit;
            tracker.deadline(later, limit) > later
        };
        let work = tracker.start_work();
        assert!(is_kept(), "a long poll");
        // From here on the agent waits for the client.
        let mut body = work.track_body(Full::new(&b"answer"[..]));
        assert!(!is_kept());
        body.frame().await.unwrap().unwrap();
        assert!(!is_kept());
        // Here the client waits for the agent.
        let silent = futures_util::stream::pending::<Result<Frame<&[u8]>, std::io::Error>>();
        let mut log = tracker.start_work().track_body(StreamBody::new(silent));
        assert!(futures_util::FutureExt::now_or_never(log.frame()).is_none() && is_kept());
        drop(log);
        assert!(!is_kept());
    }
}
