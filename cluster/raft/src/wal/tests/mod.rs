//! The log with damaged or missing files.

#[cfg(target_os = "linux")]
mod power_loss;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::PathBuf,
};

use super::*;
use crate::types::{LogEntry, log_id};

fn entry(index: u64) -> LogChange {
    let entry = LogEntry { log_id: log_id(1, index), payload: openraft::EntryPayload::Blank };
    LogChange::Append(index, codec::encode_entry(&entry).unwrap())
}

fn new_log(directory: &Path) -> Wal {
    Wal::create(RaftDirectory::open(directory).unwrap().0, 9).unwrap()
}

fn open(directory: &Path) -> Result<(Wal, RecoveredLog), RaftStartError> {
    Wal::open(RaftDirectory::open(directory)?.0, |_| Ok(()))
}

/// Content of the log's segments by name.
type Image = BTreeMap<String, Vec<u8>>;

fn image(directory: &Path) -> Image {
    let names = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    // Skips the next segment, which another thread creates and which has no number yet.
    let files = names.filter(|name| segment::number(name).is_some());
    files.map(|name| (name.clone(), fs::read(directory.join(name)).unwrap())).collect()
}

/// State left by a process that died after writing entry 1 and before syncing it.
fn left_unsynced() -> (tempfile::TempDir, PathBuf) {
    let temp = tempfile::tempdir().unwrap();
    let mut wal = new_log(temp.path());
    wal.commit(WalBatch { changes: vec![entry(0)], ..WalBatch::default() }).unwrap();
    let mark = fs::read(temp.path().join("log.mark")).unwrap();
    wal.commit(WalBatch { changes: vec![entry(1)], ..WalBatch::default() }).unwrap();
    drop(wal);
    fs::write(temp.path().join("log.mark"), mark).unwrap();
    let newest = temp.path().join("log").join(format!("{:016x}", 0));
    (temp, newest)
}

/// After a failed sync the page cache still has the data, but the system may drop it.
#[test]
fn recovered_entries_are_written_again() {
    use usher_platform::fs::FileExt;
    let (temp, newest) = left_unsynced();
    let opened = Wal::open(RaftDirectory::open(temp.path()).unwrap().0, |_| {
        let file = File::options().write(true).open(&newest).unwrap();
        // The sector after the header, the first commit and entry 0.
        file.write_all_at(&[0; segment::SECTOR], 3 * segment::SECTOR as u64).unwrap();
        Ok(())
    });
    drop(opened.unwrap());
    assert_eq!(open(temp.path()).unwrap().1.last, Some(log_id(1, 1)));
}

/// Other servers may commit an entry that this disk does not have; after a restart it must not count as committed.
#[test]
fn only_local_entries_count_as_committed() {
    let temp = tempfile::tempdir().unwrap();
    let mut wal = new_log(temp.path());
    let batch = |indexes: std::ops::Range<u64>, committed| WalBatch {
        changes: indexes.map(entry).collect(),
        committed: Some(log_id(1, committed)),
        ..WalBatch::default()
    };
    wal.commit(batch(0..5, 3)).unwrap();
    wal.commit(batch(5..7, 10)).unwrap();
    wal.commit(batch(7..8, 8)).unwrap();
    wal.close();
    let (_disk, recovered) = open(temp.path()).unwrap();
    assert_eq!(recovered.committed, Some(log_id(1, 3)));
    assert_eq!(recovered.last, Some(log_id(1, 7)));
}

#[test]
fn a_gap_between_entries_is_refused() {
    let temp = tempfile::tempdir().unwrap();
    let mut wal = new_log(temp.path());
    let changes = [0, 1, 2, 4].map(entry).into_iter().collect();
    let error = wal.commit(WalBatch { changes, ..WalBatch::default() }).unwrap_err().to_string();
    assert!(error.contains("entry 3 is missing: the next one is 4"), "{error}");
    wal.close();
    let error = open(temp.path()).err().unwrap().to_string();
    assert!(error.contains("entry 3 is missing: the next one is 4"), "{error}");
}

/// Segments are removed from the front when all their entries are purged; the remaining ones repeat vote and Raft id.
#[test]
fn files_that_are_not_needed_go() {
    let temp = tempfile::tempdir().unwrap();
    let mut wal = new_log(temp.path());
    let vote = Vote::new_committed(3, 9);
    wal.commit(WalBatch { vote: Some(codec::encode_vote(&vote).unwrap()), ..WalBatch::default() }).unwrap();
    for index in 0..1000 {
        wal.commit(WalBatch { changes: vec![entry(index)], ..WalBatch::default() }).unwrap();
    }
    let names = || image(&temp.path().join("log")).into_keys().collect::<Vec<_>>();
    let all = names();
    assert!(all.len() > 4, "{all:?}");
    wal.commit(WalBatch { purge: Some(log_id(1, 700)), ..WalBatch::default() }).unwrap();
    let left = names();
    assert!(left.len() < all.len() - 2 && all.ends_with(&left), "{left:?} of {all:?}");
    assert_eq!(wal.reader().read(0..2000).unwrap().len(), 299);
    wal.close();
    let (_disk, recovered) = open(temp.path()).unwrap();
    assert_eq!((recovered.vote, recovered.purged), (Some(vote), Some(log_id(1, 700))));
    assert_eq!(recovered.entry_sizes.len(), 299);
}

