//! Instances with their health and its reason, by the same rules as problems. Pure.

use usher_catalog::{Lookup, ServiceEntry, ServiceInstance, in_service::ExclusionReason};
use usher_model::{
    HealthStatus,
    api::{InstanceDefinition, InstanceReport, InstanceStatus, format_time},
};

use super::{
    diagnosis::{InstanceFault, effective_status},
    facts::{ClusterFacts, JudgedService},
    hosts::HostTable,
    timeline::ServiceTimeline,
};

/// Instances listed. The others are only counted.
const MAX_INSTANCES: usize = 10_000;

/// The instances that a request asks for. An empty text stands for all.
#[derive(Clone, Copy, Debug, Default)]
pub struct InstanceFilter<'a> {
    pub service: &'a str,
    pub id: &'a str,
    pub only_failing: bool,
    pub with_definitions: bool,
}

/// The matching instances that the caller may read.
pub fn list_instances(facts: &ClusterFacts<'_>, filter: InstanceFilter<'_>) -> InstanceReport {
    let InstanceFilter { service, id, only_failing, with_definitions } = filter;
    let has_id = |instance: &ServiceInstance| id.is_empty() || instance.service.id == id;
    let entries: Vec<&ServiceEntry> = match service {
        "" => facts.state.select_services(|entry| entry.instances.iter().any(|instance| has_id(instance))),
        name => match facts.state.service_entry(name) {
            Lookup::Found(entry) => vec![entry],
            // The report's source says whether it is from a cache.
            Lookup::Absent | Lookup::NotLoaded(_) => Vec::new(),
        },
    };
    let hosts = match entries.as_slice() {
        [only] => HostTable::of_nodes(facts, only.instances.iter().map(|instance| instance.node.name.as_str())),
        _ => HostTable::of(facts),
    };
    let mut report = InstanceReport::default();
    for JudgedService { name, instances, verdict, .. } in entries.into_iter().filter_map(|entry| facts.judge(entry)) {
        let listed_before = report.instances.len();
        let timeline = ServiceTimeline::of(facts, name);
        for instance in instances.iter().filter(|instance| has_id(instance)) {
            let fault = InstanceFault::of(instance, &hosts, &timeline, facts.now);
            if only_failing && fault.is_none() {
                continue;
            }
            if report.instances.len() == MAX_INSTANCES {
                report.omitted += 1;
                continue;
            }
            let since = timeline.since(instance).map_or_default(format_time);
            let exclusion = verdict.judge(instance).err().filter(|reason| *reason != ExclusionReason::Unhealthy);
            let exclusion = exclusion.map_or_default(|reason| reason.describe(instance));
            let dns_name = facts.stable_domain.as_ref().map_or_default(|domain| instance.stable_name(domain));
            report.instances.push(InstanceStatus {
                dns_name,
                since,
                exclusion,
                definition: with_definitions.then(|| definition(instance)),
                ..instance_status(instance, fault.as_ref())
            });
        }
        if report.instances.len() > listed_before {
            report.traffic.extend(verdict.rule.map(|rule| rule.effect(name, &verdict.split(&instances))));
        }
    }
    InstanceReport { source: facts.source(), ..report }
}

fn definition(instance: &ServiceInstance) -> InstanceDefinition {
    InstanceDefinition::new(&instance.service, instance.own_checks().map(|check| check.as_ref().into()).collect())
}

fn instance_status(instance: &ServiceInstance, fault: Option<&InstanceFault>) -> InstanceStatus {
    let ServiceInstance { node, service, .. } = instance;
    let status = effective_status(instance);
    let health = match fault {
        Some(InstanceFault::Maintenance(_)) => "maintenance",
        _ if service.draining && *status != HealthStatus::Critical => "draining",
        _ => status.as_str(),
    };
    InstanceStatus {
        service: service.name.to_string(),
        id: service.id.to_string(),
        node: node.name.to_string(),
        address: service.address_or(&node.address).to_owned(),
        port: service.port,
        tags: service.tags.clone(),
        health: health.to_owned(),
        flapping: matches!(fault, Some(InstanceFault::Flapping(_))),
        reason: fault.map_or_default(InstanceFault::describe),
        ..InstanceStatus::default()
    }
}
