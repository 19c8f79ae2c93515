//! A service with its instances and their health.

use std::sync::Arc;

use usher_model::{HealthStatus, Service};

use super::{InstanceSubset, ReaderCache, ServiceInstance, instance_subset::PositionSet};
use crate::folded_name::cmp_ignore_case;

/// A service name with its instances. It has at least one.
#[derive(Clone, Debug, Default)]
pub struct ServiceEntry {
    /// All instances, ordered by node and id.
    pub instances: Vec<Arc<ServiceInstance>>,
    /// Index of the last change to any instance, its node or its health.
    pub index: u64,
    /// Index of the last change to the instances' own checks.
    pub checks_index: u64,
    /// Holds a value that one reader computed from this entry; cleared when the entry changes.
    pub reader_cache: ReaderCache,
    tag_counts: Arc<TagCounts>,
    /// Instances without a critical check.
    non_critical: PositionSet,
    /// Instances whose checks all pass.
    passing: PositionSet,
}

impl ServiceEntry {
    pub(crate) fn make_mut(this: &mut Arc<Self>) -> &mut Self {
        let entry = Arc::make_mut(this);
        entry.reader_cache = ReaderCache::new();
        entry
    }

    /// A copy without the reader cache.
    pub(crate) fn to_changeable(&self) -> Self {
        Self { reader_cache: ReaderCache::new(), ..self.clone() }
    }

    /// A service with these instances.
    pub(crate) fn from_instances(
        instances: impl IntoIterator<Item = Arc<ServiceInstance>>,
        index: u64,
        checks_index: u64,
    ) -> Self {
        let mut entry = Self { index, checks_index, ..Self::default() };
        for instance in instances {
            entry.put(instance);
        }
        entry
    }

    /// The name as its first instance spells it.
    pub fn name(&self) -> &str {
        self.instances.first().map_or("", |instance| &instance.service.name)
    }

    /// The union of all instances' tags, in order.
    pub fn tags(&self) -> impl ExactSizeIterator<Item = &str> {
        self.tag_counts.iter()
    }

    /// Instances without a critical check, neither of their own nor of their node.
    pub fn non_critical(&self) -> InstanceSubset<'_> {
        InstanceSubset::new(&self.instances, &self.non_critical)
    }

    /// The instances whose checks all pass.
    pub fn passing(&self) -> InstanceSubset<'_> {
        InstanceSubset::new(&self.instances, &self.passing)
    }

    /// The instance with that node and id.
    pub fn instance(&self, node: &str, id: &str) -> Option<&Arc<ServiceInstance>> {
        self.instances.get(self.position(node, id).ok()?)
    }

    fn position(&self, node: &str, id: &str) -> Result<usize, usize> {
        self.instances.binary_search_by(|instance| {
            cmp_ignore_case(&instance.node.name, node).then_with(|| cmp_ignore_case(&instance.service.id, id))
        })
    }

    /// Adds the instance, or replaces the one with the same node and id.
    pub(crate) fn put(&mut self, instance: Arc<ServiceInstance>) -> ServiceEntryChange {
        let status = instance.status.clone();
        let position = self.position(&instance.node.name, &instance.service.id);
        let (at, old) = match position {
            Ok(at) => (at, self.instances.get(at).cloned()),
            Err(at) => (at, None),
        };
        let name_before = (at == 0).then(|| self.name().to_owned());
        let tags_changed = self.update_tag_counts(old.as_ref().map(|old| &*old.service), Some(&instance.service));
        if old.is_some() {
            if let Some(slot) = self.instances.get_mut(at) {
                *slot = instance;
            }
        } else {
            self.instances.insert(at, instance);
            self.non_critical.shift_up(at);
            self.passing.shift_up(at);
        }
        self.non_critical.set(at, status != HealthStatus::Critical);
        self.passing.set(at, status == HealthStatus::Passing);
        let renamed = name_before.is_some_and(|before| before != self.name());
        ServiceEntryChange { old, listing_changed: tags_changed || renamed }
    }

    /// Removes the instance with that node and id.
    pub(crate) fn remove(&mut self, node: &str, id: &str) -> ServiceEntryChange {
        let Ok(at) = self.position(node, id) else { return ServiceEntryChange { old: None, listing_changed: false } };
        let name_before = (at == 0).then(|| self.name().to_owned());
        let old = self.instances.remove(at);
        self.non_critical.shift_down(at);
        self.passing.shift_down(at);
        let tags_changed = self.update_tag_counts(Some(&old.service), None);
        let renamed = name_before.is_some_and(|before| before != self.name());
        ServiceEntryChange { old: Some(old), listing_changed: tags_changed || renamed }
    }

    /// Removes the tags of `old` and adds those of `new`. Returns whether their union changed.
    fn update_tag_counts(&mut self, old: Option<&Service>, new: Option<&Service>) -> bool {
        let (old, new) = (old.map_or(&[][..], |old| &old.tags), new.map_or(&[][..], |new| &new.tags));
        if old == new {
            return false;
        }
        let tags = Arc::make_mut(&mut self.tag_counts);
        let added = tags.add(new);
        tags.remove(old) || added
    }
}

