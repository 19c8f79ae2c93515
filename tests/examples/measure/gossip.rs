//! Measures real agents in a gossip pool of 1,000 and of 10,000 hosts that come and go, and lose their leader
//! ([`usher_emulation::autoscaling`]):
//!
//!     cargo run --release -p usher-tests --example measure -- gossip target/release/usher [OTHER-BINARY ...]
//!
//! `MEASURE=1000` selects one size. `GOSSIP_SECONDS` is the length of a phase; the default is 60. It needs root and `nft`.

use std::{path::Path, time::Duration};

use anyhow::Result;
use usher_emulation::autoscaling::{self, PhaseReport};
use usher_tests::cluster::TestCluster;

use crate::{
    cluster::plain,
    figures::{self, Figure, Measure, figure},
};

/// The subcommand of this measurement.
pub(crate) const PART: &str = "gossip";

const PARTS: [(&str, Measure); 2] = [("1000", measure::<1000>), ("10000", measure::<10_000>)];

pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    figures::compare(PART, &PARTS, binaries)
}

fn measure<const HOSTS: u32>(binary: &Path) -> Result<Vec<Figure>> {
    let length = Duration::from_secs(figures::size("GOSSIP_SECONDS", 60)? as u64);
    let mut phases = Vec::new();
    let result = autoscaling::run(plain(TestCluster::loopback(), binary), HOSTS, length, &mut phases);
    let all =
        phases.iter().flat_map(|report| phase_figures(&format!("{HOSTS} hosts, {}", report.name), report)).collect();
    if let Err(error) = result {
        figures::print(&[all]);
        return Err(error);
    }
    Ok(all)
}

fn phase_figures(phase: &str, report: &PhaseReport) -> Vec<Figure> {
    let idle = &report.usage.clients[0];
    let rows = figures::usage_rows(&report.usage).into_iter().chain([
        ("running hosts declared failed", "", report.false_alarms as f64),
        ("idle agent, memory", "MiB", idle.memory),
        ("idle agent, private memory", "MiB", idle.private_memory),
        ("idle agent, CPU", "%", idle.cores * 100.0),
        ("idle agent, traffic a second", "KiB", report.traffic as f64 / 1024.0 / report.usage.seconds),
    ]);
    let mut all: Vec<Figure> =
        rows.map(|(name, unit, value)| figure(format!("{phase}: {name}"), unit, value)).collect();
    let name = format!("{phase}: in DNS after");
    match Vec::from_iter(report.delays.iter().map(Duration::as_secs_f64)).as_slice() {
        [] => {}
        [delay] => all.push(figure(name, "s", *delay)),
        delays => all.extend(figures::spread(&name, "s", delays)),
    }
    all
}
