//! Sends a DNS server the load of `dnsperf`, and reads what it cost.

use std::{fmt::Write as _, process::Command};

use anyhow::{Context, Result, ensure};

use crate::agent::processor_time;

/// The queries are for this many services, from `svc0`.
pub(crate) const SERVICES: usize = 1_000;
/// Runs of which a figure is the median.
pub(crate) const ROUNDS: usize = 3;
const QUESTIONS: usize = 20_000;
const SECONDS: &str = "4";

/// The result of one run.
pub(crate) struct QueryCost {
    /// CPU time of the server for each completed query.
    pub(crate) microseconds: f64,
    pub(crate) per_second: f64,
}

/// Queries the server at this port of 127.0.0.1 for records of one type. Fails if replies are errors, which cost less.
pub(crate) fn run(process: u32, port: u16, kind: &str, flags: &[&str]) -> Result<QueryCost> {
    let questions = tempfile::NamedTempFile::new()?;
    std::fs::write(&questions, questions_of(kind))?;
    let before = processor_time(process)?;
    let output = Command::new("dnsperf")
        .args(["-s", "127.0.0.1", "-p", &port.to_string(), "-l", SECONDS])
        .args(["-c", "16", "-T", "2", "-q", "200", "-d"])
        .arg(questions.path())
        .args(flags)
        .output()
        .context("running dnsperf; install the package of that name")?;
    let used = processor_time(process)? - before;
    let report = String::from_utf8_lossy(&output.stdout);
    let figure = |label: &str| -> Result<f64> {
        let number = report.split_once(label).and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
        number.with_context(|| format!("dnsperf reports no {label:?}: {report}"))
    };
    let completed = figure("Queries completed:")?;
    ensure!(figure("NOERROR")? >= completed, "some replies are errors: {report}");
    Ok(QueryCost { microseconds: used.as_secs_f64() * 1e6 / completed, per_second: figure("Queries per second:")? })
}

/// Queries for all services, evenly spread, in an order unfavourable to caches.
fn questions_of(kind: &str) -> String {
    (0..QUESTIONS).fold(String::new(), |mut text, at| {
        let _ = writeln!(text, "svc{}.service.consul {kind}", at * 7_919 % SERVICES);
        text
    })
}
