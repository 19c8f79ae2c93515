//! The problems of registrars, from their sessions. Pure.

use std::collections::BTreeSet;

use usher_catalog::NodeEntry;
use usher_model::{
    api::{
        ProblemKind,
        ProblemSeverity::{Critical, Warning},
    },
    registrar::{CLUSTER_NODE_PREFIX, RegistrarState},
};
use usher_syntax::shortened;

use super::{facts::ClusterFacts, group::ProblemGroups};

const MAX_REASON_CHARS: usize = 300;

/// Adds a problem for each source on this node that has no current registrar, and for a cluster's node without any.
pub(super) fn examine<'a>(facts: &ClusterFacts<'_>, entry: &'a NodeEntry, groups: &mut ProblemGroups<'a>) {
    let node = entry.node.name.as_str();
    // A partial catalog has no sessions.
    if !facts.state.is_complete() {
        return;
    }
    // Reasons name services and addresses.
    let shown =
        |reason: &str| if facts.caller.is_operator() { shortened(reason, MAX_REASON_CHARS) } else { String::new() };
    let sessions = facts.state.sessions_of_node(node).value;
    let mut states: Vec<_> = sessions.iter().filter_map(|it| RegistrarState::from_session_name(&it.name)).collect();
    let mut add =
        |severity, cause: &str| groups.entry(severity, ProblemKind::Registrar, node, cause).nodes.insert(node);
    if states.is_empty() && node.starts_with(CLUSTER_NODE_PREFIX) {
        add(Critical, "no registrar is running");
    }
    states.sort_unstable();
    let mut sources = BTreeSet::new();
    for (state, source) in &states {
        // The best replica of a source counts. One that does not know its source may be a replica of any.
        if source.is_empty() && !sources.is_empty() || !sources.insert(source) {
            continue;
        }
        match state {
            RegistrarState::Current => {}
            RegistrarState::SourceUnreachable(reason) => _ = add(Critical, &shown(reason)),
            RegistrarState::Skipping(reason) | RegistrarState::Refused(reason) | RegistrarState::Conflict(reason) => {
                add(Warning, &shown(reason));
            }
        }
    }
}
