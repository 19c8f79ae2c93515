//! Listeners that have stopped serving while the agent runs. `usher status` reports them.

use std::{collections::BTreeSet, fmt::Display, net::SocketAddr};

use parking_lot::Mutex;

/// A description of each listener that has failed. A listener does not recover before the agent restarts.
#[derive(Debug, Default)]
pub(super) struct FailedListeners(Mutex<BTreeSet<String>>);

impl FailedListeners {
    /// Records and logs the failure of a listener.
    pub(super) fn report(&self, protocol: &str, address: SocketAddr, reason: &dyn Display) {
        tracing::error!(protocol, %address, %reason, "a DNS listener has failed, restart the agent");
        self.0.lock().insert(format!("{protocol} {address}: {reason}"));
    }

    pub(super) fn descriptions(&self) -> Vec<String> {
        self.0.lock().iter().cloned().collect()
    }
}
