//! One simulation with its options, and many of them in processes of their own.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Output},
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use clap::{Parser, ValueEnum};

use crate::{
    Bug, ClusterSetup, bursts,
    cluster::{self, SimulationReport},
    datacenters, entropy, fleet, grey, log, outages, routine, secrets, splits, time,
};

/// Lines of the trace in the report of a violation.
const LAST_LINES: usize = 60;
/// Log filter for comparing two equal runs: this program's messages and every packet. openraft's messages contain clock
/// times.
const TRACED: &str = "agent=info,turmoil=trace";
/// Stack size in bytes, for the recursive search of an order of several hundred calls.
const STACK: usize = 256 * 1024 * 1024;

/// The kind of system that is simulated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// One cluster.
    Cluster,
    /// One cluster whose hosts lose their servers.
    Outages,
    /// One cluster whose hosts are restarted, replaced and moved.
    Routine,
    /// One cluster with programs under random events, whose answers are compared with the truth.
    Fleet,
    /// Two clusters with copies of servers, lost addresses, slow disks and long cuts.
    Splits,
    /// One cluster with a server or link that responds and does not work.
    Grey,
    /// One cluster whose client agents need much data over narrow links.
    Bursts,
    /// Several datacenters.
    Datacenters,
    /// One secured cluster whose secrets change.
    Secrets,
}

/// One simulation.
#[derive(Clone, Debug, Parser)]
pub struct SimulationRun {
    /// The kind of system.
    pub scenario: Scenario,
    /// Decides the setup, the faults and all randomness.
    #[arg(long, default_value_t = 0)]
    pub seed: u64,
    /// Uses only the faults that bring out this bug of tests/simulation/bugs.
    #[arg(long, value_parser = |name: &str| Bug::named(name).ok_or("no bug has this name"))]
    pub bug: Option<Bug>,
    /// Has fewer faults, in the scenarios outages, datacenters and secrets.
    #[arg(long)]
    pub short: bool,
    /// With another number, the setup and the planned faults stay, and the agents draw other random numbers.
    #[arg(long, default_value_t = 0)]
    pub timing: u32,
    /// Prints the log with this filter, such as agent=info or simulation=debug,info.
    #[arg(long)]
    pub log: Option<String>,
    /// A file for the whole trace of a cluster.
    #[arg(long)]
    pub trace: Option<PathBuf>,
}

impl SimulationRun {
    /// A simulation without bug, log and trace.
    pub fn new(scenario: Scenario, seed: u64) -> Self {
        Self { scenario, seed, bug: None, short: false, timing: 0, log: None, trace: None }
    }

    /// The arguments from which it is parsed.
    pub fn arguments(&self) -> Vec<String> {
        let Self { scenario, seed, bug, short, timing, log, trace } = self;
        let mut arguments = vec![format!("{scenario:?}").to_lowercase(), format!("--seed={seed}")];
        arguments.extend(bug.map(|bug| format!("--bug={bug:?}")));
        arguments.extend(short.then(|| "--short".to_owned()));
        arguments.extend((*timing != 0).then(|| format!("--timing={timing}")));
        arguments.extend(log.as_ref().map(|log| format!("--log={log}")));
        arguments.extend(trace.as_ref().map(|trace| format!("--trace={}", trace.display())));
        arguments
    }

    /// Runs it in this process, which must run no other. Returns its summary, or the report of its violations.
    pub fn run(&self) -> Result<String, String> {
        log::note_panics();
        match &self.log {
            Some(filter) => log::listen(filter, true),
            None if self.trace.is_some() => log::listen(TRACED, false),
            None => {}
        }
        let seed = self.seed;
        let ended = on_seeded_thread(seed ^ (u64::from(self.timing) << 32), || {
            self.bug.into_iter().for_each(Bug::seek);
            match self.scenario {
                Scenario::Cluster => self.judge(cluster::run(&self.cluster_setup())),
                Scenario::Outages => self.judge(outages::run(&ClusterSetup::for_outages(seed), self.short)),
                Scenario::Routine => self.judge(routine::run(&ClusterSetup::for_outages(seed))),
                Scenario::Fleet => self.judge(fleet::run(&ClusterSetup::for_fleet(seed))),
                Scenario::Splits => self.judge(splits::run(seed)),
                Scenario::Grey => self.judge(grey::run(seed)),
                Scenario::Bursts => self.judge(bursts::run(&ClusterSetup::for_bursts(seed))),
                Scenario::Datacenters => datacenters::run(seed, self.short),
                Scenario::Secrets => secrets::run(seed, self.short),
            }
        });
        ended.map(|summary| format!("seed {seed}: {summary}")).map_err(|violations| {
            let program = match self.bug {
                Some(bug) => format!("BUG_{bug:?}=1 $USHER_BUGS"),
                None => "cargo run --example simulate --".to_owned(),
            };
            let replay = format!("{program} run {}", self.arguments().join(" "));
            format!("VIOLATED with seed {seed}: {violations}\nreplay it with\n  {replay}")
        })
    }

    fn cluster_setup(&self) -> ClusterSetup {
        self.bug.map_or_else(|| ClusterSetup::of(self.seed), |bug| ClusterSetup::to_find(self.seed, bug))
    }

    fn judge(&self, report: SimulationReport) -> Result<String, String> {
        if let Some(path) = &self.trace {
            fs::write(path, report.trace.join("\n")).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
        if report.violations.is_empty() {
            return Ok(report.summary);
        }
        let (lines, violations) = (report.trace.len(), report.violations.join("\n"));
        let last = report.trace[lines.saturating_sub(LAST_LINES)..].join("\n");
        Err(format!("{violations}\n{}\nthe last of {lines} lines of the trace:\n{last}", report.summary))
    }
}

/// Measures the traffic of each host in three datacenters with this many client agents in all.
pub fn measure_traffic(clients: usize) -> Result<String, String> {
    on_seeded_thread(0, || datacenters::measure(clients))
}

fn on_seeded_thread<T: Send>(seed: u64, simulate: impl FnOnce() -> T + Send) -> T {
    let seeded = move || {
        entropy::seed(seed);
        time::set(Duration::ZERO);
        simulate()
    };
    thread::scope(|scope| thread::Builder::new().stack_size(STACK).spawn_scoped(scope, seeded).unwrap().join().unwrap())
}

/// Runs the `command` of each seed in `workers` parallel processes, until `goes_on` refuses an output.
pub fn for_each_seed(
    seeds: std::ops::Range<u64>,
    workers: usize,
    command: impl Fn(u64) -> Command + Sync,
    goes_on: impl Fn(u64, Output) -> bool + Sync,
) {
    let next = AtomicU64::new(seeds.start);
    let work = || {
        while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| seeds.contains(seed)) {
            // Equal seeds draw equal names for temporary files. With a common directory, one of two parallel runs would
            // have to draw again, and its randomness would differ from there on.
            let temporary = tempfile::tempdir().unwrap();
            if !goes_on(seed, command(seed).env("TMPDIR", temporary.path()).output().unwrap()) {
                next.store(seeds.end, Ordering::Relaxed);
            }
        }
    };
    thread::scope(|scope| (0..workers).for_each(|_| _ = scope.spawn(work)));
}
