//! Reads the rules for services.

use usher_model::{HealthStatus, Service};

use crate::{
    entry::ServiceEntry,
    fail_open::{FailOpenRule, FailingOpen},
    state::CatalogState,
    traffic::TrafficRule,
};

impl CatalogState {
    /// All fail-open rules of a complete state (`Topic::ServiceRules`), also those that have just ended.
    pub fn fail_open_rules(&self) -> impl Iterator<Item = &FailOpenRule> {
        self.fail_open.rules()
    }

    /// The rule that applies to the service with that name at `now`, in seconds since 1970.
    pub fn fail_open_rule(&self, name: &str, now: u64) -> Option<&FailOpenRule> {
        self.fail_open.in_force(name, now)
    }

    /// Like [`Self::fail_open_rules`].
    pub fn traffic_rules(&self) -> impl Iterator<Item = &TrafficRule> {
        self.traffic.rules()
    }

    /// Like [`Self::fail_open_rule`].
    pub fn traffic_rule(&self, name: &str, now: u64) -> Option<&TrafficRule> {
        self.traffic.in_force(name, now)
    }

    /// Whether the plain name of a service fails open at `now`, in seconds since 1970.
    pub fn failing_open(&self, entry: &ServiceEntry, now: u64) -> Option<FailingOpen> {
        if entry.non_critical().len() == entry.instances.len() {
            return None;
        }
        let instances = entry.instances.iter().map(|instance| (&**instance, instance.status != HealthStatus::Critical));
        self.fail_open_rule(entry.name(), now)?.judge(instances)
    }

    /// Whether a failing instance is returned at `now`, for the plain name of its service or for one of its tags.
    pub fn is_returned_by_fail_open(&self, node: &str, service: &Service, now: u64) -> bool {
        let name = &service.name;
        let Some((rule, entry)) = self.fail_open_rule(name, now).zip(self.service_entry(name).found()) else {
            return false;
        };
        let failing = entry.instance(node, &service.id).filter(|instance| instance.status == HealthStatus::Critical);
        let Some(failing) = failing else { return false };
        [None].into_iter().chain(service.tags.iter().map(Some)).any(|tag| {
            let selected =
                entry.instances.iter().filter(|other| tag.is_none_or(|tag| other.service.tags.contains(tag)));
            let judged = rule.judge(selected.map(|other| (&**other, other.status != HealthStatus::Critical)));
            judged.is_some_and(|open| open.admits(failing.as_ref().into()))
        })
    }
}
