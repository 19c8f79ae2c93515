//! Keeps on disk what an agent has learned of other hosts during an outage, so that its restart brings none of them back.
//! The file exists only as long as the outage.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use usher_catalog::unreported::UnreportedChanges;
use usher_model::NodeName;
use usher_platform::{
    blocking,
    datadir::{StagedFile, read_optional},
};

use super::dead_hosts::DeadHosts;

const FILE: &str = "outage.json";

/// Contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct OutageFindings {
    pub(super) dead: DeadHosts,
    pub(super) unreported: BTreeMap<NodeName, UnreportedChanges>,
}

pub(super) struct OutageFile {
    /// `None` without a data directory.
    path: Option<PathBuf>,
    pub(super) saved: OutageFindings,
}

impl OutageFile {
    /// Reads the file. One that cannot be used is ignored.
    pub(super) async fn open(data_dir: Option<&Path>) -> Self {
        let path = data_dir.map(|data_dir| data_dir.join(FILE));
        let stored = path.clone();
        let json = blocking::run(move || read_optional::<serde_json::Value>(&stored?)).await.ok().flatten();
        Self { path, saved: json.and_then(|json| serde_json::from_value(json).ok()).unwrap_or_default() }
    }

    /// Writes the findings if they have changed.
    pub(super) async fn save(&mut self, findings: OutageFindings) {
        let Some(path) = self.path.clone().filter(|_| findings != self.saved) else { return };
        self.saved = findings.clone();
        let write = blocking::run(move || write(&path, &findings));
        // A disk that hangs must not hold up the looks.
        if let Ok(Ok(Err(error))) = tokio::time::timeout(super::OUTAGE_INTERVAL, write).await {
            tracing::warn!(target: "agent", %error, "Cannot store which hosts have failed during the outage");
        }
    }
}

fn write(path: &Path, findings: &OutageFindings) -> io::Result<()> {
    if *findings == OutageFindings::default() {
        return fs::remove_file(path);
    }
    StagedFile::write_unsynced(path, &serde_json::to_vec(findings)?)?.publish()
}
