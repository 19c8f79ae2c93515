//! Rules that divide the traffic of a service among its tags, and limit the addresses of its answers.
//!
//! The shares of a rule divide the instances in service into numbered *groups*: one for each tag, and a last one for the
//! instances that have none of them. An instance with several of the tags is in the group of the first.
//!
//! A share of 0 is a rank between ready and draining, which causes no failover. A rollback has to reach clients that
//! know no weights, and the old version is nearer than another datacenter.
//!
//! Percentages divide only the instances with the best priority. Otherwise the rest of the traffic would go to a
//! standby once all primaries have the canary's tag.
//!
//! Shares belong to a deploy, and the limit of addresses is a lasting setting. So each of the two is changed, inherited from a
//! prefix and ended without the other.

use serde::{Deserialize, Serialize};
use usher_model::api::{ServiceTraffic, TrafficGroupView, TrafficRuleView, TrafficShareView};

use super::{
    entry::ServiceInstance,
    service_rules::{ServiceRule, format_end},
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
    /// The end of its shares. In a rule without any, which only 0.7.0 gives an end, that of the limit.
    pub until: Option<u64>,
}

/// The settings for one service: the shares and the limit, each from the most specific rule that has any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceTrafficRule<'r> {
    /// That of the rule with the shares, if there is one.
    pub pattern: &'r str,
    pub shares: &'r [TrafficShare],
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

/// The shares of a rule as they apply to one request.
#[derive(Clone, Copy, Debug, Default)]
pub struct GroupShares {
    /// `None` if only shares of 0 apply.
    percents: Option<[u8; MAX_SHARES + 1]>,
    is_zero: [bool; MAX_SHARES + 1],
}

/// The traffic of each group.
pub type TrafficSplit = [GroupTraffic; MAX_SHARES + 1];

#[derive(Clone, Copy, Debug, Default)]
pub struct GroupTraffic {
    /// The number of its instances that are in service, or lack only a share.
    pub instances: usize,
    /// Its part of the traffic, 0 to 1.
    pub share: f64,
}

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

impl GroupShares {
    /// For a request without a tag.
    pub fn new(shares: &[TrafficShare]) -> Self {
        if shares.is_empty() {
            return Self::default();
        }
        let rest = shares.iter().fold(100_u8, |rest, share| rest.saturating_sub(share.percent));
        let percents = std::array::from_fn(|group| shares.get(group).map_or(rest, |share| share.percent));
        Self { percents: Some(percents), is_zero: percents.map(|percent| percent == 0) }
    }

    /// For a request with tags. Only shares of 0 apply, except those of the tags that it asks for.
    pub fn for_tags(shares: &[TrafficShare], is_requested: impl Fn(&str) -> bool) -> Self {
        let mut is_zero = Self::new(shares).is_zero;
        for (is_zero, share) in is_zero.iter_mut().zip(shares) {
            *is_zero &= !is_requested(&share.tag);
        }
        Self { percents: None, is_zero }
    }

    pub(crate) fn has_percentages(&self) -> bool {
        self.percents.is_some()
    }

    pub(crate) fn percent(&self, group: usize) -> u8 {
        self.percents.and_then(|percents| percents.get(group).copied()).unwrap_or(0)
    }

    pub(crate) fn is_zero(&self, group: usize) -> bool {
        self.is_zero.get(group) == Some(&true)
    }
}

impl TrafficRule {
    /// The part that outlasts its shares.
    pub fn without_shares(&self) -> Option<Self> {
        (self.addresses > 0).then(|| Self { shares: Vec::new(), until: None, ..self.clone() })
    }

    pub fn view(&self) -> TrafficRuleView {
        ServiceTrafficRule::from(self).view()
    }
}

impl<'r> From<&'r TrafficRule> for ServiceTrafficRule<'r> {
    fn from(TrafficRule { pattern, shares, addresses, until }: &'r TrafficRule) -> Self {
        Self { pattern, shares, addresses: *addresses, until: *until }
    }
}

impl<'r> ServiceTrafficRule<'r> {
    /// Combines the rules for a service, the most specific first, at `now` in seconds since 1970.
    pub fn combine(rules: impl Iterator<Item = &'r TrafficRule>, now: u64) -> Option<Self> {
        let (mut with_shares, mut with_limit) = (None, None);
        for rule in rules {
            let (has_shares, is_in_force) = (!rule.shares.is_empty(), rule.is_in_force(now));
            if has_shares && is_in_force {
                with_shares.get_or_insert(Self::from(rule));
            }
            if rule.addresses > 0 && (has_shares || is_in_force) {
                with_limit.get_or_insert(Self { shares: &[], ..rule.into() });
            }
        }
        let addresses = with_limit.map_or(0, |rule| rule.addresses);
        Some(Self { addresses, ..with_shares.or(with_limit)? })
    }

    pub(crate) fn group_of(&self, instance: &ServiceInstance) -> usize {
        let has_tag =
            |share: &TrafficShare| instance.service.tags.iter().any(|tag| tag.eq_ignore_ascii_case(&share.tag));
        self.shares.iter().position(has_tag).unwrap_or(self.shares.len())
    }

    pub fn view(&self) -> TrafficRuleView {
        let view = |share: &TrafficShare| TrafficShareView { tag: share.tag.clone(), percent: share.percent };
        TrafficRuleView {
            service: self.pattern.to_owned(),
            shares: self.shares.iter().map(view).collect(),
            addresses: self.addresses,
            until: self.until.and_then(format_end),
        }
    }

    /// Its effect on a service whose traffic is split like this.
    pub fn effect(&self, service: &str, split: &TrafficSplit) -> ServiceTraffic {
        let others = (!self.shares.is_empty()).then(String::new);
        let tags = self.shares.iter().map(|share| share.tag.clone()).chain(others);
        let view = |(tag, group): (_, &GroupTraffic)| TrafficGroupView {
            tag,
            instances: group.instances,
            percent: 100.0 * group.share,
        };
        ServiceTraffic { service: service.to_owned(), rule: self.view(), groups: tags.zip(split).map(view).collect() }
    }
}
