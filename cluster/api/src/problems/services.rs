//! The problems of one service and of its instances. Pure.

use std::time::UNIX_EPOCH;

use usher_catalog::{ServiceEntry, ServiceInstance};
use usher_model::{
    HealthStatus,
    api::{
        HealthCounts, ProblemKind,
        ProblemSeverity::{self, Critical, Notice, Warning},
        StatusReport,
    },
};

use super::{
    diagnosis::InstanceFault,
    facts::ClusterFacts,
    group::ProblemGroups,
    hosts::HostTable,
    timeline::ServiceTimeline,
    wording::{by_number, counted},
};

/// Counts a service and its instances in the report, and adds their problems. Only what the caller may read counts.
pub(super) fn examine<'a>(
    facts: &ClusterFacts<'_>,
    hosts: &HostTable<'_>,
    entry: &'a ServiceEntry,
    report: &mut StatusReport,
    groups: &mut ProblemGroups<'a>,
) {
    let name = entry.name();
    let instances = facts.readable_instances(entry);
    if instances.is_empty() {
        return;
    }
    let timeline = ServiceTimeline::of(facts, name);
    let mut counts = HealthCounts::default();
    let mut is_flapping = false;
    for instance in &instances {
        count(&mut counts, &instance.status);
        count(&mut report.instances, &instance.status);
        if let Some(fault) = InstanceFault::of(instance, hosts, &timeline, facts.now) {
            is_flapping |= matches!(fault, InstanceFault::Flapping(_));
            add_instance(name, instance, &fault, hosts, &timeline, groups);
        }
    }
    let healthy = counts.passing + counts.warning;
    // Of some services an agent without a server knows only its own instances.
    let has_all = !facts.state.has_only_own_instances(name);
    match (healthy, counts.passing == counts.total()) {
        (0, _) if has_all => report.services.critical += 1,
        (_, false) => report.services.warning += 1,
        (_, true) => report.services.passing += 1,
    }
    let severity = if healthy == 0 { Critical } else { Warning };
    let now = facts.now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let group = if counts.critical > 0 && facts.state.failing_open(entry, now).is_some() {
        let total = counted(counts.total(), "instance");
        let verb = by_number(healthy, "is", "are");
        let cause = format!("{healthy} of {total} {verb} healthy, so DNS also returns unhealthy ones");
        groups.entry(severity, ProblemKind::FailsOpen, name, &cause)
    } else if has_all && (healthy == 0 || counts.passing == 0 && !is_flapping) {
        groups.entry(severity, ProblemKind::NoHealthyInstance, "", "")
    } else {
        return;
    };
    group.services.insert(name);
    if healthy == 0 {
        // A service that was never healthy is down since its first registration.
        group.add_time(timeline.last_loss().or_else(|| instances.iter().map(|it| timeline.since(it)).min().flatten()));
    }
}

fn count(counts: &mut HealthCounts, status: &HealthStatus) {
    match status {
        HealthStatus::Passing => counts.passing += 1,
        HealthStatus::Critical => counts.critical += 1,
        HealthStatus::Warning | HealthStatus::Other(_) => counts.warning += 1,
    }
}

/// The severity of a check that does not pass.
pub(super) fn severity_of(status: &HealthStatus) -> ProblemSeverity {
    if *status == HealthStatus::Critical { Critical } else { Warning }
}

fn add_instance<'a>(
    service: &'a str,
    instance: &'a ServiceInstance,
    fault: &InstanceFault,
    hosts: &HostTable<'_>,
    timeline: &ServiceTimeline,
    groups: &mut ProblemGroups<'a>,
) {
    let group = match fault {
        InstanceFault::HostFailed => {
            let cause = hosts.cause(&instance.node.name);
            groups.entry(Critical, ProblemKind::FailedHosts, cause, cause)
        }
        InstanceFault::HostCutOff => groups.entry(Warning, ProblemKind::CutOffHosts, "", ""),
        InstanceFault::Maintenance(reason) => groups.entry(Notice, ProblemKind::Maintenance, reason, reason),
        InstanceFault::Flapping(record) => groups.entry(Warning, ProblemKind::Flapping, service, &record.cause),
        InstanceFault::Check(cause) => {
            groups.entry(severity_of(&instance.status), ProblemKind::FailingChecks, &cause.key, &cause.text)
        }
    };
    group.add_instance(service, instance);
    match fault {
        InstanceFault::Flapping(record) => {
            group.failures = group.failures.max(record.failures);
            group.add_time(Some(record.since));
        }
        // An instance that had failed before its host tells nothing about the host.
        InstanceFault::HostFailed | InstanceFault::HostCutOff => {
            timeline.since_by_host(instance).into_iter().for_each(|since| group.add_time(Some(since)));
        }
        InstanceFault::Maintenance(_) | InstanceFault::Check(_) => group.add_time(timeline.since(instance)),
    }
}
