//! Traffic rules whose effect is probably not intended. Pure.

use usher_catalog::{ServiceInstance, in_service::ExclusionReason};
use usher_model::{
    HealthStatus,
    api::{ProblemKind, ProblemSeverity},
};
use usher_syntax::counted;

use super::{facts::JudgedService, group::ProblemGroups};

/// Multiple of an even part of the traffic from which an instance counts as overloaded.
const OVERLOAD_FACTOR: f64 = 4.0;

/// Adds a warning if the rule of a service gives instances many times their part, or traffic although their share is 0.
pub(super) fn examine<'a>(service: &JudgedService<'a>, groups: &mut ProblemGroups<'a>) {
    if let Some(cause) = find_cause(service) {
        groups
            .entry(ProblemSeverity::Warning, ProblemKind::UnevenTraffic, service.name, &cause)
            .services
            .insert(service.name);
    }
}

fn find_cause(service: &JudgedService<'_>) -> Option<String> {
    let verdict = &service.verdict;
    let effect = verdict.rule?.effect(service.name, &verdict.split(&service.instances));
    let total: usize = effect.groups.iter().map(|group| group.instances).sum();
    let is_passing = |it: &&&ServiceInstance| it.status == HealthStatus::Passing;
    let passing: Vec<_> =
        service.instances.iter().filter(is_passing).map(|it| verdict.replacement_reason(it)).collect();
    if passing.contains(&Some(ExclusionReason::NoShare)) && !passing.contains(&None) {
        return Some(format!(
            "no instance with a share of {} passes, so requests with ?passing get the others",
            effect.rule
        ));
    }
    effect.groups.iter().filter(|group| group.percent > 0.0).find_map(|group| {
        let summary = format!("{} sends {:.0} % to", effect.rule, group.percent);
        // A rule for a prefix also matches services that use none of its tags.
        if verdict.traffic.is_taken_over() && (verdict.traffic.has_several_groups || !group.tag.is_empty()) {
            let instances = counted(group.instances, "instance");
            return Some(format!("{summary} {instances} with a share of 0, because no other one is in service"));
        }
        let even_percent = 100.0 * group.instances as f64 / total as f64;
        (group.percent >= OVERLOAD_FACTOR * even_percent)
            .then(|| format!("{summary} {} of {total} instances", group.instances))
    })
}
