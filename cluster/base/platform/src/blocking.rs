//! Blocking work, such as file access, off the async threads.

use std::io;

/// Runs `work` on tokio's pool of blocking threads. An error means that it panicked or that the runtime shuts down.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    // In a simulation, another thread would make the order of events depend on the machine.
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return Ok(work());
    }
    // Boxed for the same reason as the futures in [`crate::tasks`].
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}
