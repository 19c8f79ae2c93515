//! The real log behind a simulated disk. At each crash it gets the commits since the last one, on a [`VolatileDisk`], and
//! loses power. Every outcome must open, with the content that the simulated server continues from.
//!
//! This runs on a thread of its own while the simulation stands still, so the log's threads cannot affect the run of a seed.

use std::{collections::BTreeMap, thread};

use tracing::subscriber::{NoSubscriber, with_default};
use usher_platform::simulation::VolatileDisk;

use crate::{
    directory::RaftDirectory,
    disk_space,
    types::{LogId, Vote},
    wal::{RecoveredLog, Wal, WalBatch},
};

#[derive(Debug, PartialEq)]
pub(super) struct LogContent {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// Checksums by index.
    entries: BTreeMap<u64, u32>,
}

impl LogContent {
    pub(super) fn new(recovered: &RecoveredLog, entries: impl Iterator<Item = (u64, u32)>) -> Self {
        let &RecoveredLog { vote, committed, purged, .. } = recovered;
        Self { vote, committed, purged, entries: entries.collect() }
    }
}

#[derive(Default)]
pub(super) struct RealLog {
    /// The log as the last crash has left it.
    opened: Option<(Wal, VolatileDisk)>,
    /// The acknowledged commits since then.
    pub(super) pending: Vec<WalBatch>,
}

impl RealLog {
    /// Cuts the power during the commit `in_flight`, or after the last one. The log continues with the content `chosen`.
    ///
    /// # Panics
    /// If an outcome has neither that content nor the `other` one.
    pub(super) fn lose_power(&mut self, in_flight: Option<WalBatch>, chosen: &LogContent, other: &LogContent) {
        if self.pending.is_empty() && in_flight.is_none() {
            return;
        }
        let check = || {
            for loss in self.write(in_flight).power_losses() {
                let directory = RaftDirectory::open(loss.disk.path()).unwrap().0;
                let (wal, recovered) = Wal::open(directory, |_| Ok(())).unwrap();
                let records = wal.reader().read(0..u64::MAX).unwrap();
                let found = LogContent::new(
                    &recovered,
                    records.iter().map(|(index, record)| (*index, crc32fast::hash(record))),
                );
                assert!(found == *chosen || found == *other, "the real log has {found:?} instead of {chosen:?}");
                // Torn commits come late among the outcomes, and are the harder ones to continue from.
                if found == *chosen {
                    self.opened = Some((wal, loss.into_disk()));
                }
            }
            assert!(self.opened.is_some(), "no loss of power leaves {chosen:?}");
        };
        thread::scope(|scope| drop(scope.spawn(|| with_default(NoSubscriber::new(), check))));
    }

    /// Makes all commits. The disk remembers only the steps of the one in flight.
    fn write(&mut self, in_flight: Option<WalBatch>) -> VolatileDisk {
        let (mut wal, disk) = self.opened.take().unwrap_or_else(|| {
            disk_space::use_small_segments();
            let disk = VolatileDisk::empty();
            (Wal::create(RaftDirectory::open(disk.path()).unwrap().0, 1).unwrap(), disk)
        });
        disk.forget_history();
        for batch in self.pending.drain(..) {
            wal.commit(batch).unwrap();
            disk.forget_history();
        }
        if let Some(batch) = in_flight {
            wal.commit(batch).unwrap();
        }
        disk
    }
}
