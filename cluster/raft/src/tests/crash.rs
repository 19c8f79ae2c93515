//! Crashes: acknowledged writes survive a process that ends at any moment.
//!
//! A child process writes and prints the numbers acknowledged, until it is killed at a random moment or aborts right
//! after an acknowledgement; the test then opens its directory.

use std::{
    io::{BufRead, BufReader, Write},
    path::Path,
    process::{Child, Command as Process, Stdio},
};

use rand::RngExt as _;
use usher_tests::seed::seeded_rng;

use super::*;

const CHILD_DIRECTORY: &str = "USHER_TEST_CRASH_DIRECTORY";
/// Number of acknowledgements after which the child aborts.
const CHILD_ABORTS: &str = "USHER_TEST_CRASH_AFTER";

/// The child process: registers numbers from the first free one on and prints each that is acknowledged.
async fn write_until_killed(directory: &str) {
    let options = Options {
        tuning: crate::RaftTuning { multiplier: 1, snapshot_threshold: 40, trailing_logs: 10 },
        ..Options::for_tests(Some(Path::new(directory)))
    };
    let server = Arc::new(Server::start(options).await.unwrap());
    let abort_after = std::env::var(CHILD_ABORTS).unwrap().parse::<u64>().unwrap();
    let count = Arc::new(std::sync::atomic::AtomicU64::new(1));
    let first = server.registered().len() as u64;
    // Concurrent writers, so that commits carry several entries.
    let writers: Vec<_> = (0..4)
        .map(|writer| {
            let (server, count) = (server.clone(), count.clone());
            tokio::spawn(async move {
                for step in 0.. {
                    let number = first + step * 4 + writer;
                    server.register(number).await;
                    println!("acknowledged {number}");
                    std::io::stdout().flush().unwrap();
                    if count.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == abort_after {
                        std::process::abort();
                    }
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.unwrap();
    }
}

fn spawn_child(directory: &Path, abort_after: u64) -> Child {
    Process::new(std::env::current_exe().unwrap())
        .args(["--exact", "tests::crash::acknowledged_writes_survive_a_killed_process", "--nocapture"])
        .env(CHILD_DIRECTORY, directory)
        .env(CHILD_ABORTS, abort_after.to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_a_killed_process() {
    match std::env::var(CHILD_DIRECTORY) {
        Ok(directory) => write_until_killed(&directory).await,
        Err(_) => kill_writers().await,
    }
}

/// The parent process: starts this test again and again as a child, and opens what each has left.
async fn kill_writers() {
    let directory = tempfile::tempdir().unwrap();
    let mut acknowledged = Vec::new();
    let mut random = seeded_rng();
    for round in 0..10 {
        let wanted = random.random_range(1..=60);
        let aborts = round % 2 == 0;
        let mut child = spawn_child(directory.path(), if aborts { wanted } else { u64::MAX });
        let mut printed = 0;
        for line in BufReader::new(child.stdout.take().unwrap()).lines() {
            // Lines printed right before its end count as well.
            let Some(number) = line.unwrap().split("acknowledged ").nth(1).map(|number| number.parse::<u64>().unwrap())
            else {
                continue;
            };
            acknowledged.push(number);
            printed += 1;
            if printed == wanted && !aborts {
                child.kill().unwrap();
            }
        }
        child.wait().unwrap();
        assert!(printed >= wanted, "the child ended by itself");

        let server = Server::start(Options::for_tests(Some(directory.path()))).await.unwrap();
        let found = server.registered();
        let missing: Vec<_> = acknowledged.iter().filter(|number| !found.contains(number)).collect();
        assert!(missing.is_empty(), "round {round}: {missing:?} are missing of {}", acknowledged.len());
        // The child starts after the last number, so the gaps left by unacknowledged ones are filled here.
        let end = found.last().map_or(0, |last| last + 1);
        for number in (0..end).filter(|number| !found.contains(number)) {
            server.register(number).await;
        }
        server.consensus.shutdown().await;
    }
}
