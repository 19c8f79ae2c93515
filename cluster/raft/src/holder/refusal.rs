//! Refused copies of a server. The copy keeps its refusal in a file, since it may not reach its original at its next start.
//! The other servers keep it in memory, for `usher status`.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use usher_platform::{
    blocking,
    datadir::{create_private_directory, write_atomically},
};

use crate::{RaftStartError, types::RaftNode};

const FILE: &str = "refused";
/// Time after its last start for which a copy is reported.
const REPORT_TIME: Duration = Duration::from_secs(600);
/// Copies that are reported. Further ones are only logged.
const MAX_COPIES: usize = 16;

#[derive(Serialize, Deserialize)]
struct StoredRefusal {
    raft_id: u64,
    /// Name and address.
    original: String,
}

/// The file of this server's refusal.
#[derive(Clone, Debug)]
pub(crate) struct RefusalFile {
    /// `None` without a data directory.
    path: Option<PathBuf>,
    raft_id: u64,
}

impl RefusalFile {
    pub(crate) fn new(directory: Option<&Path>, raft_id: u64) -> Self {
        Self { path: directory.map(|directory| directory.join(FILE)), raft_id }
    }

    /// Reason why this server may not start, if it has been refused.
    pub(crate) fn read(&self) -> Result<Option<String>, RaftStartError> {
        let Some(path) = &self.path else { return Ok(None) };
        let bytes = match fs::read(path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(RaftStartError::io(path, error)),
        };
        let StoredRefusal { raft_id, original } =
            serde_json::from_slice(&bytes).map_err(|error| RaftStartError::damaged(path, error.to_string()))?;
        Ok((raft_id == self.raft_id).then(|| {
            format!(
                "is a copy of that of {original}, and was refused: remove it to add this server as a new one. If that \
                 server is permanently gone and this one is to replace it, remove only {}",
                path.display()
            )
        }))
    }

    /// Stores the refusal. A failure is logged: the server stops in any case.
    pub(crate) async fn write(&self, original: &str) {
        let Some(path) = self.path.clone() else { return };
        let refusal = StoredRefusal { raft_id: self.raft_id, original: original.to_owned() };
        let written = blocking::run(move || {
            path.parent().map_or(Ok(()), create_private_directory)?;
            write_atomically(&path, &serde_json::to_vec(&refusal)?)
        });
        if let Err(error) = written.await.and_then(|written| written) {
            tracing::error!(target: "agent.server.raft", %error, "cannot store that this server is a copy");
        }
    }
}

/// A server that runs with the data directory of another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedCopy {
    pub copy: RaftNode,
    /// Name of the server that holds its Raft id.
    pub original: String,
}

/// The copies that this server has heard of, by address. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct RefusedCopies(Arc<Mutex<BTreeMap<String, (RefusedCopy, Instant)>>>);

impl RefusedCopies {
    pub(crate) fn record(&self, copy: &RaftNode, original: &RaftNode) {
        let mut copies = self.0.lock();
        let is_known = copies.contains_key(&copy.address);
        if !is_known {
            tracing::warn!(
                target: "agent.server.raft",
                "server {copy} has a copy of the data directory of {original}, and is refused"
            );
        }
        if is_known || copies.len() < MAX_COPIES {
            let refused = RefusedCopy { copy: copy.clone(), original: original.name.clone() };
            copies.insert(copy.address.clone(), (refused, Instant::now()));
        }
    }

    /// The copies that have started lately. Those that `is_listed` accepts have been corrected, and are forgotten.
    pub(crate) fn current(&self, is_listed: impl Fn(&RaftNode) -> bool) -> Vec<RefusedCopy> {
        let mut copies = self.0.lock();
        copies.retain(|_, (refused, seen)| seen.elapsed() < REPORT_TIME && !is_listed(&refused.copy));
        copies.values().map(|(refused, _)| refused.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_copy_is_reported_until_it_is_corrected_or_stays_stopped() {
        let server = |name: &str| RaftNode { name: name.to_owned(), address: name.to_owned(), ..RaftNode::default() };
        let copies = RefusedCopies::default();
        copies.record(&server("corrected"), &server("s1"));
        copies.record(&server("stopped"), &server("s1"));
        let expected = RefusedCopy { copy: server("stopped"), original: "s1".to_owned() };
        assert_eq!(copies.current(|copy| copy.name == "corrected"), [expected]);
        tokio::time::advance(REPORT_TIME).await;
        assert_eq!(copies.current(|_| false), []);
    }
}
