//! Measures many blocking queries, each on its own key: their cost while other keys change, and how fast they return
//! after a change.

use std::{
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use super::load::durable;
use crate::{
    agent::{Client, request_text},
    figures::{Figure, figure, spread},
};

const WATCHERS: usize = 10_000;
/// Changes of other keys per second.
const CHANGES: u32 = 500;
const TIME: Duration = Duration::from_secs(10);
/// Number of watched keys that are changed, one after another.
const WOKEN: usize = 500;

/// Memory per watcher, CPU time while other keys change, and time from a change to the watcher's response.
pub(super) fn many(binary: &Path) -> Result<Vec<Figure>> {
    let directory = tempfile::tempdir()?;
    let agent = durable(binary, directory.path())?;
    let mut writer = agent.client()?;
    let mut indexes = Vec::with_capacity(WATCHERS);
    for watcher in 0..WATCHERS {
        let path = format!("/v1/kv/watched/{watcher}");
        writer.request("PUT", &path, "0")?;
        let stored: serde_json::Value = serde_json::from_str(&writer.request("GET", &path, "")?)?;
        indexes.push(stored[0]["ModifyIndex"].as_u64().context("a key without an index")?);
    }
    thread::sleep(Duration::from_secs(1));
    let before = agent.rss_mib()?;
    let mut watchers = Vec::with_capacity(WATCHERS);
    for (watcher, index) in indexes.iter().enumerate() {
        let mut client = agent.client()?;
        let path = format!("/v1/kv/watched/{watcher}?index={index}&wait=10m");
        client.send(request_text("GET", &path, "").as_bytes())?;
        watchers.push(client);
    }
    thread::sleep(Duration::from_secs(2));
    let each = (agent.rss_mib()? - before) * 1024.0 / WATCHERS as f64;

    let used = agent.processor_time()?;
    let began = Instant::now();
    change_others(&mut writer, began)?;
    let beside = (agent.processor_time()? - used).as_secs_f64() / began.elapsed().as_secs_f64();

    let mut milliseconds = Vec::new();
    for (watcher, client) in watchers.iter_mut().enumerate().step_by(WATCHERS / WOKEN) {
        let began = Instant::now();
        writer.request("PUT", &format!("/v1/kv/watched/{watcher}"), "1")?;
        let body = client.answer()?;
        milliseconds.push(began.elapsed().as_secs_f64() * 1000.0);
        ensure!(body.contains("\"MQ==\""), "a watcher was told {body}");
    }
    let mut figures = vec![
        figure(format!("memory of a watcher, {WATCHERS} of them"), "KiB", each),
        figure(format!("processor time a second, {CHANGES} other keys changed"), "ms", beside * 1000.0),
    ];
    figures.extend(spread("change until its watcher has it", "ms", &milliseconds));
    Ok(figures)
}

fn change_others(writer: &mut Client, began: Instant) -> Result<()> {
    let mut count = 0;
    while began.elapsed() < TIME {
        writer.request("PUT", &format!("/v1/kv/other/{}", count % 100), &count.to_string())?;
        count += 1;
        let next = began + Duration::from_secs(1) / CHANGES * count;
        thread::sleep(next.saturating_duration_since(Instant::now()));
    }
    Ok(())
}
