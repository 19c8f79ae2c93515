//! Reads the rules by which services fail open.

use usher_model::{AnyCase, HealthStatus, Service};

use crate::{
    entry::ServiceEntry,
    fail_open::{FailOpenRule, FailingOpen},
    state::CatalogState,
};

impl CatalogState {
    /// All rules of a complete state (`Topic::FailOpen`), also those that have just ended.
    pub fn fail_open_rules(&self) -> impl Iterator<Item = &FailOpenRule> {
        self.fail_open.rules()
    }

    /// The rule that applies to the service with that name at `now`, in seconds since 1970.
    pub fn fail_open_rule<'s>(&'s self, name: &'s str, now: u64) -> Option<&'s FailOpenRule> {
        self.fail_open_rules_of(name).find(|rule| rule.is_in_force(now))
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

    /// The rules for a service, the most specific first.
    pub(crate) fn fail_open_rules_of<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s FailOpenRule> {
        let subscribed = self.subscribed.as_ref().and_then(|subscribed| subscribed.fail_open.get(&AnyCase(name)));
        subscribed.into_iter().flat_map(|rules| rules.iter()).chain(self.fail_open.matching(name))
    }
}
