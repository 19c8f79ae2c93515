//! Reaps the processes that the first process of a container inherits.

use std::future::pending;

/// Runs until it is dropped. It has to be polled on the main thread, which must start no programs meanwhile.
///
/// Linux gives orphans to the main thread. Only its children are reaped here, so the runtime still gets the exit statuses of
/// the programs that its other threads have started.
pub async fn reap_orphans() -> ! {
    #[cfg(target_os = "linux")]
    if std::process::id() == 1 {
        use tokio::signal::unix::{SignalKind, signal};
        match signal(SignalKind::child()) {
            Ok(mut exits) => loop {
                // SAFETY: the call takes only numbers, and a null pointer in place of the status.
                while unsafe { libc::waitpid(-1, std::ptr::null_mut(), libc::WNOHANG | libc::__WNOTHREAD) } > 0 {}
                exits.recv().await;
            },
            Err(error) => tracing::warn!(%error, "Cannot reap orphaned processes: run the container with --init"),
        }
    }
    pending().await
}
