//! Switches openraft's ticks off while they have nothing to do. At each tick, many times between two heartbeats,
//! openraft checks whether an election or heartbeats are due. Neither is due on a follower with a recent contact to its
//! leader, or on a leader without other servers. That is nearly all the time.

use std::time::Duration;

use openraft::{ServerState, async_runtime::watch::WatchReceiver as _};

use super::{Raft, leader_contact::LeaderContact, telemetry};

/// Pause of a leader without other servers; a configuration change ends it.
const ALONE: Duration = Duration::from_secs(3600);

/// Disables ticks on a follower that had contact with its leader less than `trusted` ago: no election can be due before
/// that time is over. Runs until Raft stops.
pub(super) async fn run(raft: Raft, contact: LeaderContact, trusted: Duration) {
    let stopped = super::wait_until_stopped(raft.clone());
    tokio::pin!(stopped);
    let mut servers = raft.server_metrics();
    let mut before = None;
    telemetry::register_metrics();
    loop {
        let (state, server_count) = {
            let metrics = servers.borrow_and_update();
            (metrics.state, metrics.membership_config.membership().nodes().count())
        };
        if before.replace(state) != Some(state) {
            telemetry::count_state_change(state);
        }
        let follows = matches!(state, ServerState::Follower | ServerState::Learner);
        let pause = contact.elapsed().filter(|_| follows).and_then(|age| trusted.checked_sub(age));
        let alone_pause = (state == ServerState::Leader && server_count == 1).then_some(ALONE);
        let pause = pause.filter(|pause| !pause.is_zero()).or(alone_pause);
        raft.runtime_config().tick(pause.is_none());
        tokio::select! {
            changed = servers.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(pause.unwrap_or(trusted)) => {}
            _ = &mut stopped => return,
        }
    }
}
