//! Past versions of the catalog, for the changes that Eureka's clients ask for.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use usher_catalog::{CatalogState, authz::ReadClass};

/// Minimum time a change stays in the delta. Clients poll every 30 seconds, and read the full list if they missed a
/// change.
const DELTA_WINDOW: Duration = Duration::from_secs(180);
/// Sets of permissions whose status counts are kept.
const MAX_COUNTED_CLASSES: usize = 32;

/// Past versions of the catalog, as the base for deltas. Nothing is kept until a client asks for a delta.
#[derive(Default)]
pub struct EurekaDeltas {
    past: Mutex<Option<PastStates>>,
    counts: Mutex<HashMap<ReadClass, StatusCounts>>,
}

/// The number of instances with each status in a version of the catalog. The default is that of an empty catalog.
#[derive(Clone, Default)]
pub(crate) struct StatusCounts {
    pub(crate) state: Arc<CatalogState>,
    pub(crate) by_status: BTreeMap<String, usize>,
}

struct PastStates {
    older: Arc<CatalogState>,
    newer: Arc<CatalogState>,
    since: Instant,
}

impl EurekaDeltas {
    /// Returns the catalog of at least [`DELTA_WINDOW`] ago, or of the first call if that is more recent. `None` on the first
    /// call.
    pub(crate) fn state_before(&self, state: &Arc<CatalogState>, now: Instant) -> Option<Arc<CatalogState>> {
        let mut kept = self.past.lock();
        let Some(kept) = &mut *kept else {
            *kept = Some(PastStates { older: state.clone(), newer: state.clone(), since: now });
            return None;
        };
        if now.saturating_duration_since(kept.since) >= DELTA_WINDOW {
            kept.older = std::mem::replace(&mut kept.newer, state.clone());
            kept.since = now;
            // Counts that nobody asks for would keep their version of the catalog in memory.
            self.counts.lock().retain(|_, counts| counts.state.applied_index() >= kept.older.applied_index());
        }
        Some(kept.older.clone())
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
        assert!(recent.state_before(&states[0], start).is_none());
        for (state, seconds, expected) in [(1, 100, 0), (2, 180, 0), (3, 359, 0), (3, 360, 2)] {
            let before = recent.state_before(&states[state], at(seconds)).unwrap();
            assert!(Arc::ptr_eq(&before, &states[expected]), "after {seconds} s");
        }
    }
}
