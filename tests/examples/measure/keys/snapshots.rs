//! Measures saving and restoring a snapshot, and a server's own backup, with a million keys during writes. Needs `curl`.

use std::{
    fs,
    path::Path,
    process::Command,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, ensure};

use super::load::durable;
use crate::{
    agent::Agent,
    figures::{Figure, figure, quantile},
};

const KEYS: usize = 1_000_000;
/// Keys per transaction: the maximum allowed.
const TOGETHER: usize = 64;
const CLIENTS: usize = 16;
/// Pause between two of the concurrent writes.
const PAUSE: Duration = Duration::from_millis(10);
/// Time from a server's start to its first backup.
const FIRST_BACKUP: Duration = Duration::from_mins(1);

/// Time and memory of saving and restoring, and the latency of concurrent writes.
pub(super) fn million(binary: &Path) -> Result<Vec<Figure>> {
    let directory = tempfile::tempdir()?;
    let agent = durable(binary, directory.path())?;
    fill(&agent)?;
    let file = directory.path().join("keys.snap");
    let file = file.to_str().context("the temporary directory's name is not UTF-8")?;
    let mut figures = vec![figure(format!("memory with {KEYS} keys"), "MiB", agent.rss_mib()?)];
    figures.extend(beside_writes("saving them", &agent, || curl(&agent, &["-o", file]))?);
    drop(agent);
    let other = tempfile::tempdir()?;
    let agent = durable(binary, other.path())?;
    figures.extend(beside_writes("restoring them", &agent, || curl(&agent, &["-T", file]))?);
    let last = agent.client()?.request("GET", &format!("/v1/kv/key/{}?raw", KEYS - 1), "")?;
    ensure!(last == "value", "after restoring the last key is {last:?}");
    Ok(figures)
}

/// The same for a server's first backup, which only Usher takes.
pub(super) fn backup(binary: &Path) -> Result<Vec<Figure>> {
    let (directory, due) = (tempfile::tempdir()?, Instant::now() + FIRST_BACKUP);
    let agent = durable(binary, directory.path())?;
    fill(&agent)?;
    thread::sleep(due.checked_duration_since(Instant::now()).context("the keys were not written before the backup")?);
    let mut figures = vec![figure("highest memory before a backup", "MiB", agent.highest_rss_mib()?)];
    let find_size = || {
        let files = fs::read_dir(directory.path().join("data/backups")).into_iter().flatten().flatten();
        let mut backups = files.filter(|file| file.path().extension().is_some_and(|it| it == "snap"));
        Some(backups.next()?.metadata().ok()?.len())
    };
    figures.extend(beside_writes("a backup", &agent, || {
        while find_size().is_none() && due.elapsed() < FIRST_BACKUP {
            thread::sleep(PAUSE);
        }
        Ok(())
    })?);
    let Some(size) = find_size() else { return Ok(Vec::new()) };
    figures.push(figure("a backup: its file", "MiB", size as f64 / 1024.0 / 1024.0));
    Ok(figures)
}

fn fill(agent: &Agent) -> Result<()> {
    let next = AtomicUsize::new(0);
    thread::scope(|scope| {
        let fill = || -> Result<()> {
            let mut client = agent.client()?;
            loop {
                let first = next.fetch_add(TOGETHER, Ordering::Relaxed);
                if first >= KEYS {
                    return Ok(());
                }
                let one = |key| format!(r#"{{"KV":{{"Verb":"set","Key":"key/{key}","Value":"dmFsdWU="}}}}"#);
                let keys: Vec<_> = (first..(first + TOGETHER).min(KEYS)).map(one).collect();
                client.request("PUT", "/v1/txn", &format!("[{}]", keys.join(",")))?;
            }
        };
        let workers: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(fill)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().map_err(|_| anyhow!("a client panicked"))?)
    })
}

/// Saves or restores a snapshot.
fn curl(agent: &Agent, arguments: &[&str]) -> Result<()> {
    let url = format!("http://127.0.0.1:{}/v1/snapshot", agent.http);
    let done = Command::new("curl").args(["-sSf", &url]).args(arguments).output().context("running curl")?;
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    Ok(())
}

fn beside_writes(what: &str, agent: &Agent, work: impl FnOnce() -> Result<()>) -> Result<Vec<Figure>> {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let writer = scope.spawn(|| -> Result<Vec<f64>> {
            let (mut client, mut milliseconds) = (agent.client()?, Vec::new());
            while !is_over.load(Ordering::Relaxed) {
                let began = Instant::now();
                let mut write = || client.request("PUT", "/v1/kv/meanwhile", &milliseconds.len().to_string());
                // Consul fails the write that a restore overtakes. The second attempt counts towards its time.
                write().or_else(|_| write())?;
                milliseconds.push(began.elapsed().as_secs_f64() * 1000.0);
                thread::sleep(PAUSE);
            }
            Ok(milliseconds)
        });
        let began = Instant::now();
        let done = work();
        let seconds = began.elapsed().as_secs_f64();
        is_over.store(true, Ordering::Relaxed);
        let writes = writer.join().map_err(|_| anyhow!("the writer panicked"))??;
        done.context(what.to_owned())?;
        Ok(vec![
            figure(what, "s", seconds),
            figure(format!("{what}: highest memory until then"), "MiB", agent.highest_rss_mib()?),
            figure(format!("{what}: a write meanwhile, p99"), "ms", quantile(&writes, 0.99)),
            figure(format!("{what}: the slowest write"), "ms", writes.into_iter().fold(0.0, f64::max)),
        ])
    })
}
