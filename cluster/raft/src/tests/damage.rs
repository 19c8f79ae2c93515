//! Damaged files: refused by name, left as they are, and never taken for a first start.

use std::{assert_matches, collections::BTreeMap, fs, path::PathBuf};

use super::*;
use crate::{
    directory::RaftDirectory,
    types::LogEntry,
    wal::{LogChange, Wal, WalBatch},
};

/// All files below a directory, with their content, except the lock and the log's next segment.
pub(super) fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if !["lock", "unfinished"].contains(&path.file_name().unwrap().to_str().unwrap()) {
            found.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    found
}

/// Creates a directory with `nodes` registrations and a snapshot after every 20.
async fn written(nodes: u64) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let options = Options {
        tuning: crate::RaftTuning { multiplier: 1, snapshot_threshold: 20, trailing_logs: 5 },
        ..Options::for_tests(Some(directory.path()))
    };
    let server = Server::start(options).await.unwrap();
    server.register_all(0..nodes).await;
    server.consensus.shutdown().await;
    directory
}

fn copy(from: &Path) -> tempfile::TempDir {
    let to = tempfile::tempdir().unwrap();
    fs::create_dir(to.path().join("snapshots")).unwrap();
    fs::create_dir(to.path().join("log")).unwrap();
    for (path, bytes) in files(from) {
        fs::write(to.path().join(path.strip_prefix(from).unwrap()), bytes).unwrap();
    }
    to
}

/// The log's segments, by path within the directory.
fn log_files(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let all = files(&directory.join("log")).into_iter();
    all.map(|(path, bytes)| (path.strip_prefix(directory).unwrap().to_owned(), bytes)).collect()
}

/// Starts a server on a damaged directory: it must have every registration, or refuse and change no file.
async fn everything_or_nothing(directory: &Path, nodes: u64, case: &str) -> Option<RaftStartError> {
    let before = files(directory);
    match Server::start(Options::for_tests(Some(directory))).await {
        Ok(server) => {
            assert_eq!(server.registered(), (0..nodes).collect::<Vec<_>>(), "{case}");
            server.consensus.shutdown().await;
            None
        }
        Err(error) => {
            assert!(files(directory) == before, "{case}: files were changed");
            let text = error.to_string();
            assert!(text.contains(&directory.display().to_string()), "{case}: {text}");
            Some(error)
        }
    }
}

/// The same, of a killed server.
async fn written_and_killed(nodes: u64) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let options = Options {
        tuning: crate::RaftTuning { multiplier: 1, snapshot_threshold: 20, trailing_logs: 5 },
        ..Options::for_tests(Some(directory.path()))
    };
    let server = Server::start(options).await.unwrap();
    server.register_all(0..nodes).await;
    server.consensus.snapshot().await.unwrap();
    // No write is in flight: this is the state that a crash would leave.
    server.consensus.log.wait_until_idle().await;
    let left = copy(directory.path());
    server.consensus.shutdown().await;
    left
}

