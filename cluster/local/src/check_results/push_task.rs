//! Task that sends check results to the catalog: those that are due go together, one batch at a time.
//!
//! While there is no leader it retries. Results that change meanwhile are sent with their latest state.

use std::{sync::Arc, time::Duration};

use futures_util::future::OptionFuture;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use usher_catalog::proposal::ClusterError;
use usher_platform::backoff::Backoff;

use crate::LocalRegistry;

/// Checks per batch.
const MAX_BATCH: usize = 256;
/// Pauses after failed batches.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// Runs until `stop`.
pub async fn run(local: Arc<LocalRegistry>, stop: CancellationToken) {
    let unsent = &local.unsent_results;
    let mut pauses = PAUSES;
    let mut has_failed = false;
    loop {
        let next_due = unsent.queue.lock().next_due();
        tokio::select! {
            () = stop.cancelled() => return,
            () = unsent.added.notified() => {}
            Some(()) = OptionFuture::from(next_due.map(sleep_until)) => {}
        }
        let keys = unsent.queue.lock().take(Instant::now(), MAX_BATCH);
        if keys.is_empty() {
            continue;
        }
        let pushed = tokio::select! {
            () = stop.cancelled() => return,
            pushed = local.sync.push_results(&keys) => pushed,
        };
        match pushed {
            Ok(()) => {
                pauses.reset();
                has_failed = false;
            }
            Err(ClusterError::Stopped(_)) => return,
            Err(error) => {
                // Only the first failure is logged. The others would fill the log for as long as there is no leader.
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!(target: "agent", %error, checks = keys.len(), "Check results will be synchronised later");
                }
                unsent.queue.lock().retry(keys, Instant::now() + pauses.next_pause());
            }
        }
    }
}
