//! Metrics of a forward: five series, whatever the number of its instances and clients.

use metrics::{Counter, Gauge, counter, gauge};
use parking_lot::Mutex;

use crate::Traffic;

/// The metrics of one forward.
pub(crate) struct ForwardMetrics {
    pub(crate) open: Gauge,
    /// Connections made to instances.
    pub(crate) opened: Counter,
    pub(crate) refused: Counter,
    /// Attempts to connect to an instance that failed.
    pub(crate) errors: Counter,
    bytes: Counter,
    reported: Mutex<u64>,
}

impl ForwardMetrics {
    pub(crate) fn new(listen: &str) -> Self {
        let label = || listen.to_owned();
        Self {
            open: gauge!("forward.connections", "forward" => label()),
            opened: counter!("forward.opened", "forward" => label()),
            refused: counter!("forward.refused", "forward" => label()),
            errors: counter!("forward.errors", "forward" => label()),
            bytes: counter!("forward.bytes", "forward" => label()),
            reported: Mutex::default(),
        }
    }

    /// Reports the number of open connections, and the traffic of all since the start.
    pub(crate) fn report(&self, open: u32, traffic: Traffic) {
        self.open.set(f64::from(open));
        let total = traffic.to_instance + traffic.to_client;
        let mut reported = self.reported.lock();
        self.bytes.increment(total.saturating_sub(*reported));
        *reported = total.max(*reported);
    }
}
