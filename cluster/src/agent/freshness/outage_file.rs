//! Keeps on disk what an agent has learned of other hosts during an outage, so that its restart brings none of them back.
//! The file exists only as long as the outage.

use std::{path::Path, time::Duration};

use tokio::time::Instant;
use usher_platform::datadir::StateFile;

use super::host_views::OutageFindings;

const FILE: &str = "outage.json";
/// Pause after a write for each host in it, so that a large outage costs no more than a small one.
const PAUSE_PER_HOST: Duration = Duration::from_millis(2);

pub(super) struct OutageFile {
    file: StateFile,
    next_write: Instant,
    has_news: bool,
    pub(super) findings: OutageFindings,
}

impl OutageFile {
    /// Reads the file. One that cannot be used is ignored.
    pub(super) async fn open(data_dir: Option<&Path>) -> Self {
        let file = StateFile::unsynced(data_dir, FILE);
        let json = file.read().await;
        let findings = json.and_then(|json| serde_json::from_value(json).ok()).unwrap_or_default();
        Self { file, next_write: Instant::now(), has_news: false, findings }
    }

    /// Takes the present findings, and writes them soon if they have changed.
    pub(super) async fn update(&mut self, findings: OutageFindings) {
        self.has_news |= findings != self.findings;
        self.findings = findings;
        if self.has_news && Instant::now() >= self.next_write {
            self.save().await;
        }
    }

    pub(super) async fn save(&mut self) {
        let hosts = self.findings.silent.len() + self.findings.records.len();
        self.next_write = Instant::now() + PAUSE_PER_HOST.mul_f64(hosts as f64);
        self.has_news = false;
        let has_findings = self.findings != OutageFindings::default();
        let write =
            async { self.file.set(has_findings.then(|| serde_json::to_string(&self.findings)).transpose()?).await };
        // A disk that hangs must not delay the detection of failures.
        if let Ok(Err(error)) = tokio::time::timeout(super::OUTAGE_INTERVAL, write).await {
            tracing::warn!(target: "agent", %error, "Cannot store which hosts have failed during the outage");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_change_during_the_pause_is_written_after_it() {
        let directory = tempfile::tempdir().unwrap();
        let silent = |name: &str| OutageFindings { silent: [name.into()].into(), ..OutageFindings::default() };
        let mut file = OutageFile::open(Some(directory.path())).await;
        file.update(silent("first")).await;
        file.update(silent("second")).await;
        tokio::time::advance(PAUSE_PER_HOST).await;
        file.update(silent("second")).await;
        assert_eq!(OutageFile::open(Some(directory.path())).await.findings, silent("second"));
    }
}
