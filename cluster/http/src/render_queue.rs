//! Runs the work for large responses on a few blocking threads. Every `GET` handler runs under it.
//!
//! ```text
//!   a handler whose path has had a large response ─┐
//!   a shared rendering of many items ──────────────┴─► the lane of its expected size ─► the route's turn ─► a thread
//! ```
//!
//! Each size has threads of its own, so a small response does not wait for a large one.

use std::{
    collections::HashMap,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread,
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::StatusCode;
use parking_lot::Mutex;
use tokio::{
    sync::{AcquireError, Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;
use usher_platform::{blocking, tasks};

use super::{
    reply::{ApiError, Reply},
    response_sizes::{ExpectedSize, RenderedBy, RequestShape, ResponseSizes},
};

/// Longest time that a reader waits for its turn. Then it gets status 429.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(20);

/// Clones share it.
#[derive(Clone, Default)]
pub struct RenderQueue(Arc<QueueState>);

#[derive(Default)]
struct QueueState {
    sizes: Mutex<ResponseSizes>,
    small: RenderLane,
    unknown: RenderLane,
    likely_large: RenderLane,
    large: RenderLane,
}

struct RenderLane {
    /// Only one reader of each route waits for a permit, so that routes take turns.
    turns: Mutex<HashMap<&'static str, Arc<tokio::sync::Mutex<()>>>>,
    permits: Arc<Semaphore>,
}

impl Default for RenderLane {
    fn default() -> Self {
        // Half of the CPUs stay free for DNS and Raft. With two permits, one slow rendering does not block all others.
        let permits = (thread::available_parallelism().map_or(1, usize::from) / 2).max(2);
        Self { turns: Mutex::default(), permits: Arc::new(Semaphore::new(permits)) }
    }
}

/// Wakes the request of a handler that was polled on another thread.
#[derive(Default)]
struct HandlerWakeup(Notify);

impl Wake for HandlerWakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl RenderQueue {
    /// Runs a handler, and records the size of its response. While that is expected to be large, the handler is polled on
    /// a blocking thread. It holds none while it waits.
    pub(crate) async fn run_handler(
        &self,
        shape: RequestShape,
        mut handler: BoxFuture<'static, Result<Reply, ApiError>>,
    ) -> Result<Reply, ApiError> {
        let reply = loop {
            let inline = poll_fn(|task| match self.large_rendering(shape) {
                Some(RenderedBy::Handler) => Poll::Ready(None),
                _ => handler.as_mut().poll(task).map(Some),
            });
            if let Some(reply) = inline.await {
                break reply?;
            }
            let wakeup = Arc::new(HandlerWakeup::default());
            let waker = Waker::from(wakeup.clone());
            let poll = move || (handler.as_mut().poll(&mut Context::from_waker(&waker)), handler);
            handler = match self.run(shape, Instant::now() + MAX_WAIT, poll).await? {
                (Poll::Ready(reply), _) => break reply?,
                (Poll::Pending, handler) => handler,
            };
            wakeup.0.notified().await;
        };
        self.0.sizes.lock().record(shape, &reply.body);
        Ok(reply)
    }

    /// Renders a large reply to a request that has changed nothing, although its method is not `GET`.
    pub async fn render_read(
        &self,
        shape: RequestShape,
        render: impl FnOnce() -> Result<Reply, ApiError> + Send + 'static,
    ) -> Result<Reply, ApiError> {
        let reply = self.run(shape, Instant::now() + MAX_WAIT, render).await??;
        self.0.sizes.lock().record(shape, &reply.body);
        Ok(Reply { is_of_read: true, ..reply })
    }

    pub(super) fn large_rendering(&self, shape: RequestShape) -> Option<RenderedBy> {
        self.0.sizes.lock().large_rendering(shape)
    }

    /// Runs `work` on a blocking thread if its turn comes before `deadline`.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        shape: RequestShape,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let failed = |error: std::io::Error| ApiError::internal(format!("cannot render the response: {error}"));
        let queue = self.clone();
        // A task of its own: the caller may be a handler that needs a permit to be polled, and must not hold another.
        let running = tasks::spawn(async move {
            let Ok(Ok(permit)) = timeout_at(deadline, queue.wait_for_permit(shape)).await else {
                return Err(too_busy());
            };
            let with_permit = move || {
                let _permit = permit;
                work()
            };
            blocking::run(with_permit).await.map_err(failed)
        });
        AbortOnDropHandle::new(running).await.map_err(|error| failed(error.into()))?
    }

    async fn wait_for_permit(&self, shape: RequestShape) -> Result<OwnedSemaphorePermit, AcquireError> {
        let predict = || self.0.sizes.lock().predict(shape);
        loop {
            let size = predict();
            let turn = self.lane(size).turns.lock().entry(shape.route).or_default().clone();
            let _turn = turn.lock().await;
            // The reader before this one may have found out the size.
            if predict() == size {
                return self.permits(size).acquire_owned().await;
            }
        }
    }

    pub fn permits(&self, size: ExpectedSize) -> Arc<Semaphore> {
        self.lane(size).permits.clone()
    }

    fn lane(&self, size: ExpectedSize) -> &RenderLane {
        match size {
            ExpectedSize::Small => &self.0.small,
            ExpectedSize::Unknown => &self.0.unknown,
            ExpectedSize::LikelyLarge => &self.0.likely_large,
            ExpectedSize::Large => &self.0.large,
        }
    }
}

pub(super) fn too_busy() -> ApiError {
    ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many large responses are in progress, try again later")
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::sync::Barrier;

    use super::*;
    use crate::{params::QueryParams, response_memory::MIN_LARGE_BYTES};

    fn shape(route: &'static str) -> RequestShape {
        RequestShape::new(route, "", &QueryParams::default(), "")
    }

    #[tokio::test]
    async fn a_route_waits_for_only_one_reader_of_another() {
        let queue = RenderQueue::default();
        let permits = queue.permits(ExpectedSize::Unknown);
        permits.forget_permits(permits.available_permits());
        let served = Mutex::new(Vec::new());
        let readers = ["busy", "busy", "busy", "other"].map(async |route| {
            let _permit = queue.wait_for_permit(shape(route)).await;
            served.lock().push(route);
        });
        tokio::join!(biased; join_all(readers), async { permits.add_permits(1) });
        assert_eq!(*served.lock(), ["busy", "other", "busy", "busy"]);
    }

    #[tokio::test]
    async fn handlers_of_large_responses_leave_the_runtime_and_hold_no_thread_while_they_wait() {
        let queue = RenderQueue::default();
        let large = || Ok(Reply::bytes("text/plain", vec![0; MIN_LARGE_BYTES]));
        assert!(queue.run_handler(shape("/"), Box::pin(async move { large() })).await.is_ok());
        let (runtime, all_waiting) = (thread::current().id(), Arc::new(Barrier::new(200)));
        let readers = (0..200).map(|_| {
            let (nested, all_waiting) = (queue.clone(), all_waiting.clone());
            let handler = async move {
                all_waiting.wait().await;
                assert_ne!(thread::current().id(), runtime);
                nested.run(shape("/"), Instant::now() + MAX_WAIT, large).await?
            };
            queue.run_handler(shape("/"), Box::pin(handler))
        });
        assert!(join_all(readers).await.iter().all(Result::is_ok));
    }
}
