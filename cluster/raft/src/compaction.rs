//! Log compaction by size: openraft counts entries, this counts bytes.
//!
//! Ten thousand entries kept before a snapshot are three megabytes of registrations, but could be gigabytes of large
//! values. When the entries appended exceed the limit, a snapshot is taken early, and only half the limit's bytes of
//! entries before it are kept. The same happens on a full disk, but then no entries before the snapshot are kept, and
//! followers that lag get the snapshot.

use std::sync::Arc;

use super::{Raft, shared_log::SharedLog};

/// Bytes of entries between snapshots, for a log on disk.
pub(super) const MAX_DISK_LOG_BYTES: u64 = 64 * 1024 * 1024;
/// Bytes of entries between snapshots, for a log in memory, where it counts towards the process's size.
pub(super) const MAX_MEMORY_LOG_BYTES: u64 = 8 * 1024 * 1024;

/// Compacts the log until Raft stops.
pub(super) async fn run(raft: Raft, log: Arc<SharedLog>) {
    let stopped = super::wait_until_stopped(raft.clone());
    tokio::pin!(stopped);
    let mut space = log.disk.space.subscribe();
    loop {
        tokio::select! {
            () = log.growth.oversized() => {}
            () = space.next() => if log.disk.space.shortage().is_none() { continue },
            _ = &mut stopped => return,
        }
        if compact(&raft, &log).await.is_none() {
            return;
        }
    }
}

/// Takes a snapshot and purges excess entries before it; `None` if Raft has stopped.
async fn compact(raft: &Raft, log: &SharedLog) -> Option<()> {
    super::take_snapshot(raft).await?;
    let snapshot = super::latest_metrics(&mut raft.metrics()).snapshot?;
    let excess = match log.disk.space.shortage() {
        Some(_) => Some(snapshot.index),
        None => log.excess_index(),
    };
    if let Some(excess) = excess {
        raft.trigger().purge_log(excess.min(snapshot.index)).await.ok()?;
    }
    Some(())
}
