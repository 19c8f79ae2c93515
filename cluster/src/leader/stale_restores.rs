//! Abandons a restore that does not progress: its staged records take memory on every server.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::LeaderContext;
use usher_catalog::{command::Command, restore::RestoreStep};

/// Interval at which the progress is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Time without progress after which a restore is abandoned. A client gives up long before.
const GIVEN_UP: Duration = Duration::from_secs(120);

/// Abandons stale restores until it is dropped.
pub(super) async fn abandon_stale_restores(context: &LeaderContext) {
    let mut observed = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        let progress = context.node.catalog.load().restore_progress();
        let (previous, since) = *observed.get_or_insert((progress, Instant::now()));
        if progress != previous {
            observed = None;
            continue;
        }
        let Some(stuck) = progress.filter(|_| since.elapsed() >= GIVEN_UP) else { continue };
        tracing::warn!(target: "agent.server", pieces = stuck.pieces, "Aborted an unfinished restore of a snapshot");
        let command = Command::Restore(RestoreStep::Abandon { restore: stuck.restore });
        if let Err(error) = context.proposer.propose(command).await {
            tracing::warn!(target: "agent.server", %error, "cannot abort an unfinished restore yet, retrying");
        }
    }
}
