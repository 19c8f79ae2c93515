//! A report as a server keeps it, with its node and its time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use usher_model::{NodeName, api::QueryStats};
use usher_platform::clock::since_1970;

use super::{packed::PackedNames, report::QueryReport};

/// A report with its origin.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeReport {
    pub(super) node: NodeName,
    pub(super) process: Option<u64>,
    /// The time that its ages refer to, by this host's clock, in seconds since 1970.
    pub(super) received: u64,
    pub(super) names: PackedNames,
    /// Whether names were left out.
    pub(super) is_partial: bool,
}

impl NodeReport {
    pub fn new(node: String, report: &QueryReport, now: SystemTime) -> Self {
        let names = PackedNames::new(&report.names);
        Self {
            node: node.into(),
            process: report.process,
            received: since_1970(now).as_secs().saturating_sub(report.delay.unwrap_or(0)),
            names,
            is_partial: report.is_partial,
        }
    }

    /// All of this agent's own statistics, which were read at `now`.
    pub fn own(node: &str, stats: QueryStats, now: SystemTime) -> Self {
        Self::new(node.to_owned(), &QueryReport::new(stats, now), now)
    }

    /// Whether it is a report of this process.
    pub fn is_of_process(&self, process: u64) -> bool {
        self.process == Some(process)
    }

    pub fn node(&self) -> &str {
        &self.node
    }

    /// The time that an age in this report stands for.
    pub(super) fn time_of(&self, age: u32) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(self.received.saturating_sub(age.into()))
    }

    pub(super) fn age_at(&self, now: SystemTime) -> Duration {
        now.duration_since(self.time_of(0)).unwrap_or_default()
    }
}
