//! The events that the sinks of the audit log lack and have not told yet. The numbers outlast reloads, and restarts of
//! an agent that has a data directory.
//!
//! A file there says whether the agent is running. If a start finds that, the events of the last moment may be lost.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use usher_platform::datadir::write_atomically;

/// Events that one sink lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AuditGap {
    pub(super) count: u64,
    /// Whether an unknown number may be missing besides.
    pub(super) at_least: bool,
}

/// The gaps of one process.
#[derive(Debug, Default)]
pub struct AuditGaps {
    by_sink: Mutex<BTreeMap<String, AuditGap>>,
    /// Changes that have begun and are not recorded yet.
    pub(super) unrecorded: AtomicU64,
    file: Mutex<Option<PathBuf>>,
    /// The error of each sink whose last write has failed.
    pub(super) errors: Mutex<BTreeMap<String, String>>,
}

#[derive(Default, Serialize, Deserialize)]
struct StoredGaps {
    is_running: bool,
    by_sink: BTreeMap<String, AuditGap>,
}

impl AuditGaps {
    pub(super) fn add(&self, sink: &str, AuditGap { count, at_least }: AuditGap) {
        if count > 0 || at_least {
            let mut all = self.by_sink.lock();
            let gap = all.entry(sink.to_owned()).or_default();
            (gap.count, gap.at_least) = (gap.count + count, gap.at_least || at_least);
        }
    }

    /// Name and error of each sink whose last write has failed.
    pub fn failing_sinks(&self) -> Vec<String> {
        self.errors.lock().iter().map(|(sink, error)| format!("{sink}: {error}")).collect()
    }

    pub(super) fn take(&self, sink: &str) -> Option<AuditGap> {
        self.by_sink.lock().remove(sink)
    }

    /// Takes over what the process before has left in this file, once. Blocks.
    pub(super) fn resume<'a>(&self, path: &Path, sinks: impl Iterator<Item = &'a str>) -> io::Result<()> {
        if self.file.lock().replace(path.to_owned()).is_some() {
            return Ok(());
        }
        let unknown = || StoredGaps { is_running: true, ..StoredGaps::default() };
        let stored = match fs::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => StoredGaps::default(),
            bytes => bytes.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_else(unknown),
        };
        for sink in sinks {
            self.add(sink, stored.by_sink.get(sink).copied().unwrap_or_default());
            self.add(sink, AuditGap { count: 0, at_least: stored.is_running });
        }
        write_atomically(path, &serde_json::to_vec(&unknown())?)
    }

    /// Stores the gaps for the next process, after the last events were flushed. Blocks.
    pub fn close(&self) -> io::Result<()> {
        let Some(path) = self.file.lock().clone() else { return Ok(()) };
        let is_running = self.unrecorded.load(Ordering::Relaxed) > 0;
        write_atomically(&path, &serde_json::to_vec(&StoredGaps { is_running, by_sink: self.by_sink.lock().clone() })?)
    }
}
