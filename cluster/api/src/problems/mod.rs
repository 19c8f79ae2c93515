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
mod labels;
mod registrars;
mod report;
mod selections;
mod servers;
mod services;
mod timeline;
mod traffic;
mod wording;

use std::collections::{BTreeMap, BTreeSet};

use usher_cluster::agent::Datacenter;
use usher_http::context::RequestContext;
use usher_model::api::StatusReport;

pub(crate) use self::{
    conditions::merge_conditions,
    facts::{ONLY_PASSING_PARAM, dns_criteria},
    report::find_problems,
};
pub use self::{
    conditions::own_conditions,
    diagnosis::{alias_fault, effective_status},
    facts::ClusterFacts,
    hosts::{HostState, HostTable},
    instances::{InstanceFilter, list_instances},
};

/// The report from this agent's own catalog, as the caller may see it.
pub fn status_report(cx: &RequestContext, datacenter: &Datacenter) -> StatusReport {
    find_problems(&ClusterFacts::gather(cx, datacenter))
}

/// The kinds of all critical problems with their first nodes, whatever the caller may read.
pub(crate) fn critical_kinds(cx: &RequestContext, datacenter: &Datacenter) -> BTreeMap<String, BTreeSet<String>> {
    let facts = ClusterFacts { caller: Box::new(facts::WholeView), ..ClusterFacts::gather(cx, datacenter) };
    let mut kinds = BTreeMap::<String, BTreeSet<String>>::new();
    for (problem, names) in report::find_critical(&facts) {
        for name in names {
            kinds.entry(name).or_default().extend(problem.nodes.iter().cloned());
        }
    }
    kinds
}

#[cfg(test)]
mod tests;
