//! Reaps the processes that the first process of a container inherits.

use std::future::pending;

/// Runs until it is dropped. It has to be polled on the main thread, which must have started no program but the `spared` one.
///
/// Linux gives orphans to the main thread. Only its children are reaped here, so the runtime still gets the exit statuses of
/// the programs that its other threads have started.
pub async fn reap_orphans(spared: Option<u32>) -> ! {
    #[cfg(target_os = "linux")]
    if std::process::id() == 1 {
        use tokio::signal::unix::{SignalKind, signal};
        match signal(SignalKind::child()) {
            Ok(mut exits) => loop {
                while let Some(id) = ended_child().filter(|id| Some(id.unsigned_abs()) != spared) {
                    // SAFETY: the call takes only numbers, and a null pointer in place of the status.
                    unsafe { libc::waitpid(id, std::ptr::null_mut(), libc::WNOHANG) };
                }
                exits.recv().await;
            },
            Err(error) => tracing::warn!(%error, "Cannot reap orphaned processes: run the container with --init"),
        }
    }
    #[cfg(not(target_os = "linux"))]
    let _no_orphans = spared;
    pending().await
}

/// A child of this thread that has ended. It is not reaped.
#[cfg(target_os = "linux")]
fn ended_child() -> Option<libc::pid_t> {
    let options = libc::WEXITED | libc::WNOHANG | libc::WNOWAIT | libc::__WNOTHREAD;
    // SAFETY: zeros are a valid value of the structure, and the ID in it stays zero unless the call finds a child.
    let id = unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        libc::waitid(libc::P_ALL, 0, &raw mut info, options);
        info.si_pid()
    };
    (id != 0).then_some(id)
}
