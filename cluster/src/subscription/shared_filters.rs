//! Results of ACL filters, shared by the subscribers that have the same key and the same permissions.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use usher_catalog::{FilteredItems, authz::ReadClass};

use super::SubscriptionKey;

/// Entries that the table may have before its first sweep.
const MIN_SWEPT: usize = 1024;

/// The classes of a subscriber's tokens. Subscribers with equal ones may read the same nodes and services.
pub(super) type ReadClasses = BTreeSet<ReadClass>;

/// The last result of each filter that a subscriber holds. Clones share them.
#[derive(Clone, Default)]
pub(super) struct SharedFilters(Arc<Mutex<FilterTable>>);

#[derive(Default)]
struct FilterTable {
    results: HashMap<(SubscriptionKey, ReadClasses), Weak<Mutex<FilteredItems>>>,
    /// Number of entries after the last sweep.
    swept: usize,
}

impl SharedFilters {
    /// The last result for this key and these classes. It is kept while any subscriber holds it.
    pub(super) fn result_of(&self, key: &SubscriptionKey, classes: ReadClasses) -> Arc<Mutex<FilteredItems>> {
        let mut table = self.0.lock();
        if table.results.len() >= (2 * table.swept).max(MIN_SWEPT) {
            table.results.retain(|_, result| result.strong_count() > 0);
            table.swept = table.results.len();
        }
        let entry = table.results.entry((key.clone(), classes)).or_default();
        let result = entry.upgrade().unwrap_or_default();
        *entry = Arc::downgrade(&result);
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_permissions_share_a_result_and_unused_ones_are_dropped() {
        let filters = SharedFilters::default();
        let result = |name: &str, class| filters.result_of(&SubscriptionKey::service(name), [class].into());
        let first = result("web", ReadClass::Rules([1; 32]));
        assert!(!Arc::ptr_eq(&first, &result("web", ReadClass::Rules([2; 32]))));
        assert!(!Arc::ptr_eq(&first, &result("db", ReadClass::Rules([1; 32]))));
        for number in 0..10 * MIN_SWEPT {
            result(&number.to_string(), ReadClass::UnknownToken);
        }
        assert!(filters.0.lock().results.len() <= MIN_SWEPT);
        assert!(Arc::ptr_eq(&first, &result("web", ReadClass::Rules([1; 32]))));
    }
}
