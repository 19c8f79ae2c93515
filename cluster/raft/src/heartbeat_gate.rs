//! Runs the heartbeat timer, and observes the delays of heartbeats, only on a server with peers. Any other would wake up ten
//! times a second for nothing.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::{sync::watch, time::sleep};

use super::{
    Raft, RaftMetrics, ServerState,
    election_pace::{ElectionPace, TermContact},
    telemetry,
};

/// Follows the Raft configuration until Raft stops. Also counts this server's changes of state, and publishes whether it
/// `leads`: a follower's metrics change with each message, which must not wake the tasks of other threads.
pub(super) async fn run(raft: Raft, pace: ElectionPace, leads: watch::Sender<bool>) {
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
            leads.send_replace(state == ServerState::Leader);
        }
        raft.runtime_config().tick(has_peers);
        if !has_peers {
            pace.stop_observing();
        }
        tokio::select! {
            changed = servers.changed() => if changed.is_err() { return },
            () = observe_contacts(&raft, &pace), if has_peers => {}
        }
    }
}

async fn observe_contacts(raft: &Raft, pace: &ElectionPace) {
    let interval = Duration::from_millis(raft.config().heartbeat_interval);
    let mut metrics = raft.metrics();
    loop {
        let contact = last_contact(&metrics.borrow_and_update());
        pace.observe(contact, interval);
        sleep(interval).await;
    }
}

fn last_contact(metrics: &RaftMetrics) -> Option<TermContact> {
    let time = metrics.last_leader_contact.or(metrics.last_quorum_acked)?;
    Some((metrics.current_term, time.into_inner()))
}
