//! The names that stand for single instances of a service, for zones that have all of them: stable names, and those of DNS-SD.
//!
//! The records at such a name depend on the instances that have its first label, on those that share another label with them,
//! and on the fail-open rule of their service.

use std::collections::BTreeSet;

use usher_catalog::{ServiceEntry, ServiceInstance};

use super::{context::AnswerContext, instance_labels::InstanceLabels, rendered_service::RenderedService};

/// A first label of these names in lower case, without its length byte.
pub(crate) type FirstLabel = Box<[u8]>;

/// The names of the instances in one version of a service.
#[derive(Clone, Copy)]
pub(crate) struct InstanceNames<'a> {
    entry: &'a ServiceEntry,
    rendered: &'a RenderedService,
}

impl<'a> InstanceNames<'a> {
    pub(crate) fn of(entry: &'a ServiceEntry, context: &AnswerContext<'_>) -> Option<Self> {
        Some(Self { entry, rendered: RenderedService::of(entry, context.address_style())? })
    }

    pub(crate) fn labels(self) -> BTreeSet<FirstLabel> {
        self.entry.instances.iter().flat_map(|instance| labels_of(instance)).collect()
    }

    /// The labels whose names may have other records than in an `earlier` version with the same fail-open rule.
    pub(crate) fn labels_changed_since(self, earlier: InstanceNames<'_>) -> BTreeSet<FirstLabel> {
        let changes = self.entry.instances.changes_since(&earlier.entry.instances);
        let instances = changes.flat_map(|change| change.before().into_iter().chain(change.after()));
        let mut labels: BTreeSet<_> = instances.flat_map(|instance| labels_of(instance)).collect();
        let versions = [self, earlier].into_iter();
        let affected = versions.flat_map(|names| labels.iter().flat_map(move |label| names.affected_by(label)));
        labels.extend(Vec::from_iter(affected));
        labels
    }

    /// The other labels whose records depend on which instances have `label`.
    fn affected_by(self, label: &[u8]) -> impl Iterator<Item = FirstLabel> {
        // The SRV record at an instance's second label leads to its first one, unless that stands for another instance.
        let second =
            self.rendered.holders_of(label).filter_map(|it| it.instance.second_label()).map(String::into_bytes);
        // The sole instance with an ID gets another name in DNS-SD while a second one has that ID.
        let with_node = self.rendered.instances_named(label).next().map(|(_, labels)| labels.texts()[1]);
        second.chain(with_node.map(<[u8]>::to_vec)).map(|label| label.to_ascii_lowercase().into())
    }

    /// A label as the PTR records of DNS-SD spell it, after its length byte; `None` if they do not use it.
    pub(crate) fn dns_sd_spelling(self, label: &[u8]) -> Option<&'a [u8]> {
        let mut shown = self.rendered.instances_named(label).filter_map(|(it, _)| self.rendered.shown_label(it));
        shown.find(|shown| shown.get(1..).is_some_and(|text| text.eq_ignore_ascii_case(label)))
    }
}

fn labels_of(instance: &ServiceInstance) -> impl Iterator<Item = FirstLabel> + use<> {
    let stable = [Some(instance.stable_label()), instance.second_label()].into_iter().flatten().map(String::into_bytes);
    stable
        .chain(InstanceLabels::of(instance).texts().map(<[u8]>::to_vec))
        .map(|label| label.to_ascii_lowercase().into())
}
