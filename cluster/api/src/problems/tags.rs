//! Names with a tag that do not resolve, such as that of a primary, while their service does. Pure.
//!
//! The tag of a standby or a canary may well have no healthy instance, so only names that clients query count.

use std::collections::BTreeSet;

use usher_catalog::{ServiceInstance, in_service::ExclusionReason};
use usher_model::{
    AnyCase,
    api::{ProblemKind, ProblemSeverity},
};

use super::{
    facts::{ClusterFacts, JudgedService},
    group::ProblemGroups,
    wording::listed,
};

pub(super) fn examine<'a>(facts: &ClusterFacts<'_>, service: &JudgedService<'a>, groups: &mut ProblemGroups<'a>) {
    let has_failed = |instance: &&ServiceInstance| service.verdict.judge(instance) == Err(ExclusionReason::Unhealthy);
    let (failed, healthy): (Vec<_>, Vec<_>) = service.instances.iter().copied().partition(has_failed);
    if failed.is_empty() || service.is_down {
        return;
    }
    let mut lost = &tags_of(&failed) - &tags_of(&healthy);
    lost.retain(|tag| is_queried(&facts.failed_names, service.name, tag.0));
    if lost.is_empty() {
        return;
    }
    let cause = listed(lost.iter().map(|tag| tag.0));
    let group = groups.entry(ProblemSeverity::Critical, ProblemKind::FailedTag, service.name, &cause);
    for instance in failed.iter().filter(|it| it.service.tags.iter().any(|tag| lost.contains(&AnyCase(tag)))) {
        group.add_instance(service.name, instance);
    }
}

fn tags_of<'i>(instances: &[&'i ServiceInstance]) -> BTreeSet<AnyCase<'i>> {
    instances.iter().flat_map(|instance| &instance.service.tags).map(|tag| AnyCase(tag)).collect()
}

fn is_queried(names: &BTreeSet<String>, service: &str, tag: &str) -> bool {
    [format!("{tag}.{service}.service."), format!("_{service}._{tag}.")].iter().any(|prefix| {
        let prefix = prefix.to_ascii_lowercase();
        names.range(prefix.clone()..).next().is_some_and(|name| name.starts_with(&prefix))
    })
}
