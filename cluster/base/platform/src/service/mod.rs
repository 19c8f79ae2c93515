//! The service manager: running under it, the sockets that it keeps during a restart, the state of other services, and the
//! system log.

#[cfg(not(linux))]
mod fallback;
#[cfg(all(unix, not(linux)))]
mod launchd;
mod states;
#[cfg(linux)]
mod systemd;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(not(linux))]
pub use self::fallback::socket_store;
#[cfg(all(unix, not(linux)))]
pub use self::launchd::{notify, status_of};
pub use self::states::{OwnState, ServiceStatus};
#[cfg(linux)]
pub use self::systemd::{notify, socket_store, status_of};
#[cfg(unix)]
pub use self::unix::{SyslogSocket, run};
#[cfg(windows)]
pub use self::windows::{SyslogSocket, notify, run, status_of};

/// Whether systemd runs this process. It may keep its sockets, and passes them only to a process that it starts itself.
pub fn is_run_by_systemd() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}
