//! Which of a name's instances are returned, and with which priority and weight.
//!
//! | step | leaves out | applies to |
//! |---|---|---|
//! | health | failing instances, unless the name fails open ([`usher_catalog::fail_open`]) | all types |
//! | draining | draining instances while another one is healthy: clients sort addresses, so a last place means nothing |
//! addresses |
//! | priority | all but the lowest priority, in RFC mode | addresses, TXT |
//! | family | instances with an address of the other family | A, AAAA |
//! | zones | instances outside the zones that get a share of the answers ([`ZoneShares`]) | addresses |

use usher_catalog::fail_open::FailingOpen;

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
    /// Records that list all instances, such as SRV.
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
    Draining,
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
    /// Whether there is a healthy instance that does not drain.
    has_serving_instance: bool,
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
            has_serving_instance: groups.iter().any(|group| group.is_healthy && !group.traits.is_draining),
            ..Self::default()
        };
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
    pub(crate) fn judge(&self, traits: &InstanceTraits, is_healthy: bool) -> Result<SrvRank, ExclusionReason> {
        if !self.admits(traits, is_healthy) {
            return Err(ExclusionReason::Unhealthy);
        }
        let rank = traits.rank(self.failing_open.is_some());
        match (self.purpose, &self.zones) {
            (SelectionPurpose::Listing, None) => Ok(rank),
            (SelectionPurpose::Listing, Some(zones)) => {
                Ok(zones.adjust(rank, traits.locality, self.best_priority.unwrap_or(rank.priority)))
            }
            (SelectionPurpose::Addresses(_), _) if self.is_replaced(traits) => Err(ExclusionReason::Draining),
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
        groups.iter().filter(|InstanceGroup { traits, is_healthy, .. }| {
            self.admits(traits, *is_healthy) && !self.is_replaced(traits) && self.has_best_priority(traits)
        })
    }

    fn admits(&self, traits: &InstanceTraits, is_healthy: bool) -> bool {
        is_healthy || self.failing_open.is_some_and(|open| open.admits(traits.facts))
    }

    /// Whether it drains, and others take its connections.
    fn is_replaced(&self, traits: &InstanceTraits) -> bool {
        traits.is_draining && self.has_serving_instance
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
