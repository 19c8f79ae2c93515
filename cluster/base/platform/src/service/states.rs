//! The states of this service and of others.

/// A notification to the service manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnState {
    Ready,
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
