//! The problems of a datacenter, each once and grouped by cause: for `/v1/status/…`, `usher status` and the UI.
//!
//! ```text
//!   catalog, members, Raft, history, conditions, permissions ─► ClusterFacts ─► report ─► StatusReport
//!                                                                     └───────► instances ─► InstanceReport
//! ```
//!
//! Only [`facts`] reads from the agent; all else is pure. A report takes one pass over the catalog.

mod condition_text;
mod conditions;
mod diagnosis;
mod facts;
mod group;
mod hosts;
mod instances;
mod registrars;
mod report;
mod servers;
mod services;
mod timeline;
mod traffic;
mod wording;

use std::collections::BTreeSet;

use usher_cluster::agent::Datacenter;
use usher_model::api::{ProblemKind, ProblemSeverity, StatusReport};

pub(crate) use self::{
    conditions::{merge_conditions, own_conditions},
    diagnosis::effective_status,
    facts::ClusterFacts,
    instances::{list_failing_instances, list_instances},
    report::find_problems,
};
use crate::handler::context::RequestContext;

/// The report from this agent's own catalog, as the caller may see it.
pub(crate) fn status_report(cx: &RequestContext, datacenter: &Datacenter) -> StatusReport {
    find_problems(&ClusterFacts::gather(cx, datacenter))
}

/// The kinds of all critical problems, whatever the caller may read. A condition has its own name.
pub(crate) fn critical_kinds(cx: &RequestContext, datacenter: &Datacenter) -> BTreeSet<String> {
    let facts = ClusterFacts { caller: Box::new(facts::WholeView), ..ClusterFacts::gather(cx, datacenter) };
    let critical = find_problems(&facts).problems.into_iter().filter(|it| it.severity == ProblemSeverity::Critical);
    critical
        .filter_map(|problem| {
            // An id has the severity, the kind and the name of a condition.
            let word = if problem.kind == ProblemKind::AgentCondition { 2 } else { 1 };
            problem.id.split(' ').nth(word).map(str::to_owned)
        })
        .collect()
}

#[cfg(test)]
mod tests;