/// Effect of adding or removing an instance.
pub(crate) struct ServiceEntryChange {
    pub(crate) old: Option<Arc<ServiceInstance>>,
    /// Whether the service's display name or the union of its tags changed.
    pub(crate) listing_changed: bool,
}

/// Ignores the reader cache.
impl PartialEq for ServiceEntry {
    fn eq(&self, other: &Self) -> bool {
        self.instances == other.instances
            && self.index == other.index
            && self.checks_index == other.checks_index
            && self.tag_counts == other.tag_counts
            && self.non_critical == other.non_critical
            && self.passing == other.passing
    }
}

/// Each tag with its number of occurrences, ordered by tag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct TagCounts {
    counts: Vec<(Arc<str>, u32)>,
}

impl TagCounts {
    fn iter(&self) -> impl ExactSizeIterator<Item = &str> {
        self.counts.iter().map(|(tag, _)| &**tag)
    }

    /// Adds occurrences of `tags`. Returns whether one of them is new.
    fn add(&mut self, tags: &[String]) -> bool {
        let mut new = false;
        for tag in tags {
            match self.counts.binary_search_by(|(known, _)| (**known).cmp(tag)) {
                Ok(position) => {
                    if let Some((_, count)) = self.counts.get_mut(position) {
                        *count = count.saturating_add(1);
                    }
                }
                Err(position) => {
                    self.counts.insert(position, (Arc::from(tag.as_str()), 1));
                    new = true;
                }
            }
        }
        new
    }

    /// Removes occurrences of `tags`. Returns whether one of them is gone.
    fn remove(&mut self, tags: &[String]) -> bool {
        let mut removed = false;
        for tag in tags {
            let Ok(position) = self.counts.binary_search_by(|(known, _)| (**known).cmp(tag)) else { continue };
            let Some((_, count)) = self.counts.get_mut(position) else { continue };
            *count -= 1;
            if *count == 0 {
                self.counts.remove(position);
                removed = true;
            }
        }
        removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags(list: &[&str]) -> Vec<String> {
        list.iter().map(|&tag| tag.to_owned()).collect()
    }

    #[test]
    fn a_tag_stays_until_its_last_holder_goes() {
        let mut counts = TagCounts::default();
        assert!(counts.add(&tags(&["b", "a"])));
        assert!(!counts.add(&tags(&["b"])), "known already");
        assert_eq!(counts.iter().collect::<Vec<_>>(), ["a", "b"]);
        assert!(!counts.remove(&tags(&["b"])), "one holder is left");
        assert_eq!(counts.iter().collect::<Vec<_>>(), ["a", "b"]);
        assert!(counts.remove(&tags(&["b", "unknown"])));
        assert_eq!(counts.iter().collect::<Vec<_>>(), ["a"]);
    }
}
