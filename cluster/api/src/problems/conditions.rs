//! The conditions that agents report of themselves: the kinds of all members by gossip, and the details of this agent. Pure.

use usher_cluster::agent::published_conditions;
use usher_gossip::membership::MemberStatus;
use usher_model::api::{ProblemKind, ProblemView, StatusReport};
use usher_platform::conditions::ConditionKind;
use usher_syntax::shortened;

use super::{condition_text::text_of, facts::ClusterFacts, group::ProblemGroups};

/// Characters of one detail, and details of one kind that a cause has.
const MAX_DETAIL_CHARS: usize = 300;
const MAX_DETAILS: usize = 3;

/// Adds the conditions of all members, and those of this agent with their details.
pub(super) fn examine<'a>(facts: &'a ClusterFacts<'_>, groups: &mut ProblemGroups<'a>) {
    add_own(facts, groups);
    for member in facts.members.iter().filter(|member| member.name != facts.node) {
        let is_running = member.status == MemberStatus::Alive || member.is_unreachable();
        let is_shown = |kind: &ConditionKind| {
            is_running && facts.may_read_node(&member.name) && !is_effect(*kind, published_conditions(member))
        };
        for kind in published_conditions(member).filter(is_shown) {
            groups
                .entry(text_of(kind).severity, ProblemKind::AgentCondition, kind.name(), "")
                .nodes
                .insert(&member.name);
        }
    }
}

/// Whether a condition follows from one of the `others` of its agent, and so is no problem of its own.
fn is_effect(kind: ConditionKind, mut others: impl Iterator<Item = ConditionKind>) -> bool {
    use ConditionKind::{BackupFailing, DiskFull, DiskHung, DiskSpaceLow, LeaderStalled, ServerLagging};
    let causes: &[ConditionKind] = match kind {
        BackupFailing | DiskHung | DiskSpaceLow => &[DiskFull],
        LeaderStalled | ServerLagging => &[DiskFull, DiskHung],
        _ => &[],
    };
    others.any(|other| causes.contains(&other))
}

/// Whether a condition of this server reports its lag, or the cause of that.
pub(super) fn explains_lag(facts: &ClusterFacts<'_>, server: &str) -> bool {
    use ConditionKind::{DiskFull, DiskHung, ServerLagging};
    let members = facts.members.iter().filter(|member| member.name == server && facts.may_read_node(server));
    members.flat_map(published_conditions).any(|it| matches!(it, DiskFull | DiskHung | ServerLagging))
}

/// The conditions of the agent that has gathered `facts`.
pub fn own_conditions(facts: &ClusterFacts<'_>) -> Vec<ProblemView> {
    let mut groups = ProblemGroups::default();
    add_own(facts, &mut groups);
    groups.into_problems(facts, usize::MAX).0.into_iter().map(|(_, problem)| problem).collect()
}

/// Adds these to the report of another agent, which has at most their kinds.
pub(crate) fn merge_conditions(report: &mut StatusReport, own: Vec<ProblemView>) {
    for problem in own {
        match report.problems.iter_mut().find(|known| known.id == problem.id) {
            Some(known) => known.cause = problem.cause,
            None => report.problems.push(problem),
        }
        report.set_verdict(false);
    }
    report.problems.sort_by_key(|problem| (problem.severity, problem.kind));
}

fn add_own<'a>(facts: &'a ClusterFacts<'_>, groups: &mut ProblemGroups<'a>) {
    if facts.conditions.is_empty() || !facts.may_read_node(&facts.node) {
        return;
    }
    for same in facts.conditions.chunk_by(|one, other| one.kind == other.kind) {
        let Some(kind) = same.first().map(|condition| condition.kind) else { continue };
        if is_effect(kind, facts.conditions.iter().map(|condition| condition.kind)) {
            continue;
        }
        let mut details: Vec<String> =
            same.iter().take(MAX_DETAILS).map(|it| shortened(&it.detail, MAX_DETAIL_CHARS)).collect();
        details.extend((same.len() > MAX_DETAILS).then(|| format!("and {} more", same.len() - MAX_DETAILS)));
        // Details name files and services.
        let cause = if facts.caller.may_read_agent(&facts.node) { details.join("; ") } else { String::new() };
        groups
            .entry(text_of(kind).severity, ProblemKind::AgentCondition, kind.name(), &cause)
            .nodes
            .insert(&facts.node);
    }
}

#[cfg(test)]
mod tests {
    use super::{ConditionKind::*, is_effect};

    #[test]
    fn a_failed_disk_explains_what_follows_from_it() {
        for (raised, expected) in [
            (&[DiskFull, DiskHung, DiskSpaceLow, ServerLagging][..], &[DiskFull][..]),
            (&[DiskHung, DiskSpaceLow, LeaderStalled, ServerLagging], &[DiskHung, DiskSpaceLow]),
            (&[ServerLagging], &[ServerLagging]),
        ] {
            let causes = raised.iter().copied().filter(|kind| !is_effect(*kind, raised.iter().copied()));
            assert_eq!(Vec::from_iter(causes), expected);
        }
    }
}
