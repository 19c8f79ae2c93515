//! openraft's test suite for log stores and state machines, in memory and on disk.

use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use tempfile::TempDir;
use tokio::sync::watch;

use super::*;
use crate::{
    directory::RaftDirectory,
    snapshot::SnapshotStore,
    wal::{RecoveredLog, Wal},
};

struct InMemory;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, ()> for InMemory {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<TypeConfig>> {
        let machine = StateMachine::new(Arc::default(), SnapshotStore::in_memory(), None, watch::Sender::new(false));
        Ok(((), LogStore::in_memory(u64::MAX), machine))
    }
}

struct OnDisk;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let temp = tempfile::tempdir().unwrap();
        let (directory, _) = RaftDirectory::open(temp.path()).unwrap();
        let snapshots = SnapshotStore::in_directory(directory.snapshots_path()).unwrap();
        let wal = Wal::create(directory, 1).unwrap();
        let log = LogStore::on_disk(wal, RecoveredLog::default(), FailureReport::new(), u64::MAX).unwrap();
        Ok((temp, log, StateMachine::new(Arc::default(), snapshots, None, watch::Sender::new(false))))
    }
}

#[tokio::test]
#[ignore = "needs time"]
async fn openraft_accepts_the_stores_in_memory() {
    Suite::test_all(InMemory).await.unwrap();
}

#[tokio::test]
#[ignore = "needs time"]
async fn openraft_accepts_the_stores_on_disk() {
    Suite::test_all(OnDisk).await.unwrap();
}
