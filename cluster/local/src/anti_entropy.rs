//! Task of anti-entropy: runs a full sync at the start, on request (a leader was found, a push failed), when the
//! catalog has recreated this node or was restored from a snapshot, and periodically.

use std::{sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;
use usher_catalog::{TopicWatch, proposal::ClusterError};
use usher_platform::backoff::Backoff;

use super::{LocalRegistry, catalog_sync::comparison::next_full_sync_delay};

/// Delay of a server's first full sync.
const FIRST_SYNC_DELAY: Duration = Duration::from_secs(1);
/// Longest delay of a full sync after the node was recreated or the catalog restored, since all agents may do that
/// together.
const SPREAD: Duration = Duration::from_secs(1);

/// Delays of the next full sync after a failed one. A random delay of up to as much is added, to spread the agents.
const RETRIES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(15));

/// Runs until `stop`. `members` returns the number of agents, `random` numbers in 0..1.
pub async fn run(
    local: Arc<LocalRegistry>,
    members: impl Fn() -> usize,
    mut random: impl FnMut() -> f64,
    stop: CancellationToken,
) {
    let mut retries = RETRIES;
    let mut has_failed = false;
    let mut watch = local.watch_own_services();
    let mut seen = local.own_node_create_index();
    let mut restored = local.watch_restored();
    // Saved and declared registrations go to the catalog at once. A server needs a leader first, and requests a sync
    // then.
    let mut first = Some(if local.is_server() { FIRST_SYNC_DELAY } else { Duration::ZERO });
    loop {
        let pause = match first.take() {
            Some(delay) => delay,
            None if has_failed => retries.next_pause().mul_f64(1.0 + random().clamp(0.0, 1.0)),
            None => next_full_sync_delay(members(), random()),
        };
        tokio::select! {
            () = stop.cancelled() => return,
            () = local.sync.full_sync_requested() => {}
            () = async {
                tokio::select! {
                    () = wait_node_recreated(&local, &mut watch, &mut seen) => {}
                    () = restored.changed() => {}
                }
            } => {
                let spread = SPREAD.mul_f64(random().clamp(0.0, 1.0));
                if stop.run_until_cancelled(tokio::time::sleep(spread)).await.is_none() {
                    return;
                }
            }
            () = tokio::time::sleep(pause) => {}
        }
        let result = tokio::select! {
            () = stop.cancelled() => return,
            result = local.sync_full() => result,
        };
        match result {
            Ok(()) => {
                retries.reset();
                has_failed = false;
            }
            Err(ClusterError::Stopped(_)) => return,
            Err(error) => {
                has_failed = true;
                tracing::warn!(target: "agent", error = %error, "Cannot synchronise with the catalog yet");
            }
        }
    }
}

/// Waits until the catalog's entry of this node has another create index than `seen`. The node was removed because the
/// agent had left or was taken to have left, and its registrations with it. The leader knows only the node, and
/// registers nothing else. A server that was offline may have found everything in sync with the old catalog that it
/// started with.
async fn wait_node_recreated(local: &LocalRegistry, watch: &mut TopicWatch, seen: &mut Option<u64>) {
    loop {
        let created = local.own_node_create_index();
        if created.is_some() && created != *seen {
            *seen = created;
            return;
        }
        watch.changed().await;
    }
}
