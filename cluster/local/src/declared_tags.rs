//! Tags that registrations have just declared, of services whose tags others may change. Pure.
//!
//! Until the catalog has them they replace its own. From then on, the agent adopts what others set there.

use std::collections::HashMap;

use parking_lot::Mutex;
use usher_model::ServiceId;

/// Declared tags that the catalog does not have yet, by the id of the service.
#[derive(Debug, Default)]
pub(crate) struct DeclaredTags(Mutex<HashMap<ServiceId, Vec<String>>>);

impl DeclaredTags {
    /// Records the tags of changed definitions. `None` if there are none any more.
    pub(crate) fn declare(&self, changes: Vec<(ServiceId, Option<Vec<String>>)>) {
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
    pub(crate) fn is_pending(&self, key: &ServiceId) -> bool {
        self.0.lock().contains_key(key)
    }

    /// Records that the catalog has these tags of a service. Newer ones stay pending.
    pub(crate) fn mark_known(&self, key: &ServiceId, tags: &[String]) {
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
        declared.declare(vec![("a".into(), Some(tags("old")))]);
        declared.declare(vec![("a".into(), Some(tags("new")))]);
        declared.mark_known(&"a".into(), &tags("old"));
        assert!(declared.is_pending(&"a".into()));
        declared.mark_known(&"a".into(), &tags("new"));
        assert!(!declared.is_pending(&"a".into()));
        declared.declare(vec![("a".into(), Some(tags("x"))), ("a".into(), None)]);
        assert!(!declared.is_pending(&"a".into()));
    }
}