#[test]
fn a_segment_stays_until_its_last_entry_is_purged() {
    let temp = tempfile::tempdir().unwrap();
    let mut wal = new_log(temp.path());
    let first_of_second = (0..1000).find(|index| {
        wal.commit(WalBatch { changes: vec![entry(*index)], ..WalBatch::default() }).unwrap();
        wal.newest.number == 1
    });
    let last = first_of_second.unwrap() - 1;
    for (purged, segments) in [(last - 1, 2), (last, 1)] {
        wal.commit(WalBatch { purge: Some(log_id(1, purged)), ..WalBatch::default() }).unwrap();
        assert_eq!(image(&temp.path().join("log")).len(), segments);
        assert_eq!(wal.reader().read(0..1000).unwrap()[0].0, purged + 1);
    }
}

/// After a snapshot from another server the log continues behind it.
#[test]
fn entries_may_go_on_behind_what_a_snapshot_covers() {
    let temp = tempfile::tempdir().unwrap();
    let mut wal = new_log(temp.path());
    wal.commit(WalBatch { changes: (0..5).map(entry).collect(), ..WalBatch::default() }).unwrap();
    let (purge, changes) = (Some(log_id(1, 99)), vec![entry(100)]);
    wal.commit(WalBatch { purge, changes, ..WalBatch::default() }).unwrap();
    wal.close();
    let (wal, recovered) = open(temp.path()).unwrap();
    assert_eq!((recovered.last, recovered.entry_sizes.len()), (Some(log_id(1, 100)), 1));
    assert_eq!(wal.reader().read(0..200).unwrap().len(), 1);
}

#[test]
fn missing_and_swapped_segments_are_reported() {
    let written = || {
        let temp = tempfile::tempdir().unwrap();
        let mut wal = new_log(temp.path());
        for index in 0..400 {
            wal.commit(WalBatch { changes: vec![entry(index)], ..WalBatch::default() }).unwrap();
        }
        wal.close();
        let names: Vec<_> = image(&temp.path().join("log")).into_keys().collect();
        assert!(names.len() > 3, "{names:?}");
        (temp, names)
    };
    type Harm = fn(&Path, &[String]);
    let cases: [(Harm, &str); 5] = [
        (|log, names| fs::remove_file(log.join(&names[0])).unwrap(), "entry 0 is missing"),
        (|log, names| fs::remove_file(log.join(&names[1])).unwrap(), "a file between them is missing"),
        (|log, names| fs::remove_file(log.join(names.last().unwrap())).unwrap(), "was acknowledged"),
        (|log, names| fs::copy(log.join(&names[0]), log.join(&names[1])).map(drop).unwrap(), "is misnamed"),
        (|log, names| names.iter().for_each(|name| fs::remove_file(log.join(name)).unwrap()), "is empty"),
    ];
    for (harm, expected) in cases {
        let (temp, names) = written();
        harm(&temp.path().join("log"), &names);
        let error = open(temp.path()).err().unwrap().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn a_missing_segment_before_one_without_entries_is_reported() {
    let temp = tempfile::tempdir().unwrap();
    let mut wal = new_log(temp.path());
    for index in 0..200 {
        wal.commit(WalBatch { changes: vec![entry(index)], ..WalBatch::default() }).unwrap();
    }
    let with_entries = wal.newest.number;
    for _ in 0..200 {
        wal.commit(WalBatch::default()).unwrap();
    }
    wal.close();
    fs::remove_file(segment::path(&temp.path().join("log"), with_entries)).unwrap();
    let error = open(temp.path()).err().unwrap().to_string();
    assert!(error.contains("a file between them is missing"), "{error}");
}

/// A value may contain the bytes of a commit; after a torn commit they must not pass for one.
#[test]
fn stored_bytes_are_never_taken_for_a_commit() {
    let temp = tempfile::tempdir().unwrap();
    let mut wal = new_log(temp.path());
    let path = temp.path().join("log").join(format!("{:016x}", 0));
    wal.commit(WalBatch { changes: vec![entry(0)], ..WalBatch::default() }).unwrap();
    let first = fs::read(&path).unwrap();
    // The complete second commit of another log.
    let forged = {
        let temp = tempfile::tempdir().unwrap();
        let mut wal = new_log(temp.path());
        (0..3).for_each(|index| wal.commit(WalBatch { changes: vec![entry(index)], ..WalBatch::default() }).unwrap());
        fs::read(temp.path().join("log").join(format!("{:016x}", 0))).unwrap()
    };
    wal.close();
    let mut bytes = first;
    let behind = 4 * segment::SECTOR..6 * segment::SECTOR;
    bytes[behind.clone()].copy_from_slice(&forged[behind]);
    fs::write(&path, bytes).unwrap();
    assert_eq!(open(temp.path()).unwrap().1.last, Some(log_id(1, 0)));
}
