//! Background tasks and their shutdown.
//!
//! Futures are boxed here: the runtime's code for a task is compiled anew for each type of future, and there are about
//! a hundred.

use futures_util::{FutureExt, future::BoxFuture};
use tokio::task::JoinHandle;
use tokio_util::{
    sync::CancellationToken,
    task::{TaskTracker, task_tracker::TaskTrackerWaitFuture},
};

use crate::thread_group::ThreadGroup;

/// Spawns a task that shutdown does not wait for.
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(into_task(future))
}

fn into_task<T: 'static>(future: impl Future<Output = T> + Send + 'static) -> BoxFuture<'static, T> {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return crate::simulation::pauses::pausable(future.boxed());
    }
    future.boxed()
}

/// Set of tasks that shutdown waits for. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct TaskSet {
    tracker: TaskTracker,
    threads: ThreadGroup,
}

impl TaskSet {
    /// The same set, for tasks that run on these threads.
    #[must_use]
    pub fn on(&self, threads: &ThreadGroup) -> Self {
        Self { tracker: self.tracker.clone(), threads: threads.clone() }
    }

    /// Spawns a task.
    pub fn spawn<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        match self.threads.handle() {
            Some(runtime) => self.tracker.spawn_on(into_task(future), runtime),
            None => self.tracker.spawn(into_task(future)),
        }
    }

    /// Spawns a task that is dropped when `stop` is cancelled; its result is then `None`.
    pub fn spawn_until<T: Send + 'static>(
        &self,
        stop: &CancellationToken,
        future: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<Option<T>> {
        let future: BoxFuture<'static, T> = future.boxed();
        self.spawn(stop.clone().run_until_cancelled_owned(future))
    }

    /// Closes the set, so that [`TaskSet::wait`] returns once all its tasks have ended.
    pub fn close(&self) {
        self.tracker.close();
    }

    /// Number of tasks that have not ended.
    pub fn left(&self) -> usize {
        self.tracker.len()
    }

    /// Waits until the set is closed and all its tasks have ended.
    pub fn wait(&self) -> TaskTrackerWaitFuture<'_> {
        self.tracker.wait()
    }
}
