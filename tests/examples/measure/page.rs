//! Measures the UI:
//!
//!     cargo run --release -p usher-tests --example measure -- page target/release/usher
//!
//! With 10,000 services of 10 instances, it measures the first view, and the CPU time of open windows while instances
//! change.

use std::{
    io::Read as _,
    net::TcpStream,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use usher_tests::http::{HttpClient, Request};

use crate::{
    agent::{Agent, Client},
    figures::{self, Figure, Measure, figure, spread},
};

/// The subcommand of this measurement.
pub(crate) const PART: &str = "page";

const PARTS: [(&str, Measure); 1] = [("windows", windows)];

const SERVICES: usize = 10_000;
const INSTANCES: usize = 10;
const WINDOWS: usize = 50;
/// Changes of instances per second. Each part is measured for [`TIME`].
const CHANGES: u32 = 200;
const TIME: Duration = Duration::from_secs(15);
/// Operations per transaction.
const AT_ONCE: usize = 64;
const VIEWS: usize = 50;

/// Measures every binary, and prints each figure with its ratio to the last binary's.
pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    figures::compare(PART, &PARTS, binaries)
}

fn windows(binary: &Path) -> Result<Vec<Figure>> {
    let directory = tempfile::tempdir()?;
    let agent = Agent::spawn(&binary.display().to_string(), directory.path(), &["-dev"])?;
    agent.wait_for_leader()?;
    register(&mut agent.client()?)?;
    let (mut milliseconds, mut bytes) = (Vec::new(), 0);
    for _ in 0..VIEWS {
        let mut request = Request::new("GET", "/ui/dc1/services");
        request.headers.push(("Accept-Encoding".to_owned(), "gzip".to_owned()));
        let began = Instant::now();
        let view = HttpClient::local(agent.http).send(&request)?;
        milliseconds.push(began.elapsed().as_secs_f64() * 1000.0);
        ensure!(view.status == 200, "no page: {}", view.status);
        bytes = view.body.len();
    }
    let mut figures = spread("first view of the services", "ms", &milliseconds);
    figures.push(figure("its size", "KiB", bytes as f64 / 1024.0));
    let none = cost(&agent, &[])?;
    for (name, path) in [("the same page", "/ui/dc1/services"), ("a service each", "/ui/dc1/services/s")] {
        let paths: Vec<String> = (0..WINDOWS)
            .map(|window| if path.ends_with("/s") { format!("{path}{window}") } else { path.to_owned() })
            .collect();
        let with = cost(&agent, &paths)?;
        figures.push(figure(format!("{WINDOWS} windows, {name}: processor time a second"), "ms", with - none));
    }
    Ok(figures)
}

fn register(client: &mut Client) -> Result<()> {
    for node in 0..100 {
        let body = serde_json::json!({"Node": format!("n{node}"), "Address": format!("10.0.{node}.1")});
        client.request("PUT", "/v1/catalog/register", &body.to_string())?;
    }
    let operation = |number: usize| {
        let (service, instance) = (number / INSTANCES, number % INSTANCES);
        let node = format!("n{}", (service + instance * 7) % 100);
        let service =
            serde_json::json!({"ID": format!("s{service}-{instance}"), "Service": format!("s{service}"), "Port": 80});
        serde_json::json!({"Service": {"Verb": "set", "Node": node, "Service": service}})
    };
    let all: Vec<usize> = (0..SERVICES * INSTANCES).collect();
    for some in all.chunks(AT_ONCE) {
        let operations: Vec<_> = some.iter().map(|number| operation(*number)).collect();
        client.request("PUT", "/v1/txn", &serde_json::to_string(&operations)?)?;
    }
    Ok(())
}

/// CPU time of the agent, in milliseconds per second, while instances change and windows show these pages.
fn cost(agent: &Agent, paths: &[String]) -> Result<f64> {
    let (ended, told) = (AtomicBool::new(false), AtomicU64::new(0));
    thread::scope(|scope| {
        let open: Vec<_> = paths.iter().map(|path| scope.spawn(|| follow(agent.http, path, &ended, &told))).collect();
        let changing = change(agent);
        ended.store(true, Ordering::Relaxed);
        for window in open {
            window.join().map_err(|_| anyhow::anyhow!("a window panicked"))??;
        }
        ensure!(paths.is_empty() || told.load(Ordering::Relaxed) > 0, "no window was told anything");
        changing
    })
}

/// Makes instances of many services fail and recover, and measures the agent's CPU time meanwhile.
fn change(agent: &Agent) -> Result<f64> {
    let mut client = agent.client()?;
    let (used, began) = (agent.processor_time()?, Instant::now());
    let mut count = 0;
    while began.elapsed() < TIME {
        let service = count % CHANGES;
        let status = if (count / CHANGES).is_multiple_of(2) { "critical" } else { "passing" };
        let node = format!("n{}", service % 100);
        let body = serde_json::json!({"Node": node, "Address": format!("10.0.{}.1", service % 100), "Check": {
            "Node": node, "CheckID": format!("c{service}"), "ServiceID": format!("s{service}-0"), "Status": status,
        }});
        client.request("PUT", "/v1/catalog/register", &body.to_string())?;
        count += 1;
        thread::sleep((began + Duration::from_secs(1) / CHANGES * count).saturating_duration_since(Instant::now()));
    }
    Ok((agent.processor_time()? - used).as_secs_f64() * 1000.0 / began.elapsed().as_secs_f64())
}

/// An open window: reads the page's stream of updates.
fn follow(port: u16, path: &str, ended: &AtomicBool, told: &AtomicU64) -> Result<()> {
    let request = Request::new("GET", &format!("/ui/live?path={path}"));
    let mut connection = HttpClient::local(port).open(&request)?;
    let usher_tests::http::Connection::Tcp(stream) = &mut connection else { return Ok(()) };
    TcpStream::set_read_timeout(stream, Some(Duration::from_millis(200)))?;
    let mut buffer = vec![0; 64 * 1024];
    while !ended.load(Ordering::Relaxed) {
        // A page without changes sends nothing.
        if let Ok(length) = stream.read(&mut buffer) {
            ensure!(length > 0, "the agent has closed the stream of {path}");
            told.fetch_add(length as u64, Ordering::Relaxed);
        }
    }
    Ok(())
}
