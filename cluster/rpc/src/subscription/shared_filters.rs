//! The parts of ACL filters that the subscribers to a server's own datacenter share: the permissions of the same tokens, and
//! the results for the same key and the same permissions.

use std::{
    collections::{BTreeSet, HashMap},
    hash::Hash,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use usher_catalog::{Catalog, FilteredItems, acl::Secret, authz::ReadClass};

use super::{
    SubscriptionKey,
    token_permissions::{TokenPermissions, TokenScope},
};

/// Entries that a table may have before its first sweep.
const MIN_SWEPT: usize = 1024;

/// The classes of a subscriber's tokens. Subscribers with equal ones may read the same nodes and services.
pub(super) type ReadClasses = BTreeSet<ReadClass>;

/// Each part is kept while any subscriber holds it.
#[derive(Default)]
pub struct SharedFilters {
    permissions: Mutex<WeakTable<Vec<Secret>, TokenPermissions>>,
    results: Mutex<WeakTable<(SubscriptionKey, ReadClasses), Mutex<FilteredItems>>>,
}

impl SharedFilters {
    /// The present permissions of these tokens.
    pub(super) fn permissions_of(&self, scope: TokenScope, catalog: &Catalog) -> Arc<TokenPermissions> {
        self.permissions.lock().update(scope.secrets.clone(), |held| {
            held.filter(|held| held.is_current()).unwrap_or_else(|| Arc::new(TokenPermissions::resolve(scope, catalog)))
        })
    }

    /// The last result for this key and these classes.
    pub(super) fn result_of(&self, key: &SubscriptionKey, classes: ReadClasses) -> Arc<Mutex<FilteredItems>> {
        self.results.lock().update((key.clone(), classes), Option::unwrap_or_default)
    }
}

/// Finds values that others hold.
struct WeakTable<K, V> {
    entries: HashMap<K, Weak<V>>,
    /// Number of entries after the last sweep.
    swept: usize,
}

impl<K, V> Default for WeakTable<K, V> {
    fn default() -> Self {
        Self { entries: HashMap::new(), swept: 0 }
    }
}

impl<K: Eq + Hash, V> WeakTable<K, V> {
    /// Stores and returns the value that `choose` gives for the one that is held.
    fn update(&mut self, key: K, choose: impl FnOnce(Option<Arc<V>>) -> Arc<V>) -> Arc<V> {
        if self.entries.len() >= (2 * self.swept).max(MIN_SWEPT) {
            self.entries.retain(|_, value| value.strong_count() > 0);
            self.swept = self.entries.len();
        }
        let entry = self.entries.entry(key).or_default();
        let value = choose(entry.upgrade());
        *entry = Arc::downgrade(&value);
        value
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
        assert!(filters.results.lock().entries.len() <= MIN_SWEPT);
        assert!(Arc::ptr_eq(&first, &result("web", ReadClass::Rules([1; 32]))));
    }
}
