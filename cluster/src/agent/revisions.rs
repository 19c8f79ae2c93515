//! Proposes revisions: marker entries in the Raft log at which all servers have equal states. Runs while a subscriber
//! on this server follows them: each version of a zone for transfer is one revision.
//!
//! The leader proposes them. If only a follower has subscribers, no revision appears within [`GRACE`] after a change,
//! and the follower proposes one itself.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};
use usher_catalog::{Catalog, Topic, command::Command};
use usher_local::Proposer;
use usher_raft::Consensus;

/// Minimum time between revisions. A change that is undone within it appears in none.
const MIN_REVISION_INTERVAL: Duration = Duration::from_secs(1);
/// How long a follower waits for the leader to propose a revision.
const GRACE: Duration = Duration::from_secs(1);
/// Pause after a failed attempt.
const RETRY: Duration = Duration::from_secs(1);

/// Proposes revisions until the future is dropped.
pub(super) async fn mark_revisions(catalog: Arc<Catalog>, consensus: Consensus, proposer: Arc<dyn Proposer>) {
    let mut last = catalog.last_revision();
    if last.wait_for(Option::is_some).await.is_err() {
        return;
    }
    let [mut nodes, mut acl, mut signing, mut rules] =
        [Topic::Catalog, Topic::Acl, Topic::Signing, Topic::ServiceRules].map(|topic| catalog.watch(topic));
    let mut seen_at: Option<Instant> = None;
    loop {
        let before = *last.borrow_and_update();
        tokio::select! {
            () = nodes.changed() => {}
            () = acl.changed() => {}
            () = signing.changed() => {}
            () = rules.changed() => {}
            _wanted = last.wait_for(|last| *last == Some(0)) => {}
        }
        if let Some(seen_at) = seen_at {
            sleep_until(seen_at + MIN_REVISION_INTERVAL).await;
        }
        while consensus.status().is_leader || !is_marked_by_leader(&mut last, before).await {
            match proposer.propose(Command::mark_revision()).await {
                Ok(_) => break,
                Err(error) => tracing::debug!(%error, "cannot write a revision to the Raft log yet, retrying"),
            }
            sleep(RETRY).await;
        }
        seen_at = Some(Instant::now());
    }
}

/// Whether another server marks a revision after `before`, within [`GRACE`].
async fn is_marked_by_leader(last: &mut watch::Receiver<Option<u64>>, before: Option<u64>) -> bool {
    let marked = last.wait_for(|last| *last != before && *last != Some(0));
    timeout(GRACE, marked).await.is_ok_and(|marked| marked.is_ok())
}
