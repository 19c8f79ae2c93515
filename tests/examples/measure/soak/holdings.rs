//! The resources that an agent holds at one time.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path, time::Instant};

use anyhow::{Context, Result, ensure};
use usher_tests::cluster::ClusterHost;

use crate::many::private_memory;

const MIB: f64 = 1024.0 * 1024.0;

/// Headings, with the decimal places of their figures.
const COLUMNS: [(&str, usize); 10] = [
    ("RSS MiB", 1),
    ("private MiB", 1),
    ("files", 0),
    ("threads", 0),
    ("series", 0),
    ("members", 0),
    ("data MiB", 2),
    ("processor s", 1),
    ("DNS µs", 0),
    ("HTTP µs", 0),
];

pub(super) struct AgentHoldings {
    name: String,
    /// In the order of [`COLUMNS`]. Not a number if the agent was too busy to tell.
    figures: [f64; COLUMNS.len()],
}

pub(super) fn print_heading() {
    println!("minute rounds agent{}", COLUMNS.map(|(heading, _)| format!("{heading:>12}")).concat());
}

impl AgentHoldings {
    pub(super) fn of(host: &ClusterHost) -> Result<Self> {
        ensure!(usher_tests::process::is_running(host.id()), "{} has ended:\n{}", host.name, host.log());
        let entries = |directory: &str| -> Result<f64> {
            let path = format!("/proc/{}/{directory}", host.id());
            Ok(fs::read_dir(&path).context(path)?.count() as f64)
        };
        let metrics = host.try_get("/v1/agent/metrics?format=prometheus").ok().filter(|reply| reply.status == 200);
        let is_series = |line: &&str| !line.is_empty() && !line.starts_with('#');
        let figures = [
            resident_memory(host)?,
            private_memory(host),
            entries("fd")?,
            entries("task")?,
            metrics.map_or(f64::NAN, |reply| reply.text().lines().filter(is_series).count() as f64),
            host.try_members().map_or(f64::NAN, |members| members.len() as f64),
            bytes_on_disk(&host.data_dir()) as f64 / MIB,
            host.processor_time().as_secs_f64(),
            query_time(|| host.try_dns("consul.service.consul SRV").is_ok()),
            query_time(|| host.try_get("/v1/health/service/consul?stale").is_ok()),
        ];
        Ok(Self { name: host.name.clone(), figures })
    }

    /// Each figure's median in readings of one agent.
    pub(super) fn median(mut readings: Vec<&Self>) -> Self {
        let figures = std::array::from_fn(|column| {
            readings.sort_by(|one, other| one.figures[column].total_cmp(&other.figures[column]));
            readings[readings.len() / 2].figures[column]
        });
        Self { name: readings[0].name.clone(), figures }
    }

    pub(super) fn print(&self, minute: usize, rounds: u32) {
        let cells = self.figures.iter().zip(COLUMNS).map(|(figure, (_, places))| format!("{figure:12.places$}"));
        println!("{minute:6} {rounds:6} {:>5}{}", self.name, cells.collect::<String>());
    }

    pub(super) fn print_ratio(&self, other: &Self) {
        let cells = self.figures.iter().zip(other.figures).map(|(figure, other)| format!("{:12.2}", figure / other));
        println!("{:>19}{}", self.name, cells.collect::<String>());
    }
}

fn resident_memory(host: &ClusterHost) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{}/status", host.id()))?;
    let kib = status.lines().find_map(|line| line.strip_circumfix("VmRSS:", "kB")).context("no VmRSS")?;
    Ok(kib.trim().parse::<f64>()? / 1024.0)
}

/// The microseconds of the fastest of some queries, which other work on the machine has delayed least.
fn query_time(query: impl Fn() -> bool) -> f64 {
    let times = (0..50).map_while(|_| {
        let began = Instant::now();
        query().then(|| began.elapsed().as_secs_f64() * 1e6)
    });
    times.fold(f64::NAN, f64::min)
}

/// Files that the agent removes meanwhile count as empty.
fn bytes_on_disk(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_on_disk(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.blocks() * 512),
    }
}
