//! The newest report of each node, in the memory of a server.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use usher_model::NodeName;

use super::{limits::MAX_TABLE_BYTES, node_report::NodeReport};

/// Time for which a report is kept. That of a host that has left or failed still shows who was hit.
const KEEP_TIME: Duration = Duration::from_secs(3600);

/// Reports with their sizes.
#[derive(Debug, Default)]
pub struct QueryReportTable(Mutex<BTreeMap<NodeName, (Arc<NodeReport>, usize)>>);

impl QueryReportTable {
    /// Replaces the report of a node with one that has just been received.
    pub fn insert(&self, report: NodeReport) {
        let now = report.time_of(0);
        let bytes = size_of::<NodeReport>() + report.names.bytes();
        let mut reports = self.0.lock();
        reports.insert(report.node.clone(), (Arc::new(report), bytes));
        reports.retain(|_, (report, _)| report.age_at(now) < KEEP_TIME);
        let mut total: usize = reports.values().map(|(_, bytes)| bytes).sum();
        while total > MAX_TABLE_BYTES {
            let oldest = reports.iter().min_by_key(|(_, (report, _))| report.received).map(|(node, _)| node.clone());
            let Some((_, bytes)) = oldest.and_then(|node| reports.remove(&node)) else { return };
            total -= bytes;
        }
    }

    /// The reports of the hour before `now`, ordered by node.
    pub fn reports_at(&self, now: SystemTime) -> Vec<Arc<NodeReport>> {
        let reports = self.0.lock();
        reports.values().map(|(report, _)| report).filter(|report| report.age_at(now) < KEEP_TIME).cloned().collect()
    }
}
