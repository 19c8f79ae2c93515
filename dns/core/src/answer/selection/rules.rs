//! Which of a name's instances are returned, and with which priority and weight.
//!
//! | step | leaves out | applies to |
//! |---|---|---|
//! | verdict | instances that are not in service ([`usher_catalog::in_service`]) | all types; lists keep standbys |
//! | family | instances with an address of the other family | A, AAAA |
//! | zones | instances outside the zones that get a share of their group's answers ([`ZoneShares`]) | addresses |

use usher_catalog::{
    in_service::{ExclusionReason, RequestRules, TrafficVerdict},
    traffic::TrafficSplit,
};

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
pub(crate) enum OmissionReason {
    NotInService(ExclusionReason),
    /// It has no address of the query's family.
    AddressFamily,
    /// Nearer zones get all answers.
    Zone,
}

/// The rules as they follow from all instances of a name.
#[derive(Clone, Debug, Default)]
pub(crate) struct SelectionRules {
    purpose: SelectionPurpose,
    pub(crate) verdict: TrafficVerdict,
    /// Among the instances with a record in the answer. Empty without shares.
    pub(crate) split: TrafficSplit,
    /// Whether an instance in service has an IP address of the other family only.
    pub(in crate::answer) has_other_family: bool,
    /// Whether an answer has one traffic group.
    draws_group: bool,
    /// Without percentages there is one.
    pub(crate) traffic_groups: Vec<TrafficGroup>,
}

/// The instances that have a share of a traffic rule in common.
#[derive(Clone, Debug)]
pub(crate) struct TrafficGroup {
    /// Its part of the traffic, 0 to 1.
    pub(crate) share: f64,
    /// The kind of its addresses in answers. Host names are returned only if no instance has an IP address.
    address_kind: AddressKind,
    pub(crate) zones: Option<ZoneShares>,
    /// The factor by which its SRV weights add up to its share.
    weight_factor: Option<f64>,
}

/// The instances that have their answers in common. `None` stands for all groups, or all zones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PoolKey {
    traffic_group: Option<usize>,
    proximity: Option<ZoneProximity>,
}

impl SelectionRules {
    /// Derives the rules from all instances of a name. `localities` is a buffer.
    pub(super) fn update(
        &mut self,
        groups: &[InstanceGroup],
        inputs: &SelectionInputs<'_>,
        localities: &mut Vec<LocalityId>,
    ) {
        let rules = RequestRules {
            fail_open: inputs.fail_open,
            shares: inputs.criteria.group_shares(inputs.shares),
            has_priorities: inputs.config.policy.is_rfc_mode() || inputs.purpose == SelectionPurpose::Listing,
        };
        self.verdict = TrafficVerdict::new(groups.iter().map(|group| (group.facts(), group.len())), rules);
        self.purpose = inputs.purpose;
        self.draws_group = inputs.draws_group && matches!(inputs.purpose, SelectionPurpose::Addresses(_));
        let has_other_family =
            self.in_service(groups).any(|it| self.address_kind(&it.traits) == AddressKind::OtherFamily);
        self.has_other_family = has_other_family;
        let last_group = if self.verdict.has_percentages() { inputs.shares.len() } else { 0 };
        self.traffic_groups.clear();
        for number in 0..=last_group {
            self.traffic_groups.push(self.traffic_group(number, groups, inputs, localities));
        }
        self.split = if inputs.shares.is_empty() { TrafficSplit::default() } else { self.split_traffic(groups) };
        if !self.verdict.has_percentages() {
            return;
        }
        for (group, traffic) in self.traffic_groups.iter_mut().zip(self.split) {
            group.share = traffic.share;
        }
        if self.purpose == SelectionPurpose::Listing {
            self.scale_weights(groups);
        }
    }

    /// An instance in service counts only if it has a record in the answer.
    fn split_traffic(&self, groups: &[InstanceGroup]) -> TrafficSplit {
        let counted =
            groups.iter().filter(|group| self.has_record(group) || self.verdict.judge(group.facts()).is_err());
        self.verdict.split(counted.map(|group| (group.facts(), group.len())))
    }

    /// Whether these instances have the kind of address that answers have. A host name is not returned beside IP addresses.
    fn has_record(&self, group: &InstanceGroup) -> bool {
        self.traffic_of(group).is_some_and(|traffic| traffic.address_kind == self.address_kind(&group.traits))
    }

    /// The traffic group with this number, as if it got all traffic.
    fn traffic_group(
        &self,
        number: usize,
        groups: &[InstanceGroup],
        inputs: &SelectionInputs<'_>,
        localities: &mut Vec<LocalityId>,
    ) -> TrafficGroup {
        let is_member = move |group: &&InstanceGroup| self.group_number(group) == number;
        let with =
            |kind| self.in_service(groups).filter(move |it| is_member(it) && self.address_kind(&it.traits) == kind);
        // A name with an address of either family cannot be an alias for the other.
        let is_alias = !(self.has_other_family && inputs.config.policy.is_rfc_mode())
            && with(AddressKind::Matching).next().is_none();
        let address_kind = if is_alias { AddressKind::HostName } else { AddressKind::Matching };
        // No zone preference while failing open: check results then say nothing about a zone's capacity.
        let own_zone =
            inputs.zone.filter(|_| self.purpose != SelectionPurpose::Metadata && self.verdict.failing_open.is_none());
        let registered = groups.iter().filter(|group| is_member(group) && self.has_best_priority(&group.traits));
        TrafficGroup {
            share: 1.0,
            address_kind,
            zones: own_zone.and_then(|own| ZoneShares::new(own, registered, with(address_kind), localities)),
            weight_factor: None,
        }
    }

