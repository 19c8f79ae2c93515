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
pub use self::fallback::{is_journal, is_run_by_systemd, socket_store, take_handover};
#[cfg(all(unix, not(linux)))]
pub use self::launchd::{notify, status_of};
pub use self::states::{ManagerHandover, OwnState, ServiceStatus};
#[cfg(linux)]
pub use self::systemd::{is_journal, is_run_by_systemd, notify, socket_store, status_of, take_handover};
#[cfg(unix)]
pub use self::unix::{SyslogSocket, run};
#[cfg(windows)]
pub use self::windows::{SyslogSocket, notify, run, status_of};
