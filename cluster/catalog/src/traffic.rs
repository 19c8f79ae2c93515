//! Rules that divide the traffic of a service among its tags, and limit the addresses of its answers.
//!
//! The shares of a rule divide the instances in service into numbered *groups*: one for each tag, and a last one for the
//! instances that have none of them. An instance with several of the tags is in the group of the first.

use std::array::from_fn;

use serde::{Deserialize, Serialize};
use usher_model::{
    HealthStatus,
    api::{ServiceTraffic, TrafficGroupView, TrafficRuleView, TrafficShareView},
};

use super::{
    entry::ServiceInstance, fail_open::FailingOpen, in_service::InstanceReadiness, service_rules::ServiceRule,
};

/// Maximum number of tags in a rule.
pub const MAX_SHARES: usize = 8;
/// Maximum length of a tag, in bytes.
const MAX_TAG_BYTES: usize = 256;

/// A rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficRule {
    pub pattern: String,
    pub shares: Vec<TrafficShare>,
    /// Maximum number of addresses in an answer; 0 for no limit.
    pub addresses: u16,
    pub until: Option<u64>,
}

/// The part of the traffic that goes to the instances with a tag. As in DNS names, its case is ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct TrafficShare {
    pub tag: String,
    pub percent: u8,
}

/// The number of instances in service of each group.
pub type GroupSizes = [usize; MAX_SHARES + 1];

impl ServiceRule for TrafficRule {
    const KIND: &'static str = "traffic rule";

    fn pattern(&self) -> &str {
        &self.pattern
    }

    fn pattern_mut(&mut self) -> &mut String {
        &mut self.pattern
    }

    fn until(&self) -> Option<u64> {
        self.until
    }

    fn settings_error(&self) -> Option<String> {
        if self.shares.is_empty() && self.addresses == 0 {
            return Some("it needs the share of a tag, or a number of addresses".to_owned());
        }
        if self.shares.len() > MAX_SHARES {
            return Some(format!("it can have {MAX_SHARES} tags, not {}", self.shares.len()));
        }
        for (at, TrafficShare { tag, .. }) in self.shares.iter().enumerate() {
            if tag.is_empty() || tag.len() > MAX_TAG_BYTES {
                return Some(format!("a tag must have 1 to {MAX_TAG_BYTES} bytes"));
            }
            if self.shares.iter().take(at).any(|earlier| earlier.tag.eq_ignore_ascii_case(tag)) {
                return Some(format!("the tag {tag:?} has two shares"));
            }
        }
        let total = total_percent(&self.shares);
        (total > 100).then(|| format!("the shares add up to {total} %, which is more than 100"))
    }
}

fn total_percent(shares: &[TrafficShare]) -> u32 {
    shares.iter().map(|share| u32::from(share.percent)).sum()
}

/// The percentage that a rule gives to each group.
pub fn group_percents(shares: &[TrafficShare]) -> impl Iterator<Item = u32> + Clone {
    shares.iter().map(|share| u32::from(share.percent)).chain([100_u32.saturating_sub(total_percent(shares))])
}

/// The sizes of the groups, from the numbers of their healthy instances in service and of all. Those that fail open count
/// only if no group has a healthy one.
pub fn counted_sizes(healthy: GroupSizes, all: GroupSizes) -> GroupSizes {
    if healthy == GroupSizes::default() { all } else { healthy }
}

/// The part of the traffic that each group gets, 0 to 1. An empty group leaves its share to the others, in proportion to
/// theirs. If none of them has one, they get the traffic by their sizes.
pub fn resulting_shares(shares: &[TrafficShare], sizes: &GroupSizes) -> impl Iterator<Item = f64> {
    let groups = group_percents(shares).zip(sizes);
    let total: u32 = groups.clone().filter(|(_, size)| **size > 0).map(|(percent, _)| percent).sum();
    groups.map(move |(percent, size)| match (*size, total) {
        (0, _) => 0.0,
        (size, 0) => size as f64 / sizes.iter().sum::<usize>() as f64,
        _ => f64::from(percent) / f64::from(total),
    })
}

impl TrafficRule {
    /// The [`Command::GENERATION`](crate::command::Command::GENERATION) of the agents that follow traffic rules.
    pub const SINCE: u32 = 8;

    /// The sizes of the groups for the plain name of a service with these instances.
    pub fn group_sizes(&self, mut instances: Vec<&ServiceInstance>, failing_open: Option<FailingOpen>) -> GroupSizes {
        let is_healthy = |instance: &&ServiceInstance| instance.status != HealthStatus::Critical;
        instances.retain(|it| is_healthy(it) || failing_open.is_some_and(|open| open.admits((*it).into())));
        let admitted = instances.iter().copied();
        let best = InstanceReadiness::best(admitted.clone().filter(is_healthy)).or(InstanceReadiness::best(admitted));
        instances.retain(|instance| !InstanceReadiness::of(instance).is_replaced(best));
        let best_priority = instances.iter().map(|instance| instance.service.srv_priority()).min();
        instances.retain(|instance| Some(instance.service.srv_priority()) == best_priority);
        let members = |group| instances.iter().copied().filter(move |instance| self.group_of(instance) == group);
        counted_sizes(
            from_fn(|group| members(group).filter(is_healthy).count()),
            from_fn(|group| members(group).count()),
        )
    }

    fn group_of(&self, instance: &ServiceInstance) -> usize {
        let has_tag =
            |share: &TrafficShare| instance.service.tags.iter().any(|tag| tag.eq_ignore_ascii_case(&share.tag));
        self.shares.iter().position(has_tag).unwrap_or(self.shares.len())
    }

    pub fn view(&self) -> TrafficRuleView {
        let view = |share: &TrafficShare| TrafficShareView { tag: share.tag.clone(), percent: share.percent };
        TrafficRuleView {
            service: self.pattern.clone(),
            shares: self.shares.iter().map(view).collect(),
            addresses: self.addresses,
            until: self.formatted_end(),
        }
    }

    /// Its effect on a service whose groups have these sizes.
    pub fn effect(&self, service: &str, sizes: &GroupSizes) -> ServiceTraffic {
        let others = (!self.shares.is_empty()).then(String::new);
        let tags = self.shares.iter().map(|share| share.tag.clone()).chain(others);
        let groups = tags.zip(*sizes).zip(resulting_shares(&self.shares, sizes));
        let view = |((tag, instances), share): (_, f64)| TrafficGroupView { tag, instances, percent: 100.0 * share };
        ServiceTraffic { service: service.to_owned(), rule: self.view(), groups: groups.map(view).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_group_leaves_its_share_to_the_others() {
        for (percents, sizes, expected) in [
            ([10, 30], [1, 5, 9], [10, 30, 60]),
            ([10, 30], [1, 5, 0], [25, 75, 0]),
            ([100, 0], [1, 1, 1], [100, 0, 0]),
            ([100, 0], [0, 1, 3], [0, 25, 75]),
            ([50, 50], [0, 0, 0], [0, 0, 0]),
        ] {
            let shares = percents.map(|percent| TrafficShare { percent, ..TrafficShare::default() });
            let sizes = from_fn(|group| sizes.get(group).copied().unwrap_or(0));
            let found: Vec<_> = resulting_shares(&shares, &sizes).map(|share| (share * 100.0).round()).collect();
            assert_eq!(found, expected.map(f64::from), "{percents:?} {sizes:?}");
        }
    }
}