/// Offsets at which a byte is damaged: spread over the written part, and denser in the file's header.
fn damage_offsets(bytes: &[u8], count: usize) -> Vec<usize> {
    let used: Vec<usize> = (0..bytes.len()).filter(|offset| bytes[*offset] != 0).collect();
    let mut offsets: Vec<usize> = (0..count).map(|step| used[step * used.len() / count]).collect();
    offsets.extend((0..320).step_by(7));
    offsets
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_with_a_changed_byte_is_whole_or_refused() {
    changed_bytes(written(50).await).await;
}

/// Here a damaged last commit looks like a torn one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs time"]
async fn a_log_of_a_killed_server_with_a_changed_byte_is_whole_or_refused() {
    let original = written_and_killed(50).await;
    assert!(everything_or_nothing(copy(original.path()).path(), 50, "no change").await.is_none());
    changed_bytes(original).await;
}

async fn changed_bytes(original: tempfile::TempDir) {
    let mut refused = 0;
    for (name, log) in log_files(original.path()) {
        for offset in damage_offsets(&log, 60) {
            let directory = copy(original.path());
            let mut changed = log.clone();
            changed[offset] ^= 1 << (offset % 8);
            fs::write(directory.path().join(&name), changed).unwrap();
            let case = format!("byte {offset} of {}", name.display());
            if everything_or_nothing(directory.path(), 50, &case).await.is_some() {
                refused += 1;
            }
        }
    }
    assert!(refused > 20, "{refused} refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_was_cut_off_is_refused() {
    let original = written(50).await;
    for (name, log) in log_files(original.path()) {
        for length in [0, 1, 100, 512, 4096, 5000, log.len() / 2, log.len() - 4096, log.len() - 1] {
            let directory = copy(original.path());
            fs::write(directory.path().join(&name), &log[..length]).unwrap();
            let error = everything_or_nothing(directory.path(), 50, &format!("{length} bytes")).await;
            assert!(error.is_some(), "{length} of {} bytes were enough", log.len());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_file_in_the_logs_place_is_refused() {
    let (original, other) = (written(5).await, written(5).await);
    let (name, foreign) = log_files(other.path()).pop().unwrap();
    for bytes in [&b"some text, by no means a log"[..], &[0; 65536], &[0xff; 65536], &foreign] {
        let directory = copy(original.path());
        fs::write(directory.path().join(&name), bytes).unwrap();
        let error = everything_or_nothing(directory.path(), 5, "another file").await;
        assert_matches!(error, Some(RaftStartError::Damaged { .. }));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_of_the_log_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(Options::for_tests(Some(directory.path()))).await.unwrap();
    server.register_all(0..5).await;
    server.consensus.shutdown().await;
    let older = log_files(directory.path());
    let server = Server::start(Options::for_tests(Some(directory.path()))).await.unwrap();
    server.register(5).await;
    server.consensus.shutdown().await;
    for (name, bytes) in older {
        fs::write(directory.path().join(name), bytes).unwrap();
    }
    let error = everything_or_nothing(directory.path(), 6, "an older copy").await.unwrap();
    assert!(error.to_string().contains("was acknowledged"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_files_are_reported() {
    let original = written(50).await;
    for (name, expected) in [
        ("log", "log: is missing"),
        ("log.mark", "log.mark: is missing"),
        ("snapshots", "a snapshot of the entries before is needed"),
    ] {
        let directory = copy(original.path());
        let path = directory.path().join(name);
        match path.is_dir() {
            true => fs::remove_dir_all(path).unwrap(),
            false => fs::remove_file(path).unwrap(),
        }
        let error = everything_or_nothing(directory.path(), 50, name).await.unwrap().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_snapshot_is_refused() {
    let original = written(50).await;
    let newest = files(&original.path().join("snapshots")).into_keys().next_back().unwrap();
    let bytes = fs::read(&newest).unwrap();
    for offset in [0, 9, 20, bytes.len() / 2, bytes.len() - 1] {
        let directory = copy(original.path());
        let mut changed = bytes.clone();
        changed[offset] ^= 0x20;
        let path = directory.path().join("snapshots").join(newest.file_name().unwrap());
        fs::write(&path, changed).unwrap();
        let error = everything_or_nothing(directory.path(), 50, &format!("byte {offset}")).await.unwrap();
        assert!(error.to_string().starts_with(&path.display().to_string()), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_server_on_the_directory_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let first = Server::start(Options::for_tests(Some(directory.path()))).await.unwrap();
    first.register(1).await;
    let error = Server::start(Options::for_tests(Some(directory.path()))).await.err().unwrap();
    assert_eq!(error.to_string(), format!("{} is in use by another process", directory.path().display()));
    first.register(2).await;
    first.consensus.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_was_cut_short_is_done_again() {
    let original = written(0).await;
    let (_, log) = log_files(original.path()).pop().unwrap();
    for keep in [&["log.mark"][..], &["log.mark", "log.new"], &["log.new"], &[]] {
        let directory = tempfile::tempdir().unwrap();
        for name in keep {
            match *name {
                "log.mark" => drop(commit_mark::CommitMarkFile::create(&directory.path().join(name), 3).unwrap()),
                _ => {
                    fs::create_dir(directory.path().join(name)).unwrap();
                    fs::write(directory.path().join(name).join("unfinished"), &log[..5000]).unwrap();
                }
            }
        }
        let server = Server::start(Options::for_tests(Some(directory.path()))).await.unwrap();
        server.register(1).await;
        server.consensus.shutdown().await;
    }
}

/// A command of a later version in the log is neither skipped nor taken for damage.
#[tokio::test(flavor = "multi_thread")]
async fn an_entry_that_is_not_understood_stops_the_start() {
    let original = written(5).await;
    let (mut disk, recovered) = Wal::open(RaftDirectory::open(original.path()).unwrap().0, |_| Ok(())).unwrap();
    let next = recovered.last.unwrap().index + 1;
    let entry = LogEntry { log_id: types::log_id(9, next), payload: openraft::EntryPayload::Blank };
    let mut record = codec::encode_entry(&entry).unwrap().to_vec();
    record[1] = 2;
    let body = record.len() - 4;
    let checksum = crc32fast::hash(&record[..body]);
    record[body..].copy_from_slice(&checksum.to_le_bytes());
    disk.commit(WalBatch { changes: vec![LogChange::Append(next, Arc::from(record))], ..WalBatch::default() }).unwrap();
    disk.close();
    let error = everything_or_nothing(original.path(), 5, "a later version").await.unwrap().to_string();
    assert!(error.contains(&format!("entry {next}: record version 2")), "{error}");
}
