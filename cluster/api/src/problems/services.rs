//! The problems of one service and of its instances. Pure.

use usher_catalog::{ServiceInstance, fail_open::FailingOpen};
use usher_model::{
    Check, HealthStatus,
    api::{
        HealthCounts, ProblemKind,
        ProblemSeverity::{self, Critical, Notice, Warning},
        StatusReport,
    },
};
use usher_syntax::counted;

use super::{
    diagnosis::{InstanceFault, alias_fault, effective_status},
    facts::{ClusterFacts, JudgedService},
    group::ProblemGroups,
    hosts::HostTable,
    timeline::ServiceTimeline,
    wording::by_number,
};

/// Counts a service and its instances in the report, and adds their problems. Only what the caller may read counts.
pub(super) fn examine<'a>(
    facts: &ClusterFacts<'_>,
    hosts: &HostTable<'_>,
    service: &JudgedService<'a>,
    report: &mut StatusReport,
    groups: &mut ProblemGroups<'a>,
) {
    let JudgedService { name, ref instances, verdict, is_down } = *service;
    let severity = if is_down { Critical } else { Warning };
    let timeline = ServiceTimeline::of(facts, name);
    let mut counts = HealthCounts::default();
    let (mut is_flapping, mut has_failing_checks) = (false, false);
    for instance in instances {
        count(&mut counts, effective_status(instance));
        count(&mut report.instances, effective_status(instance));
        let of_alias = || alias_fault(facts.dns, instance).map(InstanceFault::UnusableAddress);
        if let Some(fault) = InstanceFault::of(instance, hosts, &timeline, facts.now).or_else(of_alias) {
            is_flapping |= matches!(fault, InstanceFault::Flapping(_));
            has_failing_checks |= matches!(fault, InstanceFault::Check(_) | InstanceFault::Flapping(_));
            add_instance(name, severity, instance, &fault, hosts, &timeline, groups);
        }
        if instance.host_health().is_none() && instance.checks.iter().any(|check| is_never_run(check)) {
            groups.entry(Warning, ProblemKind::UnrunChecks, "", "").add_instance(name, instance);
        }
        if instance.service.draining && *effective_status(instance) != HealthStatus::Critical {
            groups.entry(Notice, ProblemKind::Draining, "", "").add_instance(name, instance);
        }
    }
    match (is_down, counts.passing == counts.total()) {
        (true, _) => report.services.critical += 1,
        (_, false) => report.services.warning += 1,
        (_, true) => report.services.passing += 1,
    }
    let only_warns = counts.passing == 0 && !is_flapping && !facts.state.has_only_own_instances(name);
    let group = if let Some(FailingOpen { healthy, total, .. }) = verdict.traffic.failing_open {
        let total = counted(total, "instance");
        let verb = by_number(healthy, "is", "are");
        let cause = format!("{healthy} of {total} {verb} healthy, so DNS also returns unhealthy ones");
        groups.entry(severity, ProblemKind::FailsOpen, name, &cause)
    } else if is_down || only_warns {
        groups.entry(severity, ProblemKind::NoHealthyInstance, "", "")
    } else {
        return;
    };
    group.services.insert(name);
    group.has_failing_checks |= has_failing_checks;
    // A failure that only this agent's corrections show is not recorded, so the last recorded one may be long over.
    let is_recorded = || facts.age.is_none() || instances.iter().all(|it| timeline.since(it).is_some());
    if is_down && is_recorded() {
        // A service that was never healthy is down since its first registration.
        group.add_time(timeline.last_loss().or_else(|| instances.iter().map(|it| timeline.since(it)).min().flatten()));
    }
}

/// Whether a check says what to connect to, and has no result. A program such as consul-esm would write its output.
fn is_never_run(check: &Check) -> bool {
    check.definition.target.as_ref().is_some_and(|target| target.kind().is_some()) && check.output.is_empty()
}

fn count(counts: &mut HealthCounts, status: &HealthStatus) {
    match status {
        HealthStatus::Passing => counts.passing += 1,
        HealthStatus::Critical => counts.critical += 1,
        HealthStatus::Warning | HealthStatus::Other(_) => counts.warning += 1,
    }
}

/// `severity` is that of a failed instance of this service.
fn add_instance<'a>(
    service: &'a str,
    severity: ProblemSeverity,
    instance: &'a ServiceInstance,
    fault: &InstanceFault,
    hosts: &HostTable<'_>,
    timeline: &ServiceTimeline,
    groups: &mut ProblemGroups<'a>,
) {
    let group = match fault {
        InstanceFault::HostFailed => hosts.group_of_failed(&instance.node.name, groups),
        InstanceFault::HostCutOff => groups.entry(Warning, ProblemKind::CutOffHosts, "", ""),
        InstanceFault::Maintenance(reason) => groups.entry(Notice, ProblemKind::Maintenance, reason, reason),
        InstanceFault::UnusableAddress(cause) => groups.entry(severity, ProblemKind::UnusableAddress, service, cause),
        InstanceFault::Flapping(record) => groups.entry(Warning, ProblemKind::Flapping, service, &record.cause),
        InstanceFault::Check(cause) => groups.failing_checks(severity, cause),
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
        InstanceFault::UnusableAddress(_) => {}
        InstanceFault::Maintenance(_) | InstanceFault::Check(_) => group.add_time(timeline.since(instance)),
    }
}
