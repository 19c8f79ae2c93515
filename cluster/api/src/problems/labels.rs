//! Stable names that are invalid, or that do not stand for one instance. Pure.
//!
//! These are notices: many programs give their instances one ID on all hosts, and never use stable names.

use std::collections::BTreeMap;

use usher_catalog::ServiceInstance;
use usher_model::{
    api::{ProblemKind, ProblemSeverity::Notice},
    discoverability::describe_invalid_label,
    fold_case,
};

use super::{
    facts::{ClusterFacts, JudgedService},
    group::ProblemGroups,
};

pub(super) fn examine<'a>(facts: &ClusterFacts<'_>, service: &JudgedService<'a>, groups: &mut ProblemGroups<'a>) {
    let Some(domain) = &facts.stable_domain else { return };
    let mut by_label = BTreeMap::<_, Vec<&ServiceInstance>>::new();
    for instance in service.instances.iter().filter(|instance| !instance.standing.is_on_dead_host()) {
        if let Some(cause) = describe_invalid_label(&instance.service) {
            groups.entry(Notice, ProblemKind::InvalidLabel, service.name, &cause).add_instance(service.name, instance);
        }
        by_label.entry(fold_case(instance.label_source())).or_default().push(instance);
    }
    for claimants in by_label.into_values() {
        let [first, others @ ..] = claimants.as_slice() else { continue };
        // A database may be registered at several agents, and a pod has an instance for each address family.
        let is_rival = |other: &&ServiceInstance| other.node.name != first.node.name && other.address != first.address;
        if others.iter().any(is_rival) {
            let cause = format!("several hosts claim {}", first.stable_name(domain));
            let group = groups.entry(Notice, ProblemKind::SharedLabel, "", &cause);
            claimants.iter().for_each(|instance| group.add_instance(service.name, instance));
        }
    }
}
