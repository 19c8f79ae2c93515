//! Settings in `forward_config { … }`: limits and times of forwarded connections.

use usher_model::forward::ForwardOptions;

use super::super::key::{DurationNs, Reload::Now, settings};

settings! {
    /// Limits and times of forwarded connections.
    pub(crate) struct ForwardConfig {}
    connect_timeout: DurationNs => ForwardOptions.connect_timeout { reload: Now,
        help: "Connect timeout for one instance, before the next one is tried." }
    wait_timeout: DurationNs => ForwardOptions.wait_timeout { reload: Now,
        help: "How long new connections wait if there is no instance. With 0 they are refused at once." }
    idle_timeout: DurationNs => ForwardOptions.idle_timeout { default_text: "`0s`", reload: Now,
        help: "Idle timeout of a connection. 0 for no limit." }
    udp_idle_timeout: DurationNs => ForwardOptions.udp_idle_timeout { reload: Now,
        help: "Idle timeout of a UDP session." }
    close_failed: bool => ForwardOptions.close_failed { reload: Now,
        help: "Close connections to an instance that is unhealthy, or that the name does not select any more." }
    close_failed_after: DurationNs => ForwardOptions.close_failed_after { reload: Now,
        help: "How long an unhealthy instance keeps its connections if another one is available." }
    max_connections: usize => ForwardOptions.max_connections { reload: Now, min: Some(1),
        help: "Maximum number of connections of all forwards." }
    max_connections_each: usize => ForwardOptions.max_connections_each { reload: Now,
        min: Some(1),
        help: "Maximum number of connections of one forward." }
}