    /// Lets the SRV weights of each group add up to its share. They use all 16 bits, because HAProxy reads only the high 8.
    fn scale_weights(&mut self, groups: &[InstanceGroup]) {
        let mut max_chance = 0.0_f64;
        for number in 0..self.traffic_groups.len() {
            let members = groups.iter().filter(|group| group.traffic_group == number);
            let ranked = members.filter_map(|group| Some((self.judge(group).ok()?, group.len())));
            let first = ranked.filter(|(rank, _)| Some(rank.priority) == self.verdict.best_priority);
            let total: f64 = first.clone().map(|(rank, count)| f64::from(rank.weight) * count as f64).sum();
            let highest = first.map(|(rank, _)| rank.weight).max().unwrap_or(0);
            if let Some(group) = self.traffic_groups.get_mut(number).filter(|_| highest > 0) {
                group.weight_factor = Some(group.share / total);
                max_chance = max_chance.max(f64::from(highest) * group.share / total);
            }
        }
        for factor in self.traffic_groups.iter_mut().filter_map(|group| group.weight_factor.as_mut()) {
            *factor *= f64::from(u16::MAX) / max_chance;
        }
    }

    /// The priority and weight with which an instance of the name is returned, or the reason why it is not.
    pub(crate) fn judge(&self, group: &InstanceGroup) -> Result<SrvRank, OmissionReason> {
        let is_listing = self.purpose == SelectionPurpose::Listing;
        match self.verdict.judge(group.facts()) {
            Err(ExclusionReason::Standby) if is_listing => {}
            verdict => verdict.map_err(OmissionReason::NotInService)?,
        }
        let traits = &group.traits;
        let rank = traits.rank(self.verdict.failing_open.is_some());
        let traffic = self.traffic_of(group).ok_or(OmissionReason::NotInService(ExclusionReason::NoShare))?;
        if is_listing {
            return Ok(traffic.adjust(rank, traits.locality, self.verdict.best_priority.unwrap_or(rank.priority)));
        }
        let address_kind = self.address_kind(traits);
        match &traffic.zones {
            _ if address_kind == AddressKind::OtherFamily || traffic.share == 0.0 => Err(OmissionReason::AddressFamily),
            Some(_) if address_kind != traffic.address_kind => Err(OmissionReason::AddressFamily),
            Some(zones) if zones.share(zones.proximity_of(traits.locality)) == 0.0 => Err(OmissionReason::Zone),
            _ => Ok(rank),
        }
    }

    /// Whether the weight of these instances counts when a sample omits addresses. While a name fails open, weights do not say
    /// which instances work.
    pub(super) fn is_sampled(&self, group: &InstanceGroup) -> bool {
        self.has_record(group) && self.verdict.failing_open.is_none()
    }

    pub(super) fn pool_of(&self, group: &InstanceGroup) -> PoolKey {
        if !self.draws_group {
            return PoolKey::default();
        }
        let proximity = self.zones_of(group).map(|zones| zones.proximity_of(group.traits.locality));
        PoolKey { traffic_group: Some(self.group_number(group)), proximity }
    }

    /// The share of the answers that come from a pool, 0 to 1.
    pub(super) fn share_of(&self, pool: PoolKey) -> f64 {
        let Some(group) = pool.traffic_group.and_then(|number| self.traffic_groups.get(number)) else { return 1.0 };
        group.share * group.zones.as_ref().zip(pool.proximity).map_or(1.0, |(zones, proximity)| zones.share(proximity))
    }

    /// The share of the answers that may have these instances; `None` if all answers have the same.
    pub(crate) fn share_of_answers(&self, group: &InstanceGroup) -> Option<f64> {
        let is_divided = self.traffic_groups.len() > 1 || self.zones_of(group).is_some();
        (self.draws_group && is_divided).then(|| self.share_of(self.pool_of(group)))
    }

    /// The share of the traffic group to which these instances belong, 0 to 1.
    pub(in crate::answer) fn traffic_share(&self, group: &InstanceGroup) -> Option<f64> {
        Some(self.traffic_of(group)?.share)
    }

    pub(crate) fn zones_of(&self, group: &InstanceGroup) -> Option<&ZoneShares> {
        self.traffic_of(group)?.zones.as_ref()
    }

    /// The groups that are meant to get new connections.
    fn in_service<'g>(&'g self, groups: &'g [InstanceGroup]) -> impl Iterator<Item = &'g InstanceGroup> + Clone {
        groups.iter().filter(|it| self.verdict.judge(it.facts()).is_ok())
    }

    fn group_number(&self, group: &InstanceGroup) -> usize {
        if self.verdict.has_percentages() { group.traffic_group } else { 0 }
    }

    fn traffic_of(&self, group: &InstanceGroup) -> Option<&TrafficGroup> {
        self.traffic_groups.get(self.group_number(group))
    }

    fn has_best_priority(&self, traits: &InstanceTraits) -> bool {
        self.verdict.best_priority.is_none_or(|best| traits.facts.priority == best)
    }

    fn address_kind(&self, traits: &InstanceTraits) -> AddressKind {
        match self.purpose {
            SelectionPurpose::Addresses(family) => traits.address_kind(family),
            SelectionPurpose::Metadata | SelectionPurpose::Listing => AddressKind::Matching,
        }
    }
}

impl TrafficGroup {
    /// Puts the shares of the zones and of the group into an SRV record.
    fn adjust(&self, rank: SrvRank, locality: LocalityId, best_priority: u16) -> SrvRank {
        let rank = self.zones.as_ref().map_or(rank, |zones| zones.adjust(rank, locality, best_priority));
        match self.weight_factor.filter(|_| rank.priority == best_priority && rank.weight > 0) {
            Some(factor) => SrvRank { weight: (f64::from(rank.weight) * factor).round().max(1.0) as u16, ..rank },
            None => rank,
        }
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
