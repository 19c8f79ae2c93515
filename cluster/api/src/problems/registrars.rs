//! The problems of Kubernetes registrars, from their sessions. Pure.

use usher_catalog::NodeEntry;
use usher_model::{
    api::{
        ProblemKind,
        ProblemSeverity::{Critical, Notice, Warning},
    },
    registrar::{CLUSTER_NODE_PREFIX, RegistrarState},
};

use super::{facts::ClusterFacts, group::ProblemGroups, wording::shortened};

const MAX_REASON_CHARS: usize = 300;

/// Adds a problem if this is the node of a cluster, and none of its registrars is current.
pub(super) fn examine<'a>(facts: &ClusterFacts<'_>, entry: &'a NodeEntry, groups: &mut ProblemGroups<'a>) {
    let node = entry.node.name.as_str();
    // A partial catalog has no sessions.
    if !node.starts_with(CLUSTER_NODE_PREFIX) || !facts.state.is_complete() {
        return;
    }
    // Reasons name services and addresses.
    let shown =
        |reason: &str| if facts.caller.is_operator() { shortened(reason, MAX_REASON_CHARS) } else { String::new() };
    let sessions = facts.state.sessions_of_node(node).value;
    let (severity, cause) = match sessions.iter().filter_map(|it| RegistrarState::from_session_name(&it.name)).min() {
        Some(RegistrarState::Current) => return,
        Some(RegistrarState::Skipping(reason)) => (Notice, shown(&reason)),
        Some(RegistrarState::Refused(reason)) => (Warning, shown(&reason)),
        Some(RegistrarState::SourceUnreachable(reason)) => (Critical, shown(&reason)),
        None => (Critical, "no registrar is running".to_owned()),
    };
    groups.entry(severity, ProblemKind::Registrar, node, &cause).nodes.insert(node);
}
