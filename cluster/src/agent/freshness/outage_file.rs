//! Keeps on disk what an agent has learned of other hosts during an outage, so that its restart brings none of them back.
//! The file exists only as long as the outage.

use std::{path::Path, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use usher_platform::datadir::StateFile;

use super::{dead_hosts::DeadHosts, host_views::HostRecords};

const FILE: &str = "outage.json";
/// Pause after a write for each record in it, so that a large outage costs no more than a small one.
const PAUSE_PER_RECORD: Duration = Duration::from_millis(2);

/// Contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct OutageFindings {
    pub(super) dead: DeadHosts,
    #[serde(rename = "unreported")]
    pub(super) records: HostRecords,
}

pub(super) struct OutageFile {
    file: StateFile,
    next_write: Instant,
    pub(super) saved: OutageFindings,
}

impl OutageFile {
    /// Reads the file. One that cannot be used is ignored.
    pub(super) async fn open(data_dir: Option<&Path>) -> Self {
        let file = StateFile::unsynced(data_dir, FILE);
        let json = file.read().await;
        let saved = json.and_then(|json| serde_json::from_value(json).ok()).unwrap_or_default();
        Self { file, next_write: Instant::now(), saved }
    }

    /// Writes the findings if they have changed.
    pub(super) async fn save(&mut self, findings: OutageFindings) {
        let now = Instant::now();
        if now < self.next_write || findings == self.saved {
            return;
        }
        self.next_write = now + PAUSE_PER_RECORD.mul_f64(findings.records.len() as f64);
        self.saved = findings;
        let has_findings = self.saved != OutageFindings::default();
        let write =
            async { self.file.set(has_findings.then(|| serde_json::to_string(&self.saved)).transpose()?).await };
        // A disk that hangs must not delay the detection of failures.
        if let Ok(Err(error)) = tokio::time::timeout(super::OUTAGE_INTERVAL, write).await {
            tracing::warn!(target: "agent", %error, "Cannot store which hosts have failed during the outage");
        }
    }
}
