//! The log of one server's failures, at a bounded rate.

use std::{fmt::Display, net::SocketAddr};

use usher_net::dns::upstream::LogThrottle;

pub(super) struct FailureLog {
    message: &'static str,
    server: SocketAddr,
    throttle: LogThrottle,
}

impl FailureLog {
    pub(super) fn new(message: &'static str, server: SocketAddr) -> Self {
        Self { message, server, throttle: LogThrottle::default() }
    }

    pub(super) fn report(&self, reason: impl Display) {
        if let Some(omitted) = self.throttle.admit() {
            tracing::warn!(target: "agent.relay", server = %self.server, %reason, omitted, "{}", self.message);
        }
    }
}
