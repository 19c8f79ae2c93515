//! Finds the instances of a service by their DNS-SD labels, and decides between instances with the same label. Pure.

use super::{
    instance_labels::{InstanceLabel, InstanceLabels, folded_key},
    rendered_service::{KeyedLocation, RenderedInstance, RenderedService},
};

/// An instance with its labels.
type LabelledInstance<'s> = (RenderedInstance<'s>, &'s InstanceLabels);

impl RenderedService {
    /// The instances that have the label `name`, in the catalog's order.
    pub(super) fn instances_named<'s>(&'s self, name: &[u8]) -> impl Iterator<Item = LabelledInstance<'s>> {
        self.instances_with_key(folded_key(name)).filter(|(_, labels)| labels.has(name))
    }

    /// The label that answers have for an instance, after its length byte; `None` if it stands for another instance.
    pub(super) fn shown_label(&self, instance: RenderedInstance<'_>) -> Option<&[u8]> {
        let own = self.preferred_label(self.dns_sd_labels(instance.location)?);
        let rivals = self.instances_with_key(own.key).filter(|(_, labels)| self.preferred_label(labels).is(own.text()));
        // Of equal labels, one that may be returned is shown.
        let (first, _) = rivals.min_by_key(|(rival, _)| rival.is_critical)?;
        (first.location == instance.location && !own.text().is_empty()).then_some(&own.wire)
    }

    /// The ID, unless several instances have it.
    fn preferred_label<'l>(&self, labels: &'l InstanceLabels) -> &'l InstanceLabel {
        let mut with_id = self.instances_with_key(labels.id.key).filter(|(_, other)| other.id.is(labels.id.text()));
        if with_id.nth(1).is_none() { &labels.id } else { &labels.with_node }
    }

    fn instances_with_key(&self, wanted: u32) -> impl Iterator<Item = LabelledInstance<'_>> {
        let sorted: &[KeyedLocation] = self.dns_sd_keys();
        let first = sorted.partition_point(|(key, _)| *key < wanted);
        let with_key = sorted.iter().skip(first).take_while(move |(key, _)| *key == wanted);
        with_key.filter_map(|&(_, location)| self.get(location).zip(self.dns_sd_labels(location)))
    }
}
