//! Differences between versions of a zone: removed and added records.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::records::SortedRecords;

/// Removed and added records, in wire format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ZoneDiff {
    pub(super) removed: Arc<[u8]>,
    pub(super) added: Arc<[u8]>,
}

impl ZoneDiff {
    pub(super) fn bytes(&self) -> usize {
        self.removed.len() + self.added.len()
    }
}

/// Removed (-1) and added (+1) records. A record that was removed and added again cancels out.
#[derive(Default)]
pub(super) struct RecordDiff {
    net: BTreeMap<Vec<u8>, i32>,
    /// Whether changes are recorded. The first version needs none.
    pub(super) is_recorded: bool,
}

impl RecordDiff {
    /// Whether a record was added or removed.
    pub(super) fn has_changes(&self) -> bool {
        self.net.values().any(|count| *count != 0)
    }

    pub(super) fn add(&mut self, before: &SortedRecords, after: &SortedRecords) {
        if !self.is_recorded || before == after {
            return;
        }
        let [old, new] = [before, after].map(|records| records.iter().collect::<BTreeSet<_>>());
        for record in old.difference(&new) {
            *self.net.entry(record.to_vec()).or_default() -= 1;
        }
        for record in new.difference(&old) {
            *self.net.entry(record.to_vec()).or_default() += 1;
        }
    }

    pub(super) fn into_diff(self) -> ZoneDiff {
        let records_with = |sign: i32| -> Arc<[u8]> {
            let records = self.net.iter().filter(|(_, count)| count.signum() == sign);
            records.flat_map(|(record, _)| record.iter().copied()).collect()
        };
        ZoneDiff { removed: records_with(-1), added: records_with(1) }
    }
}
