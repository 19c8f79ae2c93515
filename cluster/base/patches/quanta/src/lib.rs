//! The monotonic clock. Replaces the crate of the same name that the exporter of metrics depends on.
//!
//! The original reads the processor's time stamp counter, and calibrates it in a busy loop when it is first used: 6 ms of
//! every start of an agent, and up to 200 ms on a busy host. This crate has the part of the interface that the exporter
//! uses.

pub use std::time::Instant;

/// The system's monotonic clock.
#[derive(Clone, Debug, Default)]
pub struct Clock;

impl Clock {
    /// Creates it.
    pub fn new() -> Self {
        Self
    }

    /// The current time.
    pub fn now(&self) -> Instant {
        Instant::now()
    }
}
