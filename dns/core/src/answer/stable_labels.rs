//! The instances that each stable label stands for, where several claim it.

use std::cmp::Reverse;

use usher_catalog::displaced::LastMembers;
use usher_invariant::DebugUnwrap as _;

use super::{
    rendered::get_or_set,
    rendered_service::{LabelClaim, RenderedInstance, RenderedService},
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
        if rendered.traits.facts.is_on_dead_host {
            let of_checks = rendered.instance.checks.iter().map(|check| check.modify_index);
            return Self::DeadHost(Reverse(of_checks.fold(rendered.instance.service.modify_index, u64::max)));
        }
        if rendered.is_critical || rendered.instance.is_excused { Self::Failing } else { Self::Passing }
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

    fn claimed_text(&self, claim: LabelClaim) -> &[u8] {
        let labels = self.stable_labels(claim.location);
        let label =
            labels.and_then(|labels| if claim.is_second { labels.second.as_ref() } else { Some(&labels.first) });
        label.map_or_default(|label| label.get(1..).debug_unwrap())
    }

    /// Whether another member on its host has taken the address and port of an instance.
    pub(crate) fn is_displaced(&self, instance: RenderedInstance<'_>) -> bool {
        let find = || {
            let members = LastMembers::new(self.iter().map(|it| &*it.rendering.instance));
            self.iter().filter(|it| members.displace(&it.rendering.instance)).map(|it| it.location).collect()
        };
        get_or_set(&self.displaced, find).is_some_and(|displaced| displaced.binary_search(&instance.location).is_ok())
    }

    fn may_claim(&self, instance: RenderedInstance<'_>) -> bool {
        instance.has_usable_address && !self.is_displaced(instance)
    }

    /// The claims of all instances, by label and rank.
    fn sorted_claims(&self) -> Box<[LabelClaim]> {
        let mut claims = Vec::with_capacity(self.len);
        for instance in self.iter().filter(|it| self.may_claim(*it)) {
            for is_second in [false, true] {
                let claim = LabelClaim { location: instance.location, is_second };
                let text = self.claimed_text(claim);
                if !text.is_empty() {
                    claims.push((text, ClaimRank::of(&instance), claim));
                }
            }
        }
        claims.sort_unstable();
        claims.into_iter().map(|(.., claim)| claim).collect()
    }

    /// The instances that a label stands for: those with the best rank.
    pub(super) fn holders_of(&self, label: &[u8]) -> impl Iterator<Item = RenderedInstance<'_>> {
        let sorted = get_or_set(&self.label_claims, || self.sorted_claims()).map_or(&[][..], AsRef::as_ref);
        let first = sorted.partition_point(|claim| self.claimed_text(*claim) < label);
        let with_label = sorted.iter().skip(first).take_while(move |claim| self.claimed_text(**claim) == label);
        let mut claimants = with_label.filter_map(|claim| self.get(claim.location)).peekable();
        let best = claimants.peek().map(ClaimRank::of);
        claimants.take_while(move |it| Some(ClaimRank::of(it)) == best)
    }

    fn holders_of_its_label(&self, instance: RenderedInstance<'_>) -> impl Iterator<Item = RenderedInstance<'_>> {
        self.holders_of(self.claimed_text(LabelClaim { location: instance.location, is_second: false }))
    }

    /// Whether the label of an instance stands for it.
    pub(crate) fn holds_its_label(&self, instance: RenderedInstance<'_>) -> bool {
        let best = || self.holders_of_its_label(instance).next().map(|it| ClaimRank::of(&it));
        self.may_claim(instance) && best() == Some(ClaimRank::of(&instance))
    }

    /// Whether the lists of its service have an instance. Hosts that all use one ID need each other, healthy or not.
    pub(crate) fn is_listed(&self, instance: RenderedInstance<'_>) -> bool {
        if instance.traits.facts.is_on_dead_host { self.holds_its_label(instance) } else { self.may_claim(instance) }
    }

    /// Whether the label of an instance stands for several.
    pub(crate) fn is_label_shared(&self, instance: RenderedInstance<'_>) -> bool {
        self.holders_of_its_label(instance).nth(1).is_some()
    }
}
