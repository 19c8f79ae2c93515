//! Measures lookups of services by HTTP at one server, beside a bare server on hyper that returns the same bytes:
//!
//!     cargo run --release -p usher-tests --example measure -- lookups target/release/usher [OTHER-BINARY ...]

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};

use crate::{
    agent::Agent,
    clients::run_for,
    figures::{self, Figure, figure},
    http_floor::HttpFloor,
};

/// The subcommand of this measurement.
pub(crate) const PART: &str = "lookups";

const SERVICES: usize = 1000;
const INSTANCES: usize = 10;
const CLIENTS: usize = 32;

pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    figures::compare(PART, &[("health", healthy_instances)], binaries)
}

fn healthy_instances(binary: &Path) -> Result<Vec<Figure>> {
    let directory = tempfile::tempdir()?;
    let agent = Agent::spawn(binary.to_str().context("the binary's name is not UTF-8")?, directory.path(), &["-dev"])?;
    agent.wait_for_leader()?;
    agent.register_services(SERVICES, INSTANCES)?;
    let at = SocketAddr::from((Ipv4Addr::LOCALHOST, agent.http));
    let mut figures = Vec::new();
    for query in ["passing", "passing&stale"] {
        let floor = HttpFloor::spawn(&agent, &path_of(0, query))?;
        let (_, least) = look_up(floor.address, query, || floor.processor_time())?;
        let (rate, microseconds) = look_up(at, query, || agent.processor_time())?;
        figures.push(figure(format!("lookups a second, ?{query}, {CLIENTS} clients"), "/s", rate));
        figures.push(figure(format!("CPU time of a lookup, ?{query}"), "us", microseconds));
        figures.push(figure("the same as a multiple of bare hyper's", "", microseconds / least));
    }
    Ok(figures)
}

fn path_of(service: usize, query: &str) -> String {
    format!("/v1/health/service/svc{service}?{query}")
}

/// The lookups per second at a server, and its CPU time for each in microseconds.
fn look_up(at: SocketAddr, query: &str, processor_time: impl Fn() -> Result<Duration>) -> Result<(f64, f64)> {
    let (began, used) = (Instant::now(), processor_time()?);
    let rate = run_for(&[at], CLIENTS, &|client, number, count| {
        client.request("GET", &path_of((count as usize * CLIENTS + number) % SERVICES, query), "").map(drop)
    })?;
    let done = rate * began.elapsed().as_secs_f64();
    Ok((rate, (processor_time()? - used).as_secs_f64() / done * 1e6))
}
