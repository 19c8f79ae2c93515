//! The log after a loss of power at each step of its writes.

use usher_catalog::command::{Command, Registration};
use usher_platform::simulation::VolatileDisk;

use super::*;
use crate::{directory::DirectoryContents, disk_space::SEGMENT_BYTES, types::Proposal};

/// The durable state of a log.
#[derive(Clone, Debug, Default, PartialEq)]
struct LogContent {
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// Checksums by index.
    entries: BTreeMap<u64, u32>,
}

impl LogContent {
    fn read(wal: &Wal, recovered: &RecoveredLog) -> Self {
        let records = wal.reader().read(0..100).unwrap();
        let entries = records.iter().map(|(index, record)| (*index, crc32fast::hash(record))).collect();
        Self { vote: recovered.vote, committed: recovered.committed, purged: recovered.purged, entries }
    }

    fn apply(&mut self, batch: &WalBatch) {
        for change in &batch.changes {
            match change {
                LogChange::Append(index, record) => self.entries.extend([(*index, crc32fast::hash(record))]),
                LogChange::TruncateFrom(from) => self.entries.retain(|index, _| index < from),
            }
        }
        self.vote = batch.vote.as_deref().map(|vote| codec::decode_vote(vote).unwrap()).or(self.vote);
        self.committed = batch.committed.or(self.committed);
        self.purged = batch.purge.or(self.purged);
        self.entries.retain(|index, _| Some(*index) > self.purged.map(|purged| purged.index));
    }
}

fn append(index: u64, bytes: usize) -> WalBatch {
    let command = Command::Register(Registration { node: "n".repeat(bytes).into(), ..Registration::default() });
    let entry = LogEntry { log_id: log_id(1, index), payload: openraft::EntryPayload::Normal(Proposal::new(command)) };
    WalBatch { changes: vec![LogChange::Append(index, codec::encode_entry(&entry).unwrap())], ..WalBatch::default() }
}

fn vote(term: u64) -> WalBatch {
    WalBatch { vote: Some(codec::encode_vote(&Vote::new(term, 9)).unwrap()), ..WalBatch::default() }
}

#[test]
fn an_interrupted_creation_is_complete_or_can_be_repeated() {
    let disk = VolatileDisk::empty();
    let _wal = new_log(&disk.path().join("raft"));
    disk.acknowledge();
    for loss in disk.power_losses() {
        let wal = match RaftDirectory::open(&loss.disk.path().join("raft")).unwrap() {
            (directory, DirectoryContents::Empty) => Wal::create(directory, 10).unwrap(),
            (directory, DirectoryContents::ExistingLog) => Wal::open(directory, |_| Ok(())).unwrap().0,
        };
        loss.assert_recovered(&wal.raft_id(), &[10, 9]);
    }
}

#[test]
fn every_acknowledged_commit_is_kept_and_the_log_goes_on() {
    let batches = [
        vote(1),
        append(0, 10),
        WalBatch { committed: Some(log_id(1, 0)), ..append(1, 3 * segment::SECTOR) },
        WalBatch { changes: vec![LogChange::TruncateFrom(1), entry(1)], ..vote(2) },
        // Each of these begins a segment.
        append(2, SEGMENT_BYTES),
        append(3, SEGMENT_BYTES / 2),
        append(4, SEGMENT_BYTES / 2),
        WalBatch { committed: Some(log_id(1, 4)), purge: Some(log_id(1, 3)), ..WalBatch::default() },
        // As after a snapshot from the leader.
        WalBatch { purge: Some(log_id(1, 49)), ..append(50, 10) },
    ];
    let disk = VolatileDisk::empty();
    let mut wal = new_log(&disk.path().join("raft"));
    disk.settle();
    let mut content = LogContent::default();
    let mut states = vec![content.clone()];
    for batch in batches {
        content.apply(&batch);
        states.push(content.clone());
        wal.commit(batch).unwrap();
        disk.acknowledge();
    }
    wal.close();

    for loss in disk.power_losses() {
        let path = loss.disk.path().join("raft");
        let (mut wal, recovered) = open(&path).unwrap();
        let mut found = LogContent::read(&wal, &recovered);
        loss.assert_recovered(&found, &states);

        // The next commit overwrites a torn one.
        let next = append(recovered.last.map_or(0, |last| last.index + 1), 10);
        found.apply(&next);
        wal.commit(next).unwrap();
        wal.close();
        let (wal, recovered) = open(&path).unwrap();
        assert_eq!(LogContent::read(&wal, &recovered), found);
        if found.purged.is_some() {
            assert_eq!(image(&path.join("log")).len(), 1, "purged segments are removed");
        }
    }
}

/// A process that died has left an entry in the page cache alone. Other servers rely on what its successor reports.
#[test]
fn recovered_entries_are_synced_before_they_are_reported() {
    let (left, _) = left_unsynced();
    let disk = VolatileDisk::empty();
    let path = disk.path().join("raft");
    fs::create_dir_all(path.join("log")).unwrap();
    for (name, bytes) in image(&left.path().join("log")) {
        fs::write(path.join("log").join(name), bytes).unwrap();
    }
    CommitMarkFile::create(&path.join("log.mark"), 9).unwrap();
    let _opened = open(&path).unwrap();
    disk.acknowledge();
    for loss in disk.power_losses().filter(|loss| loss.acknowledged == 1) {
        assert_eq!(open(&loss.disk.path().join("raft")).unwrap().1.last, Some(log_id(1, 1)));
    }
}
