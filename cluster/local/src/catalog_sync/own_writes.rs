//! Log indexes of this agent's writes to the catalog, so that anti-entropy never compares against a stale cache
//! (read-your-writes). Pure.
//!
//! Each target is tracked separately: a push of one target does not wait until a copy of the catalog, which may be
//! large, has the writes of another.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use usher_model::Service;

use crate::registrations::SyncTarget;

/// Targets tracked separately. Above this limit, all targets wait for the most recent write.
const MAX_TARGETS: usize = 4096;

/// Last writes that this agent's copy of the catalog may not have yet.
#[derive(Debug, Default)]
pub(super) struct OwnWrites(Mutex<WriteIndexes>);

#[derive(Debug, Default)]
struct WriteIndexes {
    /// The last write, whether or not the copy has it.
    highest: u64,
    of_all: Option<u64>,
    of_each: HashMap<SyncTarget, TargetWrite>,
}

#[derive(Debug, Default)]
struct TargetWrite {
    index: u64,
    /// The version that the catalog has accepted last, if the target is a service.
    service: Option<Arc<Service>>,
}

impl OwnWrites {
    /// Records a write of these targets at log index `index`.
    pub(super) fn record_write<'a>(&self, targets: impl IntoIterator<Item = &'a SyncTarget>, index: u64) {
        let mut writes = self.0.lock();
        writes.highest = writes.highest.max(index);
        for target in targets {
            let last = writes.of_each.entry(target.clone()).or_default();
            last.index = index.max(last.index);
        }
        if writes.of_each.len() > MAX_TARGETS {
            writes.of_all = writes.last();
            writes.of_each.clear();
        }
    }

    /// Records the version of a service that the last write of `target` has left in the catalog.
    pub(super) fn record_service(&self, target: &SyncTarget, service: Arc<Service>) {
        if let Some(write) = self.0.lock().of_each.get_mut(target) {
            write.service = Some(service);
        }
    }

    /// The services that were written after log index `index`, in the version that the catalog has accepted.
    pub(super) fn services_after(&self, index: u64) -> Vec<Arc<Service>> {
        let writes = self.0.lock();
        writes.of_each.values().filter(|write| write.index > index).filter_map(|write| write.service.clone()).collect()
    }

    /// Index of the last write of these targets that the copy may not have yet.
    pub(super) fn last_of<'a>(&self, targets: impl IntoIterator<Item = &'a SyncTarget>) -> Option<u64> {
        let writes = self.0.lock();
        targets.into_iter().filter_map(|target| Some(writes.of_each.get(target)?.index)).max().max(writes.of_all)
    }

    /// Index of the last write of all targets that the copy may not have yet.
    pub(super) fn last(&self) -> Option<u64> {
        self.0.lock().last()
    }

    /// Index of the last write, whether or not the copy has it.
    pub(super) fn highest(&self) -> u64 {
        self.0.lock().highest
    }

    /// Records that the copy of the catalog has everything up to `index`.
    pub(super) fn mark_visible(&self, index: u64) {
        let mut writes = self.0.lock();
        writes.of_each.retain(|_, last| last.index > index);
        writes.of_all = writes.of_all.filter(|last| *last > index);
    }
}

impl WriteIndexes {
    fn last(&self) -> Option<u64> {
        self.of_each.values().map(|write| write.index).max().max(self.of_all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn visible_writes_are_not_awaited() {
        let (writes, [a, b]) = (OwnWrites::default(), ["a", "b"].map(|id| SyncTarget::Service(id.into())));
        writes.record_write([&a], 7);
        writes.record_write([&a, &b], 5);
        assert_eq!((writes.last_of([&b]), writes.last_of([&a, &b])), (Some(5), Some(7)));
        writes.mark_visible(5);
        assert_eq!((writes.last_of([&b]), writes.last()), (None, Some(7)));
    }

    #[test]
    fn it_does_not_grow_without_end() {
        let writes = OwnWrites::default();
        for index in 1..=2 * MAX_TARGETS as u64 {
            writes.record_write([&SyncTarget::Service(index.to_string().into())], index);
            assert!(writes.0.lock().of_each.len() <= MAX_TARGETS);
        }
        assert!(writes.last_of([&SyncTarget::Node]) > Some(MAX_TARGETS as u64));
        writes.mark_visible(2 * MAX_TARGETS as u64);
        assert_eq!(writes.last(), None);
    }
}
