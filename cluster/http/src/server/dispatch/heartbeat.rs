//! Bounds the wait of a heartbeat in an outage. A client whose heartbeats time out sends them up to ten times less often, and
//! so loses its lease after the outage. A quick error does not slow it.

use std::time::Duration;

use http::StatusCode;
use usher_catalog::Catalog;

use crate::reply::{ApiError, Reply};

/// Clients give a heartbeat as long as their interval, which is at least a second.
const MAX_WAIT: Duration = Duration::from_millis(400);

/// Waits for a renewal while the agent has a leader. Afterwards the renewal goes on without its client.
pub(crate) async fn respond_in_time(
    catalog: &Catalog,
    renewal: impl Future<Output = Result<Reply, ApiError>> + Send + 'static,
) -> Result<Reply, ApiError> {
    let mut renewal = usher_platform::tasks::spawn(renewal);
    loop {
        if let Ok(ended) = tokio::time::timeout(MAX_WAIT, &mut renewal).await {
            return ended.map_err(ApiError::failed)?;
        }
        if !catalog.freshness().is_current() {
            return Err(ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "No cluster leader is reachable to renew the lease",
            ));
        }
    }
}
