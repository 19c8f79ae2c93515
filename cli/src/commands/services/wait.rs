//! `usher services register -wait`.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use usher_client::ApiClient;
use usher_model::api::InstanceReadiness;

use crate::{
    commands::error::{CommandError, ErrorContext},
    output::progress::waiting_for,
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time that a request may take at least, also the one after the end of the wait.
pub(super) const MIN_REQUEST_TIME: Duration = Duration::from_secs(1);

/// Waits until the instance with this ID is ready, for what is left of `time` since the `start`.
pub(super) async fn until_ready(
    id: &str,
    start: Instant,
    time: Duration,
    client: &ApiClient,
) -> Result<(), CommandError> {
    let waiting = async {
        loop {
            let response = client.get(client.agent_request("/v1/agent/readiness").segment(id).with_flag("run-checks"));
            let reason = match timeout(time.saturating_sub(start.elapsed()).max(MIN_REQUEST_TIME), response).await {
                Ok(response) => match response.context_of_new_route(format!("Error waiting for service \"{id}\""))? {
                    InstanceReadiness { ready: true, .. } => return Ok(()),
                    InstanceReadiness { reason, .. } => reason,
                },
                Err(_) => "the agent does not respond, or waits for its servers".to_owned(),
            };
            if start.elapsed() >= time {
                let time = usher_syntax::duration::format(time);
                return Err(CommandError::Other(format!(
                    "Service \"{id}\" is registered, but not ready after {time}: {reason}"
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    waiting_for(&format!("service \"{id}\""), waiting).await
}
