//! Runs simulations by hand: one seed with its log, many seeds, or a measurement. CONTRIBUTING.md has examples.

use std::{
    env,
    process::{Command, ExitCode, Output},
    thread,
};

use clap::Parser;
use parking_lot::Mutex;
use usher_simulation::{SimulationRun, for_each_seed, measure_traffic};

/// Simulations of whole clusters and of large gossip pools.
#[derive(Debug, Parser)]
enum Task {
    /// Runs one seed.
    Run(SimulationRun),
    /// Runs seeds from --seed on, on all CPUs, and prints those that fail.
    Search {
        #[command(flatten)]
        first: SimulationRun,
        /// Number of seeds.
        #[arg(long)]
        seeds: u64,
    },
    /// Measures the traffic of each host in three datacenters.
    Traffic {
        /// Number of client agents in all.
        #[arg(long, default_value_t = 1000)]
        agents: usize,
    },
    /// Measures the cost of starts and failures in a pool that runs gossip alone.
    Pool {
        /// Number of members.
        #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u16).range(10..))]
        members: u16,
    },
    /// Measures the cost of gossip for one member among 10,000.
    Member,
}

fn main() -> ExitCode {
    let ended = match Task::parse() {
        Task::Run(run) => run.run(),
        Task::Search { first, seeds } => search(&first, seeds),
        Task::Traffic { agents } => measure_traffic(agents),
        Task::Pool { members } => {
            usher_gossip::simulation::print_cost_of_pool(members.into());
            return ExitCode::SUCCESS;
        }
        Task::Member => {
            usher_gossip::simulation::print_cost_of_member();
            return ExitCode::SUCCESS;
        }
    };
    let (Ok(text) | Err(text)) = &ended;
    println!("{text}");
    if ended.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn search(first: &SimulationRun, seeds: u64) -> Result<String, String> {
    let program = env::current_exe().map_err(|error| error.to_string())?;
    let command = |seed| {
        let mut command = Command::new(&program);
        command.arg("run").args(SimulationRun { seed, ..first.clone() }.arguments());
        command
    };
    let failed = Mutex::new(Vec::new());
    let report = |seed, output: Output| {
        // At once, since thousands of seeds take long.
        if !output.status.success() {
            let [out, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
            println!("seed {seed}:\n{out}{errors}");
            failed.lock().push(seed);
        }
        true
    };
    let workers = thread::available_parallelism().map_or(1, usize::from);
    for_each_seed(first.seed..first.seed + seeds, workers, command, report);
    match failed.into_inner() {
        failed if failed.is_empty() => Ok(format!("{seeds} seeds pass")),
        failed => Err(format!("of {seeds} seeds these fail: {failed:?}")),
    }
}
