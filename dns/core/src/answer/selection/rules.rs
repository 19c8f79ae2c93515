//! Which of a name's instances are returned, and with which priority and weight.
//!
//! | step | leaves out | applies to |
//! |---|---|---|
//! | health | failing instances, unless the name fails open ([`usher_catalog::fail_open`]) | all types |
//! | readiness | instances that drain or do not resolve, while there are better ones ([`usher_catalog::in_service`]) | all types |
//! | priority | all but the lowest priority, in RFC mode | addresses, TXT |
//! | family | instances with an address of the other family | A, AAAA |
//! | zones | instances outside the zones that get a share of the answers ([`ZoneShares`]) | addresses |

use usher_catalog::{fail_open::FailingOpen, in_service::InstanceReadiness};

use super::{InstanceGroup, SelectionInputs, zones::ZoneShares};
use crate::{
    answer::rendered::{AddressFamily, AddressKind, InstanceTraits, SrvRank},
    locality::{LocalityId, ZoneProximity},
    policy::DnsPolicy,
    wire::rtype,
};

/// The kind of records that instances are selected for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum SelectionPurpose {
    /// Records without priority and weight, of which a client takes any.
    Addresses(AddressFamily),
    /// TXT records, which describe the instances in service.
    Metadata,
    /// Records that list the instances of all priorities and zones, such as SRV.
    #[default]
    Listing,
}

impl SelectionPurpose {
    pub(crate) fn of(qtype: u16, policy: &DnsPolicy) -> Self {
        match qtype {
            rtype::TXT if policy.is_rfc_mode() => Self::Metadata,
            // Consul answers TXT with addresses.
            rtype::A | rtype::AAAA | rtype::ANY | rtype::TXT => Self::Addresses(AddressFamily::of(qtype)),
            _ => Self::Listing,
        }
    }
}

/// The reason why an instance of a name is not returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExclusionReason {
    Unhealthy,
    /// There are instances with a better readiness.
    NotReady,
    /// There are instances with a lower priority.
    Priority,
    /// It has no address of the query's family.
    AddressFamily,
    /// Nearer zones get all answers.
    Zone,
}

/// The rules as they follow from all instances of a name.
#[derive(Clone, Debug, Default)]
pub(crate) struct SelectionRules {
    purpose: SelectionPurpose,
    pub(crate) failing_open: Option<FailingOpen>,
    /// The best readiness of a healthy instance.
    pub(in crate::answer) healthy_readiness: Option<InstanceReadiness>,
    /// The worst readiness of the instances in service.
    needed_readiness: Option<InstanceReadiness>,
    /// The priority of the instances in service; `None` if priorities are ignored.
    best_priority: Option<u16>,
    /// Whether an instance in service has an IP address of the query's family.
    has_family: bool,
    /// Whether one has an IP address of the other family only.
    pub(in crate::answer) has_other_family: bool,
    pub(crate) zones: Option<ZoneShares>,
}

impl SelectionRules {
    /// `localities` is a buffer.
    pub(super) fn new(
        groups: &[InstanceGroup],
        inputs: &SelectionInputs<'_>,
        localities: &mut Vec<LocalityId>,
    ) -> Self {
        let counted = groups.iter().map(|group| (group.traits.facts, group.is_healthy, group.len()));
        let mut rules = Self {
            purpose: inputs.purpose,
            failing_open: inputs.fail_open.and_then(|rule| rule.judge_groups(counted)),
            healthy_readiness: groups.iter().filter(|group| group.is_healthy).map(|group| group.readiness).min(),
            ..Self::default()
        };
        // Failing instances do not replace a healthy one that clients can reach.
        let of_reachable = rules.healthy_readiness.filter(|readiness| *readiness <= InstanceReadiness::Draining);
        let admitted = groups.iter().filter(|group| rules.admits(group));
        rules.needed_readiness = of_reachable.or_else(|| admitted.map(|group| group.readiness).min());
        if inputs.config.policy.is_rfc_mode() || inputs.purpose == SelectionPurpose::Listing {
            rules.best_priority = rules.in_service(groups).map(|group| group.traits.facts.priority).min();
        }
        let has = |kind| rules.in_service(groups).any(|group| rules.address_kind(&group.traits) == kind);
        (rules.has_family, rules.has_other_family) = (has(AddressKind::Matching), has(AddressKind::OtherFamily));
        // No zone preference while failing open: check results then say nothing about a zone's capacity.
        if inputs.purpose == SelectionPurpose::Metadata || rules.failing_open.is_some() {
            return rules;
        }
        rules.zones = inputs.zone.and_then(|own| {
            let registered = groups.iter().filter(|group| rules.has_best_priority(&group.traits));
            let healthy = rules.in_service(groups).filter(|group| rules.counts_for_zones(&group.traits));
            ZoneShares::new(own, registered, healthy, localities)
        });
        rules
    }

