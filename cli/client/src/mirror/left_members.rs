//! Forgets members that left Consul and continue in Usher.
//!
//! Once a minute Consul's leader deletes the nodes of members that left from the catalog. It would also delete the copy
//! of a host that has moved. So such members are forgotten at once, before the host is copied.

use std::time::Duration;

use tokio::time::sleep;

use super::sync_status::PartReporter;
use crate::{ApiClient, ClientError};

/// Poll interval. It is shorter than the time in which a moved host starts again.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Serf's number for the status `left`.
const LEFT: i64 = 3;

/// Makes Consul forget members that left, until it is dropped.
pub(super) async fn prune_left_members(consul: &ApiClient, part: PartReporter<'_>) {
    loop {
        let problem = once(consul).await.err().map(|error| error.to_string());
        part.set_in_sync(0, 0, problem);
        sleep(POLL_INTERVAL).await;
    }
}

async fn once(consul: &ApiClient) -> Result<(), ClientError> {
    let members = consul.members().await?;
    for member in members.iter().filter(|member| member.status == LEFT) {
        let request = consul.agent_request("/v1/agent/force-leave").segment(&member.name);
        consul.put(request.with_flag("prune"), None).await?;
    }
    Ok(())
}
