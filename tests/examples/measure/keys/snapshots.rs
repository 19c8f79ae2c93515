//! Measures saving and restoring a snapshot with a million keys during writes. Needs `curl`.

use std::{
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

/// Time and memory of saving and restoring, and the latency of concurrent writes.
pub(super) fn million(binary: &Path) -> Result<Vec<Figure>> {
    let directory = tempfile::tempdir()?;
    let agent = durable(binary, directory.path())?;
    fill(&agent)?;
    let file = directory.path().join("keys.snap");
    let file = file.to_str().context("the temporary directory's name is not UTF-8")?;
    let mut figures = vec![figure(format!("memory with {KEYS} keys"), "MiB", agent.rss_mib()?)];
    figures.extend(beside_writes("saving them", &agent, &["-o", file])?);
    drop(agent);
    let other = tempfile::tempdir()?;
    let agent = durable(binary, other.path())?;
    figures.extend(beside_writes("restoring them", &agent, &["-T", file])?);
    let last = agent.client()?.request("GET", &format!("/v1/kv/key/{}?raw", KEYS - 1), "")?;
    ensure!(last == "value", "after restoring the last key is {last:?}");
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

/// Saves or restores a snapshot with `curl` during writes.
fn beside_writes(what: &str, agent: &Agent, arguments: &[&str]) -> Result<Vec<Figure>> {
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
        let url = format!("http://127.0.0.1:{}/v1/snapshot", agent.http);
        let done = Command::new("curl").args(["-sSf", &url]).args(arguments).output();
        let seconds = began.elapsed().as_secs_f64();
        is_over.store(true, Ordering::Relaxed);
        let writes = writer.join().map_err(|_| anyhow!("the writer panicked"))??;
        let done = done.context("running curl")?;
        ensure!(done.status.success(), "{what}: {}", String::from_utf8_lossy(&done.stderr));
        Ok(vec![
            figure(what, "s", seconds),
            figure(format!("{what}: highest memory until then"), "MiB", agent.highest_rss_mib()?),
            figure(format!("{what}: a write meanwhile, p99"), "ms", quantile(&writes, 0.99)),
        ])
    })
}
