//! Measures three servers under a busy fleet ([`usher_emulation::fleet`]) of 300, 1,000 and 10,000 hosts:
//!
//!     cargo run --release -p usher-tests --example measure -- fleet target/release/usher [OTHER-BINARY ...]
//!
//! `MEASURE=1000` selects one size. `FLEET_SECONDS` is the length of each phase; the default is 60. `FLEET_NAME_LISTS` is the
//! percentage of agents that follow the list of service names: 1 by default. With `FLEET_RELEASED=1`
//! they subscribe as agents of 0.7.0 do. It needs root, and 12,000 open files for the largest size.

use std::{path::Path, time::Duration};

use anyhow::Result;
use usher_emulation::fleet::{self, FleetReport, FleetSize, PhaseReport};
use usher_tests::cluster::TestCluster;

use crate::{
    cluster::plain,
    figures::{self, Figure, Measure, figure, quantile},
};

/// The subcommand of this measurement.
pub(crate) const PART: &str = "fleet";

const PARTS: [(&str, Measure); 3] = [("300", measure::<300>), ("1000", measure::<1000>), ("10000", measure::<10_000>)];

pub(crate) fn compare(binaries: &[String]) -> Result<()> {
    figures::compare(PART, &PARTS, binaries)
}

fn measure<const HOSTS: u32>(binary: &Path) -> Result<Vec<Figure>> {
    let phase = Duration::from_secs(figures::size("FLEET_SECONDS", 60)? as u64);
    let name_lists = HOSTS * figures::size("FLEET_NAME_LISTS", 1)? as u32 / 100;
    let speaks_as_released = std::env::var_os("FLEET_RELEASED").is_some();
    let size = FleetSize { hosts: HOSTS, name_lists, speaks_as_released, watchers: 500, eureka_clients: 1000, phase };
    let FleetReport { steady, after_kill, recovery } = fleet::run(plain(TestCluster::loopback(), binary), size)?;
    let mut all = phase_figures(&format!("{HOSTS} hosts, steady"), &steady);
    let name = format!("{HOSTS} hosts, leader killed");
    all.push(figure(format!("{name}: all current after"), "s", recovery.map_or(f64::INFINITY, |it| it.as_secs_f64())));
    all.extend(phase_figures(&name, &after_kill));
    Ok(all)
}

fn phase_figures(phase: &str, report: &PhaseReport) -> Vec<Figure> {
    let delays: Vec<f64> = report.probes.delays.iter().map(|delay| delay.as_secs_f64() * 1e3).collect();
    let per_second = |total: u64| total as f64 / report.usage.seconds;
    let rows = [
        ("timed changes", "", delays.len() as f64),
        ("healthy services denied", "", report.probes.denials as f64),
        ("failed queries", "", report.probes.failures as f64),
        ("change until in DNS, p50", "ms", quantile(&delays, 0.5)),
        ("change until in DNS, p99", "ms", quantile(&delays, 0.99)),
        ("writes of agents", "/s", per_second(report.writes)),
        ("updates to agents", "/s", per_second(report.updates)),
        ("HTTP responses", "/s", per_second(report.responses)),
        ("agents that moved", "", report.moves as f64),
    ];
    let rows = figures::usage_rows(&report.usage).into_iter().chain(rows);
    rows.map(|(name, unit, value)| figure(format!("{phase}: {name}"), unit, value)).collect()
}
