//! Stops the heartbeat timer of a server without peers, which would otherwise wake up ten times a second for nothing.

use openraft::async_runtime::watch::WatchReceiver as _;

use super::{Raft, telemetry};

/// Follows the Raft configuration until Raft stops. Also counts this server's changes of state.
pub(super) async fn run(raft: Raft) {
    let mut servers = raft.server_metrics();
    let mut before = None;
    telemetry::register_metrics();
    loop {
        let (state, has_peers) = {
            let metrics = servers.borrow_and_update();
            (metrics.state, metrics.membership_config.membership().nodes().count() > 1)
        };
        if before.replace(state) != Some(state) {
            telemetry::count_state_change(state);
        }
        raft.runtime_config().tick(has_peers);
        if servers.changed().await.is_err() {
            return;
        }
    }
}
