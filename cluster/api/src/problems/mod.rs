//! The problems of a datacenter, each once and grouped by cause: for `/v1/status/…`, `usher status` and the UI.
//!
//! ```text
//!   catalog, members, Raft, history, conditions, permissions ─► ClusterFacts ─► report ─► StatusReport
//!                                                                     └───────► instances ─► InstanceReport
//! ```
//!
//! Only [`facts`] reads from the agent; all else is pure. A report takes one pass over the catalog.

mod cause;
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
mod wording;

use usher_cluster::agent::Datacenter;
use usher_model::api::StatusReport;

pub(crate) use self::{
    conditions::{merge_conditions, own_conditions},
    facts::ClusterFacts,
    instances::{list_failing_instances, list_instances},
    report::find_problems,
};
use crate::handler::context::RequestContext;

/// The report from this agent's own catalog, as the caller may see it.
pub(crate) fn status_report(cx: &RequestContext, datacenter: &Datacenter) -> StatusReport {
    find_problems(&ClusterFacts::gather(cx, datacenter))
}

#[cfg(test)]
mod tests;
