//! Striped locks for targets: a fixed set, selected by hash.

use std::collections::BTreeSet;

use tokio::sync::{Mutex, MutexGuard};
use usher_model::FoldedName;

use crate::registrations::SyncTarget;

const LOCKS: usize = 64;

pub(super) struct TargetLocks([Mutex<()>; LOCKS]);

impl TargetLocks {
    pub(super) const fn new() -> Self {
        Self([const { Mutex::const_new(()) }; LOCKS])
    }

    pub(super) async fn lock(&self, target: &SyncTarget) -> MutexGuard<'_, ()> {
        #[expect(clippy::indexing_slicing, reason = "the position is a remainder of the number of locks")]
        self.0[position_of(target)].lock().await
    }

    /// Locks several targets, always in the same order, so that two callers cannot deadlock.
    pub(super) async fn lock_all(&self, targets: &BTreeSet<SyncTarget>) -> Vec<MutexGuard<'_, ()>> {
        let positions: BTreeSet<usize> = targets.iter().map(position_of).collect();
        let mut guards = Vec::with_capacity(positions.len());
        for lock in positions.into_iter().filter_map(|position| self.0.get(position)) {
            guards.push(lock.lock().await);
        }
        guards
    }
}

fn position_of(target: &SyncTarget) -> usize {
    let key = match target {
        SyncTarget::Node => FoldedName::default(),
        SyncTarget::Service(id) => id.folded(),
        SyncTarget::Check(id) => id.folded(),
    };
    crc32fast::hash(key.as_bytes()) as usize % LOCKS
}
