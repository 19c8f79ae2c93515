//! The problems of a datacenter, each once and grouped by cause: for `/v1/status/…`, `usher status` and the web page.
//!
//! ```text
//!   catalog, members, Raft, history, the caller's permissions ─► ClusterFacts ─► report ─► StatusReport
//!                                                                      └───────► instances ─► InstanceReport
//! ```
//!
//! Only [`facts`] reads from the agent; all else is pure. A report takes one pass over the catalog.

mod cause;
mod diagnosis;
mod facts;
mod group;
mod hosts;
mod instances;
mod report;
mod servers;
mod services;
mod timeline;
mod wording;

use usher_cluster::agent::Datacenter;
use usher_model::api::StatusReport;

pub(crate) use self::{
    facts::ClusterFacts,
    instances::{list_failing_instances, list_instances},
    report::{add_failed_listeners, find_problems},
};
use crate::handler::context::RequestContext;

/// The report from this agent's own catalog, as the caller may see it.
pub(crate) fn status_report(cx: &RequestContext, datacenter: &Datacenter) -> StatusReport {
    let facts = ClusterFacts::gather(cx, datacenter);
    let mut report = find_problems(&facts);
    add_failed_listeners(&mut report, &facts, &failed_listeners(cx));
    report
}

/// Descriptions of this agent's DNS listeners that have stopped serving.
pub(crate) fn failed_listeners(cx: &RequestContext) -> Vec<String> {
    cx.dns.as_ref().map_or_else(Vec::new, |dns| dns.failed_listeners())
}

#[cfg(test)]
mod tests;
