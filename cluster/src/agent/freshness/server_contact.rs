//! A server's contact with its leader. The time of the last one is kept on disk: a server that restarts alone has no other
//! way to know the age of its data.

use std::time::{Duration, UNIX_EPOCH};

use tokio::time::Instant;
use usher_catalog::{Backlog, Freshness};
use usher_platform::{clock, datadir::StateFile};
use usher_raft::Consensus;

use super::{
    leader_contact::{LeaderContact, without_leader},
    leader_copy::LeaderCopy,
};
use crate::agent::Inner;

/// File with the time of the last contact, in seconds since 1970.
const FILE: &str = "last-contact";
/// Interval at which it is written. After a crash the data seems older by up to this time.
const SAVE_INTERVAL: Duration = Duration::from_secs(15);

/// Follows a server's contact with its leader.
pub(super) struct ServerContact {
    consensus: Consensus,
    file: StateFile,
    /// The last look, or the start, and the age of the data then.
    known: (Instant, Duration),
    /// When the file was last written; `None` if it is due.
    saved: Option<Instant>,
    /// Whether there was a contact since then.
    has_news: bool,
    leader_copy: Option<LeaderCopy>,
}

impl ServerContact {
    pub(super) async fn new(agent: &Inner, consensus: Consensus) -> Self {
        let file = StateFile::unsynced(agent.node.options.data_dir.as_deref(), FILE);
        let seconds = if consensus.is_pristine() { None } else { file.read().await };
        let time = seconds.and_then(|seconds| UNIX_EPOCH.checked_add(Duration::from_secs(seconds)));
        let age = time.and_then(|time| clock::now().duration_since(time).ok()).unwrap_or_default();
        Self { consensus, file, known: (Instant::now(), age), saved: None, has_news: false, leader_copy: None }
    }

    pub(super) fn look(&mut self, agent: &Inner, uptime: Duration) -> LeaderContact {
        let leadership = self.consensus.leadership();
        let is_copy_ahead = self.leader_copy.as_ref().is_some_and(|copy| copy.is_ahead_of(&agent.node.catalog));
        if leadership.backlog != Backlog::CatchingUp && !is_copy_ahead {
            self.leader_copy = None;
        } else if self.leader_copy.is_none() {
            self.leader_copy = Some(LeaderCopy::start(&agent.node, self.consensus.clone()));
        }
        if leadership.is_known {
            (self.known, self.has_news) = ((Instant::now(), Duration::ZERO), true);
            return LeaderContact::default();
        }
        if self.has_news {
            self.saved = None;
        }
        let age = self.age().max(leadership.last_contact.unwrap_or_default());
        // The file has to give the same age after a restart.
        self.known = (Instant::now(), age);
        let freshness = match leadership.backlog {
            Backlog::Short if is_copy_ahead => Freshness::Interrupted { age },
            Backlog::Short => without_leader(age, uptime),
            backlog => Freshness::Behind { age, is_stuck: backlog == Backlog::Stuck },
        };
        LeaderContact { freshness, ..LeaderContact::default() }
    }

    pub(super) fn leader_copy(&self) -> Option<&LeaderCopy> {
        self.leader_copy.as_ref()
    }

    pub(super) async fn save_if_due(&mut self) {
        if self.saved.is_none_or(|saved| saved.elapsed() >= SAVE_INTERVAL) {
            self.save().await;
        }
    }

    pub(super) async fn save(&mut self) {
        if !self.has_news {
            return;
        }
        self.has_news = false;
        self.saved = Some(Instant::now());
        let time = clock::unix_time().saturating_sub(self.age());
        let write = self.file.set(Some(time.as_secs().to_string()));
        // A disk that hangs must not delay the detection of failures. Without the file the data only seems older.
        let _unwritten = tokio::time::timeout(super::OUTAGE_INTERVAL, write).await;
    }

    fn age(&self) -> Duration {
        self.known.0.elapsed() + self.known.1
    }
}
