//! The instances that each stable label stands for, where several claim it.

use std::cmp::Reverse;

use super::{
    rendered::get_or_set,
    rendered_service::{EncodedLabels, InstanceLocation, KeyedLocation, RenderedInstance, RenderedService, short_key},
};

/// Ranks the instances with one label, the best first. A member that has moved stays registered on its former host, whether
/// that is dead or has booted again, and its address there may be another machine's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ClaimRank {
    Passing,
    Failing,
    /// With the index of its last change, which is normally the failure of the host.
    DeadHost(Reverse<u64>),
}

impl ClaimRank {
    fn of(rendered: &RenderedInstance<'_>) -> Self {
        if rendered.traits.facts.standing.is_on_dead_host() {
            let of_checks = rendered.instance.checks.iter().map(|check| check.modify_index);
            return Self::DeadHost(Reverse(of_checks.fold(rendered.instance.service.modify_index, u64::max)));
        }
        if rendered.is_critical { Self::Failing } else { Self::Passing }
    }
}

impl RenderedService {
    /// The label that leads to an instance, after its length byte, and whether it leads to no other one.
    pub(super) fn target_label(&self, instance: RenderedInstance<'_>) -> Option<(&[u8], bool)> {
        let labels = self.stable_labels(instance.location)?;
        [&labels.first].into_iter().chain(&labels.second).find_map(|label| {
            let mut holders = self.holders_of(label.get(1..)?);
            let is_held = ClaimRank::of(&holders.next()?) == ClaimRank::of(&instance);
            is_held.then(|| (&**label, holders.next().is_none()))
        })
    }

    fn labels_at(&self, location: InstanceLocation) -> impl Iterator<Item = &[u8]> {
        self.stable_labels(location).into_iter().flat_map(EncodedLabels::texts)
    }

    /// The claims of all instances, by key and rank.
    fn sorted_claims(&self) -> Box<[KeyedLocation]> {
        let mut claims = self.claims();
        for equal in claims.chunk_by_mut(|one, next| one.0 == next.0).filter(|equal| equal.len() > 1) {
            equal.sort_by_cached_key(|&(_, location)| (self.get(location).as_ref().map(ClaimRank::of), location));
        }
        // Both labels of an instance may have one key.
        claims.dedup();
        claims.into()
    }

    /// The instances that a label stands for: those with the best rank.
    pub(super) fn holders_of(&self, label: &[u8]) -> impl Iterator<Item = RenderedInstance<'_>> {
        let sorted = get_or_set(&self.label_claims, || self.sorted_claims()).map_or(&[][..], AsRef::as_ref);
        let wanted = short_key(label);
        let first = sorted.partition_point(|(key, _)| *key < wanted);
        let with_key = sorted.iter().skip(first).take_while(move |(key, _)| *key == wanted);
        let with_label = with_key.filter(move |(_, location)| self.labels_at(*location).any(|own| own == label));
        let mut claimants = with_label.filter_map(|(_, location)| self.get(*location)).peekable();
        let best = claimants.peek().map(ClaimRank::of);
        claimants.take_while(move |it| Some(ClaimRank::of(it)) == best)
    }

    fn holders_of_its_label(&self, instance: RenderedInstance<'_>) -> impl Iterator<Item = RenderedInstance<'_>> {
        self.holders_of(self.labels_at(instance.location).next().unwrap_or_default())
    }

    /// Whether the label of an instance stands for it.
    pub(crate) fn holds_its_label(&self, instance: RenderedInstance<'_>) -> bool {
        let best = || self.holders_of_its_label(instance).next().map(|it| ClaimRank::of(&it));
        instance.has_usable_address && best() == Some(ClaimRank::of(&instance))
    }

    /// Whether the lists of its service have an instance. Hosts that all use one ID need each other, healthy or not.
    pub(crate) fn is_listed(&self, instance: RenderedInstance<'_>) -> bool {
        if instance.traits.facts.standing.is_on_dead_host() {
            self.holds_its_label(instance)
        } else {
            instance.has_usable_address
        }
    }

    /// Whether the label of an instance stands for several.
    pub(crate) fn is_label_shared(&self, instance: RenderedInstance<'_>) -> bool {
        self.holders_of_its_label(instance).nth(1).is_some()
    }
}
