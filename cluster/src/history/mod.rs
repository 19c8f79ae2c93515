//! Changes of service instances in the last hour, as this server saw them: which instances came, went or changed their
//! status, when, and why.
//!
//! ```text
//!   catalog ─► journal: changed services ─► transition: compares the two states ─► change_log, kept in memory
//! ```

mod change_log;
mod transition;

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use usher_catalog::Catalog;

use self::change_log::ChangeLog;
pub use self::transition::InstanceTransition;
use usher_platform::clock;

/// Interval at which changes are read. Shorter changes may be missed.
const LOOK: Duration = Duration::from_millis(100);

/// The changes of the last hour. Clones share them.
#[derive(Clone, Debug)]
pub struct History {
    since: SystemTime,
    log: Arc<Mutex<ChangeLog>>,
}

impl History {
    pub(crate) fn new() -> Self {
        Self { since: clock::now(), log: Arc::default() }
    }

    /// Time since which changes are recorded.
    pub fn since(&self) -> SystemTime {
        self.since
    }

    /// Changes of a service, the newest first.
    pub fn of(&self, service: &str) -> Vec<InstanceTransition> {
        self.log.lock().of(service, clock::now())
    }

    /// Records changes until the future is dropped.
    pub(crate) async fn record_changes(self, catalog: Arc<Catalog>) {
        let journal = catalog.service_changes();
        let mut before = catalog.state();
        loop {
            let changed_services = journal.next().await;
            let after = catalog.state();
            // A state that was replaced as a whole does not tell when anything changed.
            if !changed_services.everything {
                let now = clock::now();
                for service in changed_services.services {
                    let changes = transition::diff_service(&before, &after, &service, now);
                    self.log.lock().add(&service, changes, now);
                }
            }
            before = after;
            tokio::time::sleep(LOOK).await;
        }
    }
}
