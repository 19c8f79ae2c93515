//! Renders responses that may be large on a few blocking threads, so that they do not occupy the runtime.
//!
//! ```text
//!   reader ─► the turn of its selection ─► the turn of its route ─► a permit ─► a thread
//! ```
//!
//! So a reader waits for one reader of each other route, and of each other selection of its own route, however many these have.

use std::{collections::HashMap, sync::Arc, thread, time::Duration};

use http::StatusCode;
use parking_lot::Mutex;
use tokio::{
    sync::{AcquireError, OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};
use usher_platform::blocking;

use super::reply::ApiError;

/// Longest time that a reader waits for its turn. Then it gets status 429.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(20);

/// Decides with which others a reader waits in line.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TurnKey {
    pub(crate) route: &'static str,
    /// Hash of the path, and of the parameters that select items.
    pub(crate) selection: u64,
}

type Turn = Arc<tokio::sync::Mutex<()>>;

pub struct RenderQueue {
    /// The turn of each route, and of each of its selections.
    turns: Mutex<HashMap<(&'static str, Option<u64>), Turn>>,
    pub permits: Arc<Semaphore>,
}

impl Default for RenderQueue {
    fn default() -> Self {
        // Half of the CPUs stay free for DNS and Raft. With two permits, one slow rendering does not block all others.
        let permits = (thread::available_parallelism().map_or(1, usize::from) / 2).max(2);
        Self { turns: Mutex::default(), permits: Arc::new(Semaphore::new(permits)) }
    }
}

impl RenderQueue {
    /// Runs `render` on a blocking thread if its turn comes before `deadline`.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        key: TurnKey,
        deadline: Instant,
        render: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let Ok(Ok(permit)) = timeout_at(deadline, self.wait_for_permit(key)).await else { return Err(too_busy()) };
        // The thread holds the permit, since it goes on if the reader disconnects.
        let rendering = blocking::run(move || {
            let _permit = permit;
            render()
        });
        rendering.await.map_err(|error| ApiError::internal(format!("cannot render the response: {error}")))?
    }

    async fn wait_for_permit(&self, key: TurnKey) -> Result<OwnedSemaphorePermit, AcquireError> {
        let turn_of = |selection| Arc::clone(self.turns.lock().entry((key.route, selection)).or_default());
        let _of_selection = turn_of(Some(key.selection)).lock_owned().await;
        let _of_route = turn_of(None).lock_owned().await;
        self.permits.clone().acquire_owned().await
    }

    /// Forgets the turns without a reader.
    pub(super) fn sweep(&self) {
        self.turns.lock().retain(|_, turn| Arc::strong_count(turn) > 1);
    }
}

pub(super) fn too_busy() -> ApiError {
    ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many large responses are in progress, try again later")
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    /// The order in which readers get a permit. Each is a route and a selection.
    async fn order_of(readers: &[(&'static str, u64)]) -> Vec<(&'static str, u64)> {
        let queue = RenderQueue::default();
        queue.permits.forget_permits(queue.permits.available_permits());
        let served = Mutex::new(Vec::new());
        let readers = readers.iter().map(async |&(route, selection)| {
            let _permit = queue.wait_for_permit(TurnKey { route, selection }).await;
            served.lock().push((route, selection));
        });
        tokio::join!(biased; join_all(readers), async { queue.permits.add_permits(1) });
        queue.sweep();
        assert!(queue.turns.lock().is_empty());
        served.into_inner()
    }

    #[tokio::test]
    async fn a_reader_waits_for_only_one_of_another_route() {
        assert_eq!(order_of(&[("busy", 1), ("busy", 2), ("busy", 3), ("other", 1)]).await[1], ("other", 1));
    }

    #[tokio::test]
    async fn a_reader_waits_for_only_one_of_another_selection() {
        assert_eq!(order_of(&[("/", 1), ("/", 1), ("/", 1), ("/", 2)]).await[1], ("/", 2));
    }
}
