//! The choice of the server that a client agent calls.

use std::net::SocketAddr;

use futures_util::stream::BoxStream;

/// The servers a client agent knows.
pub trait ServerSelector: Send + Sync + 'static {
    /// The server for the next call; `None` while none is known.
    fn pick(&self) -> Option<SocketAddr>;

    /// Whether gossip has any server as alive.
    fn has_alive(&self) -> bool;

    /// Number of agents that may call these servers.
    fn agent_count(&self) -> usize;

    /// Reports that a server did not respond, so that others are preferred.
    fn notify_failed(&self, server: SocketAddr);

    /// A random server, whenever it is time to spread the load again.
    fn draw_next(&self) -> Option<SocketAddr>;

    /// Selects a server that is known to work.
    fn prefer(&self, server: SocketAddr);

    /// The servers that are alive: the current list, then each changed one.
    fn watch_alive(&self) -> BoxStream<'static, Vec<SocketAddr>>;
}
