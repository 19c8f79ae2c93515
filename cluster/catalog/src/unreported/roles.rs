//! The roles of instances, such as `primary`, for an agent that may miss a switchover. Pure.

use std::{collections::BTreeMap, sync::Arc};

use usher_model::HealthStatus;

use crate::entry::{HostStanding, ServiceEntry, ServiceInstance};

/// All that a lookup can select an instance by: its tags, metadata, priority and health.
type Selectors<'e> = (&'e [String], &'e BTreeMap<String, String>, u16, &'e str);

/// The number of a service's instances with each set of selectors. It is empty if all are on one host, and so fail together.
pub(crate) struct RoleCounts<'e>(BTreeMap<Selectors<'e>, usize>);

impl<'e> RoleCounts<'e> {
    pub(crate) fn of(entry: &'e ServiceEntry) -> Self {
        let mut counts = BTreeMap::new();
        let mut hosts = entry.instances.iter().map(|instance| &instance.node.name);
        if hosts.next().is_some_and(|first| hosts.any(|other| other != first)) {
            entry.instances.iter().for_each(|instance| *counts.entry(selectors_of(instance)).or_default() += 1);
        }
        Self(counts)
    }

    /// Whether a lookup can select this instance alone. One that has an equal belongs to a pool, even after that has failed.
    pub(crate) fn is_unique(&self, instance: &'e ServiceInstance) -> bool {
        self.0.get(&selectors_of(instance)) == Some(&1)
    }
}

fn selectors_of(instance: &ServiceInstance) -> Selectors<'_> {
    let service = &instance.service;
    (&service.tags, &service.meta, service.srv_priority(), instance.status.as_str())
}

/// Its tags, such as `primary`, and `None` if it is healthy. Each may select it from the instances of its service.
pub(crate) fn roles_of(instance: &ServiceInstance) -> impl Iterator<Item = Option<&String>> {
    instance.service.tags.iter().map(Some).chain((instance.status != HealthStatus::Critical).then_some(None))
}

pub(crate) fn without_role(instance: &ServiceInstance, role: Option<&String>) -> Arc<ServiceInstance> {
    let mut instance = instance.clone();
    match role {
        Some(removed) => Arc::make_mut(&mut instance.service).tags.retain(|tag| tag != removed),
        None if instance.standing.is_on_dead_host() => {}
        // It stays in the answers that lack its successor.
        None => instance.standing.host = HostStanding::Silent,
    }
    Arc::new(instance)
}
