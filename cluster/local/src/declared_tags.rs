//! Tags that registrations have just declared, of services whose tags others may change. Pure.
//!
//! Until the catalog has them they replace its own. From then on, the agent adopts what others set there.

use std::collections::HashMap;

use parking_lot::Mutex;

/// Declared tags that the catalog does not have yet, by the folded id of the service.
#[derive(Debug, Default)]
pub(crate) struct DeclaredTags(Mutex<HashMap<String, Vec<String>>>);

impl DeclaredTags {
    /// Records the tags of changed definitions. `None` if there are none any more.
    pub(crate) fn declare(&self, changes: Vec<(String, Option<Vec<String>>)>) {
        if changes.is_empty() {
            return;
        }
        let mut pending = self.0.lock();
        for (key, tags) in changes {
            match tags {
                Some(tags) => drop(pending.insert(key, tags)),
                None => drop(pending.remove(&key)),
            }
        }
    }

    /// Whether the catalog does not have the declared tags of this service yet.
    pub(crate) fn is_pending(&self, key: &str) -> bool {
        self.0.lock().contains_key(key)
    }

    /// Records that the catalog has these tags of a service. Newer ones stay pending.
    pub(crate) fn mark_known(&self, key: &str, tags: &[String]) {
        let mut pending = self.0.lock();
        if pending.get(key).is_some_and(|declared| declared == tags) {
            pending.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_tags_stay_pending_while_older_ones_are_sent() {
        let (declared, tags) = (DeclaredTags::default(), |tag: &str| vec![tag.to_owned()]);
        declared.declare(vec![("a".to_owned(), Some(tags("old")))]);
        declared.declare(vec![("a".to_owned(), Some(tags("new")))]);
        declared.mark_known("a", &tags("old"));
        assert!(declared.is_pending("a"));
        declared.mark_known("a", &tags("new"));
        assert!(!declared.is_pending("a"));
        declared.declare(vec![("a".to_owned(), Some(tags("x"))), ("a".to_owned(), None)]);
        assert!(!declared.is_pending("a"));
    }
}
