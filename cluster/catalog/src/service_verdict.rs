//! The [verdict](crate::in_service) for readers that have a list of instances: the HTTP API, Eureka, reports and the UI.

use usher_model::{HealthStatus, Service};

use crate::{
    Lookup,
    entry::{ServiceEntry, ServiceInstance},
    in_service::{ExclusionReason, InstanceFacts, InstanceReadiness, RequestRules, TrafficVerdict},
    state::CatalogState,
    traffic::{GroupShares, ServiceTrafficRule, TrafficSplit},
};

/// The settings of an agent's DNS that a verdict depends on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DnsCriteria {
    pub only_passing: bool,
    pub ignores_priorities: bool,
}

type HealthTest = fn(&ServiceInstance) -> bool;

impl DnsCriteria {
    /// [`ServiceVerdict::has_healthy_instance`], without judging the instances.
    pub fn has_healthy_instance(self, entry: &ServiceEntry) -> bool {
        let healthy = if self.only_passing { entry.passing() } else { entry.non_critical() };
        healthy.has_usable_address()
    }

    fn health_test(self) -> HealthTest {
        if self.only_passing { |instance| instance.status == HealthStatus::Passing } else { is_not_critical }
    }
}

/// The verdict on the instances of one request.
#[derive(Clone, Copy, Debug)]
pub struct ServiceVerdict<'s> {
    pub traffic: TrafficVerdict,
    pub rule: Option<ServiceTrafficRule<'s>>,
    is_healthy: HealthTest,
}

impl<'s> ServiceVerdict<'s> {
    fn new<'i>(
        instances: impl Iterator<Item = &'i ServiceInstance>,
        is_healthy: HealthTest,
        rule: Option<ServiceTrafficRule<'s>>,
        rules: RequestRules<'_>,
    ) -> Self {
        let empty = Self { traffic: TrafficVerdict::default(), rule, is_healthy };
        let sets: Vec<_> = instances.map(|instance| (empty.facts(instance), 1)).collect();
        Self { traffic: TrafficVerdict::new(sets.iter().copied(), rules), ..empty }
    }

    pub fn has_healthy_instance(&self) -> bool {
        self.traffic.healthy_readiness.is_some()
    }

    /// Whether DNS returns an instance, or the reason why it does not.
    pub fn judge(&self, instance: &ServiceInstance) -> Result<(), ExclusionReason> {
        if !instance.has_usable_address() {
            return Err(ExclusionReason::Unhealthy);
        }
        self.traffic.judge(self.facts(instance))
    }

    /// The reason why others take the clients of an instance, whatever its health.
    pub fn replacement_reason(&self, instance: &ServiceInstance) -> Option<ExclusionReason> {
        self.traffic.replacement_reason(self.facts(instance))
    }

    /// The traffic that DNS sends to each group of these instances.
    pub fn split(&self, instances: &[&ServiceInstance]) -> TrafficSplit {
        self.traffic.split(instances.iter().filter(|it| it.has_usable_address()).map(|it| (self.facts(it), 1)))
    }

    fn facts(&self, instance: &ServiceInstance) -> InstanceFacts {
        InstanceFacts {
            is_healthy: (self.is_healthy)(instance),
            readiness: InstanceReadiness::of(instance),
            traffic_group: self.rule.map_or(0, |rule| rule.group_of(instance)),
            fail_open: instance.into(),
        }
    }
}

fn is_not_critical(instance: &ServiceInstance) -> bool {
    instance.status != HealthStatus::Critical
}

fn shares_for(rule: Option<ServiceTrafficRule<'_>>, tags: &[&str]) -> GroupShares {
    match (rule, tags) {
        (None, _) => GroupShares::default(),
        (Some(rule), []) => GroupShares::new(rule.shares),
        (Some(rule), _) => {
            GroupShares::for_tags(rule.shares, |own| tags.iter().any(|tag| tag.eq_ignore_ascii_case(own)))
        }
    }
}

impl CatalogState {
    /// The verdict of DNS at `now`, in seconds since 1970, on the `instances` that a name with these tags stands for.
    pub fn dns_verdict<'i>(
        &self,
        service: &str,
        tags: &[&str],
        instances: impl Iterator<Item = &'i ServiceInstance>,
        criteria: DnsCriteria,
        now: u64,
    ) -> ServiceVerdict<'_> {
        let rule = self.traffic_rule(service, now);
        let rules = RequestRules {
            fail_open: self.fail_open_rule(service, now),
            shares: shares_for(rule, tags),
            has_priorities: !criteria.ignores_priorities,
        };
        ServiceVerdict::new(instances.filter(|it| it.has_usable_address()), criteria.health_test(), rule, rules)
    }

    /// The verdict for a list of the HTTP API, whose clients read checks, addresses and priorities themselves.
    pub fn list_verdict<'i>(
        &self,
        service: &str,
        tags: &[&str],
        instances: impl Iterator<Item = &'i ServiceInstance>,
    ) -> ServiceVerdict<'_> {
        self.judge_list(service, tags, instances, is_not_critical)
    }

    /// Keeps those of the healthy instances of a list that are in service. Returns their readiness.
    pub fn retain_in_service(
        &self,
        service: &str,
        tags: &[&str],
        healthy: &mut Vec<impl AsRef<ServiceInstance>>,
    ) -> Option<InstanceReadiness> {
        let verdict = self.judge_list(service, tags, healthy.iter().map(AsRef::as_ref), |_| true);
        healthy.retain(|instance| verdict.replacement_reason(instance.as_ref()).is_none());
        verdict.traffic.healthy_readiness
    }

    fn judge_list<'i>(
        &self,
        service: &str,
        tags: &[&str],
        instances: impl Iterator<Item = &'i ServiceInstance>,
        is_healthy: HealthTest,
    ) -> ServiceVerdict<'_> {
        // A list changes only with its index, so an expired rule applies until the leader removes it.
        let rule = self.traffic_rule(service, 0);
        let rules = RequestRules { shares: shares_for(rule, tags), ..RequestRules::default() };
        let mut instances: Vec<_> = instances.collect();
        // As in DNS, a version without usable addresses replaces no other. Unlike there, it stays in the list.
        if rule.is_some() && instances.iter().any(|it| is_healthy(it) && it.has_usable_address()) {
            instances.retain(|it| it.has_usable_address());
        }
        ServiceVerdict::new(instances.into_iter(), is_healthy, rule, rules)
    }

    /// Whether fail-open admits a failing instance at `now`, for the plain name of its service or for one of its tags.
    /// An agent that has not loaded the service returns none of its instances.
    pub fn is_returned_by_fail_open(&self, node: &str, service: &Service, now: u64) -> bool {
        let name = &service.name;
        let (Some(_), Lookup::Found(entry)) = (self.fail_open_rule(name, now), self.service_entry(name)) else {
            return false;
        };
        let Some(failing) = entry.instance(node, &service.id).filter(|it| !is_not_critical(it)) else { return false };
        [None].into_iter().chain(service.tags.iter().map(Some)).any(|tag| {
            let all = entry.instances.iter().map(AsRef::as_ref);
            let selected = all.filter(|it: &&ServiceInstance| tag.is_none_or(|tag| it.service.tags.contains(tag)));
            let verdict =
                self.dns_verdict(name, tag.map(String::as_str).as_slice(), selected, DnsCriteria::default(), now);
            verdict.judge(failing) != Err(ExclusionReason::Unhealthy)
        })
    }
}
