//! Last contact with the leader, which openraft tracks but does not expose, and whether this server is leaving the
//! cluster.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Consensus;

/// Time of the last contact. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct LeaderContact(Arc<Mutex<LeaderContactState>>);

#[derive(Debug, Default)]
struct LeaderContactState {
    last: Option<Instant>,
    is_leaving: bool,
}

impl LeaderContact {
    /// Records a contact with the leader.
    pub(super) fn renew(&self) {
        self.0.lock().last = Some(Instant::now());
    }

    /// Time since the last contact; `None` if there was none.
    pub(super) fn elapsed(&self) -> Option<Duration> {
        self.0.lock().last.map(|moment| moment.elapsed())
    }
}

impl Consensus {
    /// Marks this server as leaving permanently, so that the leader does not add it again.
    pub fn begin_leaving(&self) {
        self.leader_contact.0.lock().is_leaving = true;
    }

    /// Whether this server is leaving permanently.
    pub fn is_leaving(&self) -> bool {
        self.leader_contact.0.lock().is_leaving
    }
}
