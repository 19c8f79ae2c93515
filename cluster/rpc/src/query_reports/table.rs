//! The newest report of each process of each node, in the memory of a server.

use std::{collections::BTreeMap, sync::Arc, time::SystemTime};

use parking_lot::Mutex;
use usher_model::NodeName;

use super::{
    limits::{KEEP_TIME, MAX_TABLE_BYTES},
    node_report::NodeReport,
};

/// Reports with their sizes.
#[derive(Debug, Default)]
pub struct QueryReportTable(Mutex<BTreeMap<ReportKey, (Arc<NodeReport>, usize)>>);

/// A node, and a process of its agent.
type ReportKey = (NodeName, Option<u64>);

impl QueryReportTable {
    /// Replaces the report of a process with one that has just been received. Those of the node's earlier processes stay,
    /// unless they have no queries.
    pub fn insert(&self, report: NodeReport) {
        let now = report.time_of(0);
        let bytes = size_of::<NodeReport>() + report.names.bytes();
        let mut reports = self.0.lock();
        let is_useless = |other: &NodeReport| other.names.iter().next().is_none() && other.node == report.node;
        reports.retain(|_, (other, _)| other.age_at(now) < KEEP_TIME && !is_useless(other));
        reports.insert((report.node.clone(), report.process), (Arc::new(report), bytes));
        let mut total: usize = reports.values().map(|(_, bytes)| bytes).sum();
        while total > MAX_TABLE_BYTES {
            let oldest = reports.iter().min_by_key(|(_, (report, _))| report.received).map(|(key, _)| key.clone());
            let Some((_, bytes)) = oldest.and_then(|key| reports.remove(&key)) else { return };
            total -= bytes;
        }
    }

    /// The reports that have any queries.
    pub fn reports_with_queries(&self, now: SystemTime) -> Vec<Arc<NodeReport>> {
        let mut reports = self.reports_at(now);
        reports.retain(|report| report.names.iter().next().is_some());
        reports
    }

    /// The reports of the hour before `now`, ordered by node.
    pub fn reports_at(&self, now: SystemTime) -> Vec<Arc<NodeReport>> {
        let reports = self.0.lock();
        reports.values().map(|(report, _)| report).filter(|report| report.age_at(now) < KEEP_TIME).cloned().collect()
    }
}
