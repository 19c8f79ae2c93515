//! The states of this service and of others.

/// What the agent tells its service manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnState {
    Ready,
    Reloading,
    Stopping,
}

/// What the service manager tells of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceStatus {
    /// `None` if the manager cannot tell.
    pub is_running: Option<bool>,
    /// The state in the manager's words.
    pub text: String,
}
