//! Keeps on disk what an agent has learned of other hosts during an outage, so that its restart brings none of them back.
//! The file exists only as long as the outage.

use std::{collections::BTreeMap, path::Path};

use serde::{Deserialize, Serialize};
use usher_catalog::unreported::UnreportedChanges;
use usher_model::NodeName;
use usher_platform::datadir::StateFile;

use super::dead_hosts::DeadHosts;

const FILE: &str = "outage.json";

/// Contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct OutageFindings {
    pub(super) dead: DeadHosts,
    pub(super) unreported: BTreeMap<NodeName, UnreportedChanges>,
}

pub(super) struct OutageFile {
    file: StateFile,
    pub(super) saved: OutageFindings,
}

impl OutageFile {
    /// Reads the file. One that cannot be used is ignored.
    pub(super) async fn open(data_dir: Option<&Path>) -> Self {
        let file = StateFile::unsynced(data_dir, FILE);
        let json = file.read().await;
        Self { file, saved: json.and_then(|json| serde_json::from_value(json).ok()).unwrap_or_default() }
    }

    /// Writes the findings if they have changed.
    pub(super) async fn save(&mut self, findings: OutageFindings) {
        if findings == self.saved {
            return;
        }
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