    /// The priority and weight with which an instance of the name is returned, or the reason why it is not.
    pub(crate) fn judge(&self, group: &InstanceGroup) -> Result<SrvRank, ExclusionReason> {
        let traits = &group.traits;
        if !self.admits(group) {
            return Err(ExclusionReason::Unhealthy);
        }
        if self.is_replaced(group) {
            return Err(ExclusionReason::NotReady);
        }
        let rank = traits.rank(self.failing_open.is_some());
        match (self.purpose, &self.zones) {
            (SelectionPurpose::Listing, None) => Ok(rank),
            (SelectionPurpose::Listing, Some(zones)) => {
                Ok(zones.adjust(rank, traits.locality, self.best_priority.unwrap_or(rank.priority)))
            }
            _ if !self.has_best_priority(traits) => Err(ExclusionReason::Priority),
            _ if self.address_kind(traits) == AddressKind::OtherFamily => Err(ExclusionReason::AddressFamily),
            (_, Some(_)) if !self.counts_for_zones(traits) => Err(ExclusionReason::AddressFamily),
            (_, Some(zones)) if zones.share(zones.proximity_of(traits.locality)) == 0.0 => Err(ExclusionReason::Zone),
            _ => Ok(rank),
        }
    }

    /// The instances with which this one shares its answers; `None` for all.
    pub(crate) fn pool_of(&self, traits: &InstanceTraits) -> Option<ZoneProximity> {
        if self.purpose == SelectionPurpose::Listing {
            return None;
        }
        Some(self.zones.as_ref()?.proximity_of(traits.locality))
    }

    /// The groups that are meant to get new connections.
    fn in_service<'g>(&'g self, groups: &'g [InstanceGroup]) -> impl Iterator<Item = &'g InstanceGroup> + Clone {
        groups.iter().filter(|it| self.admits(it) && !self.is_replaced(it) && self.has_best_priority(&it.traits))
    }

    fn admits(&self, group: &InstanceGroup) -> bool {
        group.is_healthy || self.failing_open.is_some_and(|open| open.admits(group.traits.facts))
    }

    fn is_replaced(&self, group: &InstanceGroup) -> bool {
        group.readiness.is_replaced(self.needed_readiness)
    }

    fn has_best_priority(&self, traits: &InstanceTraits) -> bool {
        self.best_priority.is_none_or(|best| traits.facts.priority == best)
    }

    fn address_kind(&self, traits: &InstanceTraits) -> AddressKind {
        match self.purpose {
            SelectionPurpose::Addresses(family) => traits.address_kind(family),
            SelectionPurpose::Metadata | SelectionPurpose::Listing => AddressKind::Matching,
        }
    }

    /// Whether it has a record in the answer. A host name is returned only if no instance has an address.
    fn counts_for_zones(&self, traits: &InstanceTraits) -> bool {
        self.address_kind(traits) == if self.has_family { AddressKind::Matching } else { AddressKind::HostName }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::CompatMode;

    #[test]
    fn consul_mode_selects_for_txt_as_for_addresses() {
        let purpose = |qtype, compat| SelectionPurpose::of(qtype, &DnsPolicy { compat, ..DnsPolicy::default() });
        assert_eq!(purpose(rtype::TXT, CompatMode::Rfc), SelectionPurpose::Metadata);
        assert_eq!(purpose(rtype::TXT, CompatMode::Consul), purpose(rtype::ANY, CompatMode::Consul));
    }
}
