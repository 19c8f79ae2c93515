//! Past versions of the catalog, for the changes that Eureka's clients ask for.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use usher_catalog::{CatalogState, authz::ReadClass, virtual_node::VirtualNode};

use crate::index::EurekaIndex;

/// Minimum time a change stays in the delta. Clients poll every 30 seconds, and read the full list if they missed a
/// change.
const DELTA_WINDOW: Duration = Duration::from_secs(180);
/// Sets of permissions whose status counts are kept.
const MAX_COUNTED_CLASSES: usize = 32;

/// Past versions of the catalog, as the base for deltas. Nothing is kept until Eureka's API is used.
#[derive(Default)]
pub struct EurekaDeltas {
    past: Mutex<Option<PastStates>>,
    counts: Mutex<HashMap<ReadClass, StatusCounts>>,
    /// Locked while it is updated, so only blocking threads may wait for it.
    pub(crate) index: Mutex<EurekaIndex>,
}

/// The number of instances with each status in a version of the catalog. The default is that of an empty catalog.
#[derive(Clone, Default)]
pub(crate) struct StatusCounts {
    pub(crate) state: Arc<CatalogState>,
    pub(crate) by_status: BTreeMap<&'static str, usize>,
}

struct PastStates {
    /// `None` until this server has seen a whole window.
    older: Option<Arc<CatalogState>>,
    newer: Arc<CatalogState>,
    since: Instant,
}

/// The version of the catalog with which a delta begins.
pub(crate) struct DeltaBase {
    pub(crate) state: Arc<CatalogState>,
    /// Whether it is at least [`DELTA_WINDOW`] old. Otherwise a client may lack earlier changes.
    pub(crate) covers_window: bool,
}

impl EurekaDeltas {
    /// Keeps the base current on a server that no client asks, since clients may fail over to it.
    pub fn observe(&self, state: &Arc<CatalogState>, now: Instant) {
        let has_index = self.index.try_lock().is_none_or(|index| index.state.applied_index() > 0);
        let is_used =
            has_index || self.past.lock().is_some() || state.node_entry(VirtualNode::EUREKA.name()).is_found();
        if is_used {
            self.base(state, now);
        }
    }

    /// The base for a delta to `state`.
    pub(crate) fn base(&self, state: &Arc<CatalogState>, now: Instant) -> DeltaBase {
        let mut kept = self.past.lock();
        let kept = kept.get_or_insert_with(|| PastStates { older: None, newer: state.clone(), since: now });
        if now.saturating_duration_since(kept.since) >= DELTA_WINDOW {
            let oldest_index = kept.older.insert(std::mem::replace(&mut kept.newer, state.clone())).applied_index();
            kept.since = now;
            // Counts and an index that nobody asks for would keep their version of the catalog in memory.
            self.counts.lock().retain(|_, counts| counts.state.applied_index() >= oldest_index);
            if let Some(mut index) = self.index.try_lock()
                && index.state.applied_index() < oldest_index
            {
                *index = EurekaIndex::default();
            }
        }
        DeltaBase { state: kept.older.as_ref().unwrap_or(&kept.newer).clone(), covers_window: kept.older.is_some() }
    }

    /// The counts that were kept last for readers of this class.
    pub(crate) fn last_counts(&self, class: ReadClass) -> StatusCounts {
        self.counts.lock().get(&class).cloned().unwrap_or_default()
    }

    pub(crate) fn keep_counts(&self, class: ReadClass, counts: StatusCounts) {
        let mut all = self.counts.lock();
        if all.len() < MAX_COUNTED_CLASSES || all.contains_key(&class) {
            all.insert(class, counts);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_states_are_kept() {
        let (recent, start) = (EurekaDeltas::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let states: Vec<_> = (1..=4).map(|_| Arc::new(CatalogState::default())).collect();
        assert!(!recent.base(&states[0], start).covers_window);
        for (state, seconds, expected) in [(1, 100, 0), (2, 180, 0), (3, 359, 0), (3, 360, 2)] {
            let before = recent.base(&states[state], at(seconds));
            assert_eq!(before.covers_window, seconds >= 180);
            assert!(Arc::ptr_eq(&before.state, &states[expected]), "after {seconds} s");
        }
    }
}
