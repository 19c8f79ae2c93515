//! Limits and times that apply to all forwards.

use std::time::Duration;

/// Limits and times that apply to all forwards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardOptions {
    /// Maximum time to connect to one instance. Then the next one is tried.
    pub connect_timeout: Duration,
    /// Time without traffic after which a connection is closed; `None` for no limit.
    pub idle_timeout: Option<Duration>,
    /// Idle timeout of a UDP session.
    pub udp_idle_timeout: Duration,
    /// Time for which a new connection waits if there is no instance.
    pub wait_timeout: Duration,
    pub max_connections: usize,
    pub max_connections_each: usize,
    /// Whether connections to instances that fail or have left the name are closed.
    pub close_failed: bool,
    /// Time for which a failing instance keeps its connections although there is another one.
    pub close_failed_after: Duration,
}

impl Default for ForwardOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(3),
            idle_timeout: None,
            udp_idle_timeout: Duration::from_secs(30),
            wait_timeout: Duration::ZERO,
            max_connections: 16_384,
            max_connections_each: 8_192,
            close_failed: true,
            close_failed_after: Duration::from_secs(30),
        }
    }
}
