//! The verdict on the instances of a request: which are in service, and so get new clients, and why the others are not. Every
//! interface reads it. Pure.
//!
//! | step | leaves out |
//! |---|---|
//! | health | failing instances, unless the name [fails open](crate::fail_open) |
//! | readiness | instances that drain or do not resolve, while there are better ones |
//! | share | instances to which the [traffic rule](crate::traffic) gives 0 %, while others are as ready |
//! | priority | all but the lowest priority |
//! | silence | instances on [silent](HostStanding::Silent) hosts, while a healthy one with as low a priority responds |
//!
//! Only the first step can leave none. So the last healthy instances of a name stay in service, whatever their state.

use std::time::Duration;

use crate::{
    entry::{HostStanding, ServiceInstance},
    fail_open::{FailOpenFacts, FailOpenRule, FailingOpen},
    traffic::{GroupShares, TrafficSplit},
};

/// Maximum wait for data that would only improve a usable answer, such as the instances that may replace draining ones.
pub const MAX_OPTIONAL_WAIT: Duration = Duration::from_millis(500);

/// How fit an instance is for new clients, apart from its health and its share. The best is the lowest. A failover goes to a
/// datacenter with a better one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InstanceReadiness {
    Ready,
    Draining,
    /// The lookup of its host name has failed. Only DNS finds this and the next one.
    LookupFailed,
    /// Its host name does not exist.
    NoSuchHost,
}

impl InstanceReadiness {
    pub fn of(instance: &ServiceInstance) -> Self {
        if instance.service.draining { Self::Draining } else { Self::Ready }
    }

    /// Whether clients can use the instance, but get it only for lack of a better one.
    pub fn is_last_resort(self) -> bool {
        self == Self::Draining
    }

    /// Whether a failover prefers it to `other`, which is `None` for a datacenter without a healthy instance.
    pub fn is_better_than(self, other: Option<Self>) -> bool {
        other.is_none_or(|other| self < other)
    }
}

/// The properties of an instance that the verdict depends on.
#[derive(Clone, Copy, Debug)]
pub struct InstanceFacts {
    pub is_healthy: bool,
    pub readiness: InstanceReadiness,
    /// Its number by the shares of the traffic rule; 0 without any.
    pub traffic_group: usize,
    pub fail_open: FailOpenFacts,
}

impl InstanceFacts {
    /// Whether it is healthy, and clients can find its address.
    pub fn is_reachable(&self) -> bool {
        self.is_healthy && self.readiness < InstanceReadiness::LookupFailed
    }

    fn has_responding_host(&self) -> bool {
        self.fail_open.standing.has_agent && self.host() != HostStanding::Silent
    }

    fn host(&self) -> HostStanding {
        self.fail_open.standing.host
    }
}

/// The rules that apply to a request.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestRules<'r> {
    pub fail_open: Option<&'r FailOpenRule>,
    pub shares: GroupShares,
    pub has_priorities: bool,
}

/// The reason why an instance is not in service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExclusionReason {
    Unhealthy,
    Draining,
    Unresolved,
    NoShare,
    SilentHost,
    /// There are instances with a lower priority.
    Standby,
}

impl ExclusionReason {
    /// The reason in one line.
    pub fn describe(self, instance: &ServiceInstance) -> String {
        match self {
            Self::Unhealthy => "it is not healthy".to_owned(),
            Self::Draining => "draining: there are other healthy instances".to_owned(),
            Self::Unresolved => "its address does not resolve, and there are other instances".to_owned(),
            Self::NoShare => "the traffic rule gives its group no share".to_owned(),
            Self::SilentHost => "its host does not respond, and those of other instances do".to_owned(),
            Self::Standby => {
                format!("priority {}: there are instances with a lower one", instance.service.srv_priority())
            }
        }
    }
}

/// The best is the lowest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct InstanceRank {
    readiness: InstanceReadiness,
    has_no_share: bool,
}

/// The result for all instances of one request.
#[derive(Clone, Copy, Debug, Default)]
pub struct TrafficVerdict {
    pub failing_open: Option<FailingOpen>,
    /// The best readiness of a healthy instance.
    pub healthy_readiness: Option<InstanceReadiness>,
    /// The priority of the instances in service; `None` if priorities are ignored.
    pub best_priority: Option<u16>,
    /// Whether the instances are in more than one group of the traffic rule.
    pub has_several_groups: bool,
    /// Whether tags, checks and priorities select a single instance, which may be a [former primary](HostStanding::Unheard).
    pub is_unproven: bool,
    shares: GroupShares,
    /// The worst rank of the instances in service.
    needed_rank: Option<InstanceRank>,
    /// The best priority of a healthy instance in service whose host responds.
    responding_priority: Option<u16>,
}

impl TrafficVerdict {
    /// Decides for sets of equal instances, each with its size.
    pub fn new(sets: impl Iterator<Item = (InstanceFacts, usize)> + Clone, rules: RequestRules<'_>) -> Self {
        let mut verdict = Self { shares: rules.shares, ..Self::default() };
        let all = sets.clone().map(|(facts, _)| facts);
        verdict.needed_rank = all.clone().filter(|it| it.is_healthy).map(|it| verdict.rank(it)).min();
        verdict.healthy_readiness = verdict.needed_rank.map(|rank| rank.readiness);
        if let Some(rule) = rules.fail_open {
            verdict.apply_fail_open(sets.clone(), rule);
        }
        let responding = all.clone().filter(|facts| facts.is_healthy && facts.has_responding_host());
        let in_service = responding.filter(|facts| verdict.judge(*facts).is_ok());
        verdict.responding_priority = in_service.map(|facts| facts.fail_open.priority).min();
        verdict.is_unproven = is_unproven(sets, rules.has_priorities);
        if rules.has_priorities {
            let in_service = all.clone().filter(|it| verdict.judge(*it).is_ok());
            verdict.best_priority = in_service.map(|it| it.fail_open.priority).min();
        }
        let mut groups = all.map(|it| it.traffic_group);
        verdict.has_several_groups = groups.next().is_some_and(|first| groups.any(|group| group != first));
        verdict
    }

