//! Tells when the host's interfaces may have changed, so that an idle agent does not list them.

use std::time::Duration;

use super::NetlinkEvents;
use crate::ticks::sleep_to_tick;

/// Interval of the polls on a system that sends no events.
const POLL_INTERVAL: Duration = Duration::from_secs(4);
/// Time for which events are gathered. A change has several steps, and on a host of containers there are many.
const GATHERING_TIME: Duration = Duration::from_secs(1);

/// A subscription to the changes of links and addresses.
pub struct InterfaceChanges(Option<NetlinkEvents>);

impl InterfaceChanges {
    /// Must be called within a runtime, and before the interfaces are listed.
    pub fn subscribe() -> Self {
        Self(NetlinkEvents::of_interfaces())
    }

    /// Resolves when there may have been a change since the last call.
    pub async fn next(&mut self) {
        let Some(events) = &self.0 else { return sleep_to_tick(POLL_INTERVAL).await };
        if let Err(error) = events.wait(GATHERING_TIME).await {
            tracing::warn!(target: "agent", %error, "Cannot read the changes of interfaces, polling instead");
            self.0 = None;
        }
    }
}
