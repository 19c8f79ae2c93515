//! The one function from the facts of a datacenter to its summary and its problems. Pure.

use std::{collections::BTreeSet, sync::Arc};

use usher_catalog::{NodeEntry, ServiceEntry};
use usher_cluster::agent::is_only_restored;
use usher_model::{
    AnyCase, HealthStatus, INVALID_DEFINITIONS, NODE_MAINTENANCE_ID, ServiceName,
    api::{
        ProblemKind,
        ProblemSeverity::{Critical, Notice, Warning},
        ProblemView, StatusReport,
    },
    cause::CheckCause,
    registrar::{CLUSTER_NODE_PREFIX, RegistrarState},
};
use usher_syntax::shortened;

use super::{
    conditions,
    diagnosis::{is_failing, maintenance_reason},
    facts::ClusterFacts,
    group::ProblemGroups,
    hosts::{HostState, HostTable},
    labels, registrars, selections, servers, services, traffic,
};

/// Problems listed of each kind and severity. The others are only counted.
const MAX_OF_KIND: usize = 10;
/// Characters of the reason why a definition is invalid.
const MAX_REASON_CHARS: usize = 300;

/// The report on these facts.
pub(crate) fn find_problems(facts: &ClusterFacts<'_>) -> StatusReport {
    examine(facts, facts.state.service_entries(), &facts.state.node_dump().value).0
}

/// The critical problems, each with the names that metrics have for it. Only a service that is down, or one of whose names
/// has failed, can be part of one, and only a node of such a service or of a registrar.
pub(super) fn find_critical(facts: &ClusterFacts<'_>) -> Vec<(ProblemView, Vec<String>)> {
    let has_failed_name = |entry: &ServiceEntry| facts.failed_names.contains_key(&ServiceName::from(entry.name()));
    let is_suspect = |entry: &ServiceEntry| {
        !facts.dns_criteria.has_healthy_instance(entry) || !facts.failed_names.is_empty() && has_failed_name(entry)
    };
    let services = facts.state.select_services(is_suspect);
    let hosts = services.iter().flat_map(|entry| &entry.instances).map(|instance| instance.node.name.as_str());
    let sessions = facts.state.sessions().value;
    let registrars = sessions.iter().filter(|session| RegistrarState::from_session_name(&session.name).is_some());
    let names: BTreeSet<_> = hosts.chain(registrars.map(|session| session.node.as_str())).map(AnyCase).collect();
    let nodes =
        facts.state.select_nodes(|name| name.starts_with(CLUSTER_NODE_PREFIX) || names.contains(&AnyCase(name)));
    let (report, labels) = examine(facts, services.iter().copied(), nodes);
    report.problems.into_iter().zip(labels).filter(|(problem, _)| problem.severity == Critical).collect()
}

/// The report on these services and nodes, and the names that metrics have for each of its problems.
fn examine<'a>(
    facts: &'a ClusterFacts<'_>,
    services: impl IntoIterator<Item = &'a ServiceEntry>,
    nodes: impl IntoIterator<Item = &'a Arc<NodeEntry>>,
) -> (StatusReport, Vec<Vec<String>>) {
    let judged: Vec<_> = services.into_iter().filter_map(|entry| facts.judge(entry)).collect();
    let hosts = HostTable::of(facts).with_services(&judged);
    let mut report = StatusReport { hosts: hosts.counts(), ..StatusReport::default() };
    let mut groups = ProblemGroups::default();
    servers::examine(facts, &mut report, &mut groups);
    conditions::examine(facts, &mut groups);
    for name in hosts.names_in(HostState::Restarting) {
        groups.entry(Notice, ProblemKind::RestartingHosts, "", "").nodes.insert(name);
    }
    for name in hosts.names_in(HostState::Failed) {
        hosts.group_of_failed(name, &mut groups).nodes.insert(name);
    }
    for name in hosts.names_in(HostState::CutOff) {
        groups.entry(Warning, ProblemKind::CutOffHosts, "", "").nodes.insert(name);
    }
    for service in &judged {
        services::examine(facts, &hosts, service, &mut report, &mut groups);
        selections::examine(facts, service, &mut groups);
        traffic::examine(service, &mut groups);
        labels::examine(facts, service, &mut groups);
    }
    selections::examine_removed(facts, &mut groups);
    for entry in nodes {
        if facts.may_read_node(&entry.node.name) && hosts.state(&entry.node.name) != Some(HostState::Failed) {
            examine_node(entry, &hosts, &mut groups);
            registrars::examine(facts, entry, &mut groups);
        }
    }
    let (keyed, omitted) = groups.into_problems(facts, MAX_OF_KIND);
    let (labels, problems) = keyed.into_iter().unzip();
    let mut report = StatusReport { problems, omitted, source: facts.source(), ..report };
    report.set_verdict(facts.caller.has_hidden_items());
    (report, labels)
}

/// Adds the problems of a node's own checks. Its instances, if it has any, are in the same groups.
fn examine_node<'a>(entry: &'a NodeEntry, hosts: &HostTable<'_>, groups: &mut ProblemGroups<'a>) {
    let mut add = |severity, kind, key: &str, cause: &str| {
        groups.entry(severity, kind, key, cause).nodes.insert(&entry.node.name);
    };
    for reason in entry.check(INVALID_DEFINITIONS).iter().flat_map(|check| check.notes.lines()) {
        let reason = shortened(reason, MAX_REASON_CHARS);
        add(Warning, ProblemKind::InvalidDefinition, &reason, &reason);
    }
    if is_only_restored(entry) {
        add(Warning, ProblemKind::RestoredHosts, "", "");
    }
    if let Some(reason) = entry.check(NODE_MAINTENANCE_ID).map(|check| maintenance_reason(check)) {
        return add(Notice, ProblemKind::Maintenance, &reason, &reason);
    }
    for check in entry.checks_of("").filter(|check| is_failing(check)) {
        let cause = CheckCause::of(check, &entry.node, "");
        let severity = if check.status == HealthStatus::Critical { hosts.severity(&entry.node.name) } else { Warning };
        groups.failing_checks(severity, &cause).nodes.insert(&entry.node.name);
    }
}
