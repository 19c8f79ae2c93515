//! `os_service`: asks the system's service manager. A service that runs passes, and a manager that cannot tell warns.

use async_trait::async_trait;
use tokio::time::timeout_at;
use usher_net::{dial::TimeLimit, error_text};
use usher_platform::service::{ServiceStatus, status_of};

use super::{CheckOutcome, ProbeRunner, critical, error_outcome, passing, warning};

/// A check of the service with this name.
pub(super) struct OsServiceProbe(pub(super) Box<str>);

#[async_trait]
impl ProbeRunner for OsServiceProbe {
    async fn run(&self, limit: TimeLimit) -> CheckOutcome {
        match timeout_at(limit.deadline, status_of(&self.0)).await {
            Ok(Ok(ServiceStatus { is_running: Some(true), text })) => passing(text),
            Ok(Ok(ServiceStatus { is_running: Some(false), text })) => critical(text),
            Ok(Ok(ServiceStatus { is_running: None, text })) => warning(text),
            Ok(Err(error)) => {
                error_outcome(format!("cannot ask the service manager: {}", error_text::io_error(&error)), &error)
            }
            Err(_) => critical(format!("Timed out ({}) running check", usher_syntax::duration::format(limit.timeout))),
        }
    }
}
