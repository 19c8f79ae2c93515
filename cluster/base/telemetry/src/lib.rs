//! The log, the audit log and the metrics of an agent. Knows nothing of the agent.
//!
//! - [`logging`]: log lines and their destinations. [`audit`]: the audit log.
//! - [`metrics`]: the recorder of metrics, and their formats.

#![forbid(unsafe_code)]

pub mod audit;
mod flush;
pub mod logging;
pub mod metrics;
mod rotating_file;

pub use self::flush::FlushTimeout;
