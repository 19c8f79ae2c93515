//! The service manager: running under it, the sockets that it keeps during a restart, the state of other services, and the
//! system log.

#[cfg(not(linux))]
mod fallback;
mod states;
#[cfg(unix)]
mod unix;

#[cfg(not(linux))]
pub use self::fallback::{is_journal, is_run_by_systemd, socket_store, take_handover};
pub use self::states::{ManagerHandover, OwnState, ServiceStatus};
#[cfg(unix)]
pub use self::unix::{SyslogSocket, run};

cfg_select! {
    linux => {
        mod systemd;
        pub use self::systemd::{is_journal, is_run_by_systemd, notify, socket_store, status_of, take_handover};
    }
    unix => {
        mod launchd;
        pub use self::launchd::{notify, status_of};
    }
    windows => {
        mod windows;
        pub use self::windows::{SyslogSocket, notify, run, status_of};
    }
}