    /// Counts the instances with a share, or those without one if they have taken over.
    fn apply_fail_open(&mut self, sets: impl Iterator<Item = (InstanceFacts, usize)> + Clone, rule: &FailOpenRule) {
        let all = sets.clone().map(|(facts, _)| facts);
        // Failing instances do not replace a healthy one that clients can reach.
        let reachable = all.clone().filter(InstanceFacts::is_reachable).map(|it| self.rank(it)).min();
        let last_resort = || all.map(|it| (it.fail_open.obstacles(), self.rank(it))).min().map(|(_, rank)| rank);
        let Some(best) = reachable.or_else(last_resort) else { return };
        let shares = self.shares;
        let counted = sets.filter(move |(it, _)| shares.is_zero(it.traffic_group) == best.has_no_share);
        self.failing_open = rule.judge(counted.clone().map(|(it, size)| (it.fail_open, it.is_healthy, size)));
        if let (Some(open), None) = (self.failing_open, reachable) {
            let admitted = counted.filter(|(it, _)| it.is_healthy || open.admits(it.fail_open));
            self.needed_rank = admitted.map(|(it, _)| self.rank(it)).min();
        }
    }

    /// Whether an instance is in service, or the reason why it is not.
    pub fn judge(&self, facts: InstanceFacts) -> Result<(), ExclusionReason> {
        if !self.admits(facts) {
            return Err(ExclusionReason::Unhealthy);
        }
        if let Some(reason) = self.replacement_reason(facts) {
            return Err(reason);
        }
        if self.is_standby(facts) { Err(ExclusionReason::Standby) } else { Ok(()) }
    }

    /// The reason why others take the clients of an instance, whatever its health.
    pub fn replacement_reason(&self, facts: InstanceFacts) -> Option<ExclusionReason> {
        let Some(needed) = self.needed_rank.filter(|needed| *needed < self.rank(facts)) else {
            let has_substitute = self.responding_priority.is_some_and(|best| best <= facts.fail_open.priority);
            return (facts.host() == HostStanding::Silent && has_substitute).then_some(ExclusionReason::SilentHost);
        };
        Some(match facts.readiness {
            readiness if readiness == needed.readiness => ExclusionReason::NoShare,
            InstanceReadiness::Draining => ExclusionReason::Draining,
            _ => ExclusionReason::Unresolved,
        })
    }

    /// Whether instances without a share are in service, for lack of others.
    pub fn is_taken_over(&self) -> bool {
        self.needed_rank.is_some_and(|rank| rank.has_no_share)
    }

    /// Whether the percentages of a rule apply. While a name fails open, checks say nothing about a group's capacity.
    pub fn has_percentages(&self) -> bool {
        self.shares.has_percentages() && self.failing_open.is_none()
    }

    /// Divides the traffic among the groups of these instances.
    pub fn split(&self, sets: impl Iterator<Item = (InstanceFacts, usize)>) -> TrafficSplit {
        let mut split = TrafficSplit::default();
        for (facts, size) in sets {
            let Some(group) = split.get_mut(facts.traffic_group) else { continue };
            match self.judge(facts) {
                Ok(()) if self.has_percentages() && !self.is_taken_over() => {
                    group.share = self.shares.percent(facts.traffic_group).into();
                }
                Ok(()) => group.share += size as f64,
                Err(ExclusionReason::NoShare) if !self.is_standby(facts) => {}
                Err(_) => continue,
            }
            group.instances += size;
        }
        let total = split.iter().map(|group| group.share).sum::<f64>().max(1.0);
        split.iter_mut().for_each(|group| group.share /= total);
        split
    }

    fn admits(&self, facts: InstanceFacts) -> bool {
        let is_counted = || self.rank(facts).has_no_share == self.is_taken_over();
        facts.is_healthy || self.failing_open.is_some_and(|open| open.admits(facts.fail_open) && is_counted())
    }

    fn is_standby(&self, facts: InstanceFacts) -> bool {
        self.best_priority.is_some_and(|best| facts.fail_open.priority > best)
    }

    fn rank(&self, facts: InstanceFacts) -> InstanceRank {
        InstanceRank { readiness: facts.readiness, has_no_share: self.shares.is_zero(facts.traffic_group) }
    }
}

/// See [`TrafficVerdict::is_unproven`].
fn is_unproven(sets: impl Iterator<Item = (InstanceFacts, usize)> + Clone, has_priorities: bool) -> bool {
    let healthy = sets.filter(|(facts, _)| facts.is_healthy);
    let best = healthy.clone().map(|(facts, _)| facts.fail_open.priority).min();
    let mut selected = healthy.filter(|(facts, _)| !has_priorities || Some(facts.fail_open.priority) == best);
    matches!((selected.next(), selected.next()), (Some((only, 1)), None) if only.host() == HostStanding::Unheard)
}
