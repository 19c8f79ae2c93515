//! The states of this service and of others.

use std::time::Duration;

use socket2::Socket;

/// The sockets and settings that the service manager passes to a process that it starts.
#[derive(Debug, Default)]
pub struct ManagerHandover {
    /// The sockets that the previous process has left, each with its name.
    pub sockets: Vec<(String, Socket)>,
    /// Time without [`OwnState::Responsive`] after which the manager kills the process.
    pub watchdog_timeout: Option<Duration>,
}

/// A notification to the service manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnState {
    Ready,
    Responsive,
    /// The process will be [`Self::Responsive`] within each such time.
    Watched(Duration),
    Reloading,
    Stopping,
}

/// The state of a service, according to the service manager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceStatus {
    /// `None` if the manager cannot tell.
    pub is_running: Option<bool>,
    /// The state in the manager's words.
    pub text: String,
}
